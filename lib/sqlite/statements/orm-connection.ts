/**
 * The part of better-sqlite3's interface that ORMs use, on top of the running transaction or query. Calling a missing
 * method throws, but a missing property would silently pass for false. So all properties are here.
 */
import type { ColumnDefinition, Statement } from "better-sqlite3";
import { isPromise } from "../../base/ports.js";
import { kindOfCopied } from "../../base/codec/plain-data.js";
import { bindable, type Execute, type Executed } from "./execute.js";

type Work = (...args: unknown[]) => unknown;

export type Describe = (text: string) => Pick<Statement, "reader" | "readonly" | "columns">;

interface Target {
  readonly describe: Describe;
  readonly execute: Execute;
  readonly isInTransaction: () => boolean;
}

/** A class, because Drizzle would take a plain object for its options. */
export class OrmConnection {
  readonly open = true;
  readonly memory = false;

  constructor(private readonly target: Target) {}

  get inTransaction(): boolean {
    return this.target.isInTransaction();
  }

  get readonly(): boolean {
    return !this.target.isInTransaction();
  }

  get name(): never {
    throw new TypeError("the connection of `orm` has no file name, because nothing else may open the file");
  }

  prepare(text: string): OrmStatement {
    return new OrmStatement(this, text, this.target);
  }

  /** Inside a transaction of rxraft, this is a savepoint. A query sees one state anyway. */
  transaction(
    work: Work,
  ): Work & Record<"default" | "deferred" | "immediate" | "exclusive", Work> & { database: OrmConnection } {
    const { execute, isInTransaction } = this.target;
    const run = function (this: unknown, ...args: unknown[]): unknown {
      if (!isInTransaction()) return work.apply(this, args);
      execute("SAVEPOINT orm", []);
      try {
        return requireFinished(work.apply(this, args));
      } catch (error) {
        execute("ROLLBACK TO orm", []);
        throw error;
      } finally {
        execute("RELEASE orm", []);
      }
    };
    return Object.assign(run, { default: run, deferred: run, immediate: run, exclusive: run, database: this });
  }
}

class OrmStatement {
  readonly busy = false;
  private isRaw = false;

  constructor(
    readonly database: OrmConnection,
    readonly source: string,
    private readonly target: Target,
  ) {}

  get reader(): boolean {
    return this.target.describe(this.source).reader;
  }

  get readonly(): boolean {
    return this.target.describe(this.source).readonly;
  }

  columns(): ColumnDefinition[] {
    return this.target.describe(this.source).columns();
  }

  raw(isRaw = true): this {
    this.isRaw = isRaw;
    return this;
  }

  run(...values: unknown[]): Omit<Executed, "rows"> {
    const { changes, lastInsertRowid } = this.target.execute(this.source, bound(values), { needsRowid: true });
    return { changes, lastInsertRowid };
  }

  all(...values: unknown[]): unknown[] {
    return this.target.execute(this.source, bound(values), { isRaw: this.isRaw }).rows;
  }

  get(...values: unknown[]): unknown {
    return this.target.execute(this.source, bound(values), { isRaw: this.isRaw, isFirstEnough: true }).rows[0];
  }
}

/** A statement of an ORM can be awaited, and does nothing until then. */
export function requireFinished(value: unknown): unknown {
  if (typeof (value as Partial<PromiseLike<unknown>> | null | undefined)?.then !== "function") return value;
  if (isPromise(value)) value.catch(() => undefined); // an unhandled rejection would end the process
  throw new TypeError(
    "the function has returned something that must be awaited; it must be synchronous, so end each statement of the ORM with run(), get(), all() or sync()",
  );
}

function bound(values: readonly unknown[]): unknown[] {
  const named = (fields: object): object =>
    Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, bindable(value)]));
  return values.flat().map((value) => (kindOfCopied(value) === "object" ? named(value as object) : bindable(value)));
}
