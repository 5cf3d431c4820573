import type { Statement } from "better-sqlite3";
import { CommandTooLargeError } from "../../base/errors.js";
import { codeOf } from "../base/driver.js";
import { type Counters, ImpureCallError } from "./impure-functions.js";
import { wordsOf } from "../text/syntax.js";
import { hasLoneSurrogate } from "./lone-surrogates.js";
import type { Circumstances, Write } from "../entries/effects.js";
import { type Execute, type Executed, executeRead, narrowed, rewriting, type Shape } from "./execute.js";
import { NO_ROWID, type Prepared, type StatementRunner } from "./runner.js";
import type { SlowStatements } from "./slow-statements.js";

/** SQLite's errors that follow from the statement and the rows. Every member gets them alike. */
export const OF_THE_DATA = /^SQLITE_(ERROR|CONSTRAINT|MISMATCH|RANGE|TOOBIG|CORRUPT_VTAB|LOCKED)/;

const MIN_WRITE_BYTES = 4;

/** Runs the statements of one transaction in a trial, and notes those that every member must repeat. */
export class Recording {
  readonly writes: Write[] = [];
  /** An error that ends the transaction, even if its code catches it. */
  fatal: Error | null = null;
  hasSavepoints = false;
  private readonly positions = new Map<string, number>();
  /** The entry will have at least this size. */
  private bytes = 0;
  private hasEnded = false;

  constructor(
    private readonly runner: StatementRunner,
    readonly entry: Circumstances,
    private readonly maxBytes: number,
    private readonly slow: SlowStatements,
    private counters: Counters,
  ) {}

  get texts(): string[] {
    return [...this.positions.keys()];
  }

  /** Of the latest row that the transaction has inserted; 0 before the first. */
  get lastRowid(): number | bigint {
    return narrowed(BigInt(this.counters.last_insert_rowid ?? 0));
  }

  /** Also true after a write that has failed, which may have left some rows. */
  get mayHaveWritten(): boolean {
    return this.positions.size > 0 || this.writes.length > 0;
  }

  /** True if it has statements that write, and each is a `DELETE`. */
  get onlyDeletes(): boolean {
    return this.positions.size > 0 && this.texts.every((text) => wordsOf(text).next().value === "DELETE");
  }

  readonly execute: Execute = (text, values, shape) => {
    const startedAt = this.slow.now;
    try {
      const executed = this.watched(() => this.run(text, values, shape));
      return shape?.needsRowid === true ? { ...executed, lastInsertRowid: this.lastRowid } : executed;
    } finally {
      this.slow.noteEnd("statement", text, startedAt);
    }
  };

  /** @param write one of `TIMER_WRITES`. */
  writeTimer(write: number, statement: Statement, values: readonly unknown[]): void {
    this.watched(() => this.write(write, statement, values));
  }

  /** If `check` throws, the transaction ends with that error. */
  require(check: () => void): void {
    this.insistOn(check);
    if (this.fatal !== null) throw this.fatal;
  }

  end(): void {
    this.hasEnded = true;
  }

  watched<T>(step: () => T): T {
    if (this.hasEnded) throw new Error("the transaction has returned, so its `sql` no longer works");
    if (this.fatal !== null) throw this.fatal; // outside the trial's transaction, a statement would be committed
    try {
      return step();
    } catch (error) {
      const code = codeOf(error);
      if (!this.runner.db.inTransaction || (code !== "" && !OF_THE_DATA.test(code))) this.fatal = error as Error;
      throw error;
    }
  }

  private run(text: string, values: readonly unknown[], shape?: Shape): Executed {
    const { runner } = this;
    const prepared = runner.prepare(text);
    const timed = runner.withClockForNow(prepared, text, values);
    if (timed === text && !hasLoneSurrogate(text) && !values.some(hasLoneSurrogate))
      return this.runPrepared(prepared, text, values, shape);
    const run: Execute = (other, ...rest) => this.runPrepared(runner.prepare(other), other, ...rest);
    const hasOldKey = (hex: string): boolean =>
      prepared.kind === "write" && (prepared.hasOldKey ??= runner.oldKeysFor(text, values))(hex);
    return rewriting(run, prepared.statement, hasOldKey)(timed, values, shape);
  }

  private runPrepared(prepared: Prepared, text: string, values: readonly unknown[], shape?: Shape): Executed {
    const { runner } = this;
    if (prepared.kind === "read")
      return runner.read({ now: this.entry.now, counters: this.counters }, () =>
        executeRead(prepared.statement, values, shape),
      );
    if (!this.positions.has(text)) this.positions.set(text, this.positions.size);
    const position = this.positions.get(text) as number;
    this.hasSavepoints ||= prepared.kind === "savepoint";
    if (prepared.kind === "savepoint") return this.write(position, prepared.statement, values);
    const check = (prepared.check ??= runner.guard.admit(text, values));
    // Comparing with the rowid before would not do, because a new row may get the same one.
    if (prepared.mayInsert && (prepared.mayKeepRowid ??= runner.mayKeepRowid(text))) runner.clearRowid();
    try {
      const executed = this.write(position, prepared.statement, values, shape);
      this.count(prepared, executed);
      return executed;
    } catch (error) {
      this.counters = { ...this.counters, changes: 0 };
      // The code may catch the error, and `OR FAIL` keeps the rows before it.
      const failure = failureOf(error);
      if (failure !== null) this.writes.push([position, values, failure]);
      throw error;
    } finally {
      this.insistOn(check);
    }
  }

  private write(text: number, statement: Statement, values: readonly unknown[], shape?: Shape): Executed {
    for (const value of values)
      this.bytes += typeof value === "string" || value instanceof Uint8Array ? value.length : 1;
    this.bytes += MIN_WRITE_BYTES;
    if (this.bytes > this.maxBytes) throw (this.fatal = new CommandTooLargeError(this.bytes, this.maxBytes));
    const executed = this.runner.run(statement, values, this.entry, this.writes.length, shape);
    this.writes.push([text, values, changesOf(statement, executed)]);
    return executed;
  }

  /** The connection's own counters also count rxraft's writes, and those of other transactions. */
  private count({ statement, mayInsert }: Prepared, { changes, lastInsertRowid }: Executed): void {
    const previous = this.counters.last_insert_rowid ?? 0;
    const rowid = !mayInsert || changes === 0 ? previous : statement.reader ? this.runner.lastRowid : lastInsertRowid;
    this.counters = {
      changes,
      total_changes: (this.counters.total_changes ?? 0) + changes,
      last_insert_rowid: rowid === NO_ROWID ? previous : rowid,
    };
  }

  private insistOn(check: () => void): void {
    try {
      check();
    } catch (error) {
      this.fatal = error as Error;
    }
  }
}

/** At a savepoint, a full-text index stores what it has buffered, which depends on the batch. */
export function changesOf(statement: Statement, { changes }: Executed): number {
  return statement.readonly ? 0 : changes;
}

/** The outcome of a statement that has begun to run, and fails alike on every member; null after any other error. */
export function failureOf(error: unknown): string | null {
  if (error instanceof ImpureCallError) return "REFUSED_FUNCTION";
  return OF_THE_DATA.test(codeOf(error)) ? codeOf(error) : null;
}
