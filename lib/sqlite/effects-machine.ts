import type { Statement } from "better-sqlite3";
import type { Clock } from "../base/ports.js";
import type { WarningCode } from "../base/warning.js";
import type { LogIndex } from "../core/entry.js";
import { invariant } from "../core/invariant.js";
import { withLongStacks } from "../store/bug-warnings.js";
import { OptionReads } from "../store/misplaced-options.js";
import type { StoreEntry } from "../store/reducer/replicated-machine.js";
import type { BatchInput, BatchReport, Connected, InnerMachine } from "./applying/inner-machine.js";
import { definitionsOf, inexactCallIn, refusedTimesIn } from "./text/schema.js";
import { ownSql } from "./base/sql-tag.js";
import { type ApplyContext, applyEffects } from "./applying/apply.js";
import { isEffectEntry } from "./entries/effects.js";
import { OpenTransaction } from "./applying/open-transaction.js";
import type { Executed } from "./statements/execute.js";
import type { StoredTimer, TimerIndex } from "./timers/timer-index.js";
import { TimerRows } from "./timers/timer-rows.js";
import { Trial } from "./writing/trial/trial.js";
import { StatementRunner } from "./statements/runner.js";

interface EffectsParts extends Pick<
  ApplyContext,
  "program" | "access" | "slow" | "bugs" | "keepsBuffers" | "tracker" | "journal" | "onDiverged"
> {
  readonly clock: Pick<Clock, "schedule">;
  readonly timers: TimerIndex;
  readonly onSchemaChecked: (stopsWrites: boolean) => void;
  /** Runs a use of the connection. */
  readonly reading: <T>(read: () => T) => T;
  readonly warn: (code: WarningCode, message: string) => void;
  readonly onCommitFailed: (error: unknown) => void;
}

/**
 * The rules of `openDatabase`: one member tries a transaction, and all repeat what it has written. When a snapshot
 * replaces the rows, a new machine takes over.
 */
export class EffectsMachine implements InnerMachine {
  readonly transaction: OpenTransaction;
  private readonly place: ApplyContext & Connected;
  private readonly optionReads = new OptionReads();
  /** See `Trial`. */
  private readonly needingSavepoint = new Set<string>();
  /** The last entry that this machine has applied. */
  private appliedIndex: LogIndex = 0;

  constructor(
    private readonly parts: EffectsParts,
    connected: Connected,
  ) {
    this.transaction = new OpenTransaction(connected.file.db, parts.clock, parts.onCommitFailed);
    this.place = this.placeOf(connected);
  }

  /** `place` stays the same object, because the batches that wait for their commit hold it. */
  connect(connected: Connected): void {
    this.transaction.moveTo(connected.file.db);
    Object.assign(this.place, this.placeOf(connected));
  }

  /** Lets `work` try transactions, and rolls them back. */
  rehearse<T>(now: number, maxEntryBytes: number, work: (trial: Trial) => T): T {
    const { reading } = this.parts;
    const { upkeep } = this.place.disk;
    const room = reading(() => upkeep.makeRoom());
    const admission = reading(() => upkeep.beginTrial(room));
    const trial = reading(() => new Trial(this.place, now, maxEntryBytes, admission, this.needingSavepoint));
    try {
      return withLongStacks(() => work(trial));
    } finally {
      try {
        trial.end();
      } finally {
        upkeep.endTrial(admission, trial.hasFilledDisk);
      }
    }
  }

  apply(input: BatchInput): BatchReport {
    const { index: first } = input.batch[0] as StoreEntry<unknown>;
    const { index, command } = input.batch.at(-1) as StoreEntry<unknown>;
    invariant(first > this.appliedIndex, () => `entry ${first} would be applied after entry ${this.appliedIndex}`);
    const outcomes = applyEffects(this.place, input);
    this.appliedIndex = index;
    const kind = isEffectEntry(command) ? command.kind : null;
    return {
      outcomes,
      changesOnlyRows: kind === "effect" || kind === null,
      hasLoggedMigration: kind === "migration" && outcomes.every(({ ok }) => ok),
    };
  }

  read(run: () => Executed): Executed {
    return this.place.runner.read(this.parts.access.reading, run);
  }

  statementOf(text: string): Statement {
    return this.place.runner.prepare(text).statement;
  }

  timersAt(rowids: readonly number[]): StoredTimer[] {
    return this.parts.reading(() => rowids.map((rowid) => this.place.timers.byRowid(rowid)));
  }

  warnOfSchema(): void {
    const { program, warn } = this.parts;
    const { file, tables } = this.place;
    for (const { type, name, sql } of definitionsOf(file.db)) {
      const inexact = inexactCallIn(sql);
      if (inexact !== null) warn("RXRAFT_SQL_HAZARD", `in the ${type} ${name}, ${inexact}`);
    }
    const [refused] = refusedTimesIn(definitionsOf(file.db));
    if (refused !== undefined) warn("RXRAFT_SQL_HAZARD", refused.message);
    this.parts.onSchemaChecked(refused !== undefined);
    const [declared, { inherited }] = [program.migrations.length, tables];
    // An imported database has only the count of its migrations, which a person has given.
    const message = `the database began with ${inherited} migrations, but the program has ${declared}, so its next one would never run; if --migrations of rxraft import was too high, fill the list up to ${inherited} with empty texts`;
    if (declared < inherited && tables.migrations.length === 0) warn("RXRAFT_MIGRATION_SKIPPED", message);
  }

  /** Makes all that belongs to one connection, such as its statements and what is known of its root pages. */
  private placeOf(connected: Connected): ApplyContext & Connected {
    const { program, timers, warn } = this.parts;
    const { db } = connected.file;
    return {
      ...this.parts,
      optionReads: this.optionReads,
      transaction: this.transaction,
      sql: ownSql(db),
      runner: new StatementRunner(db, connected.calendar),
      timers: new TimerRows(db, timers, program.transactions, warn),
      ...connected,
    };
  }
}
