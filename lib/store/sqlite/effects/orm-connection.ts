/** The part of better-sqlite3's interface that ORMs use, on top of the running transaction or query. */
import { isPromise } from "../../../base/ports.js";
import { kindOfCopied } from "../../../base/codec/plain-data.js";
import { bindable, type Execute, type Executed } from "./statements.js";

type Work = (...args: unknown[]) => unknown;

interface Target {
  readonly execute: Execute;
  readonly isInTransaction: () => boolean;
}

/** A class, because Drizzle would take a plain object for its options. */
export class OrmConnection {
  constructor(private readonly target: Target) {}

  prepare(text: string): OrmStatement {
    return new OrmStatement(text, this.target.execute);
  }

  /** Inside a transaction of rxraft, this is a savepoint. A query sees one state anyway. */
  transaction(work: Work): Work & Record<"default" | "deferred" | "immediate" | "exclusive", Work> {
    const { execute, isInTransaction } = this.target;
    const run: Work = (...args) => {
      if (!isInTransaction()) return work(...args);
      execute("SAVEPOINT orm", []);
      try {
        return requireFinished(work(...args));
      } catch (error) {
        execute("ROLLBACK TO orm", []);
        throw error;
      } finally {
        execute("RELEASE orm", []);
      }
    };
    return Object.assign(run, { default: run, deferred: run, immediate: run, exclusive: run });
  }
}

class OrmStatement {
  private isRaw = false;

  constructor(
    readonly source: string,
    private readonly execute: Execute,
  ) {}

  raw(isRaw = true): this {
    this.isRaw = isRaw;
    return this;
  }

  run(...values: unknown[]): Omit<Executed, "rows"> {
    const { changes, lastInsertRowid } = this.execute(this.source, bound(values), { needsRowid: true });
    return { changes, lastInsertRowid };
  }

  all(...values: unknown[]): unknown[] {
    return this.execute(this.source, bound(values), { isRaw: this.isRaw }).rows;
  }

  get(...values: unknown[]): unknown {
    return this.execute(this.source, bound(values), { isRaw: this.isRaw, isFirstEnough: true }).rows[0];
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
