import type { Reading } from "./impure-functions.js";
import type { Sql } from "../base/program.js";
import { type Describe, OrmConnection } from "./orm-connection.js";
import { FOLLOWED, NO_COUNTERS } from "./reading.js";
import { type Execute, tagMaker } from "./execute.js";

/** Gives the application's code its `sql` and its ORM. Both outlast a restore of the database. */
export class Access {
  /** For queries. */
  readonly sql: Sql;
  /** Writes while a transaction runs, and otherwise only reads. */
  readonly orm: unknown;
  /** What the statements of the running query may use. */
  reading: Reading = FOLLOWED;
  private readonly tagOf = tagMaker();
  private transaction: Execute | null = null;

  constructor(
    readonly read: Execute,
    describe: Describe,
    makeOrm: ((connection: never) => unknown) | undefined,
  ) {
    const execute: Execute = (text, values, shape) => (this.transaction ?? read)(text, values, shape);
    this.sql = this.tagOf(read);
    this.orm = makeOrm?.(
      new OrmConnection({ execute, describe, isInTransaction: () => this.transaction !== null }) as never,
    );
  }

  /** Runs a query that is answered once, and so may read the clock. */
  once<T>(now: number, query: () => T): T {
    const outer = this.reading;
    this.reading = { now, counters: NO_COUNTERS };
    try {
      return query();
    } finally {
      this.reading = outer;
    }
  }

  inTransaction<T>(execute: Execute, code: (sql: Sql, orm: unknown) => T): T {
    this.transaction = execute;
    try {
      return code(this.tagOf(execute), this.orm);
    } finally {
      this.transaction = null;
    }
  }
}
