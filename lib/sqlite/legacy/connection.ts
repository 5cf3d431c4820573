import { withLongStacks } from "../../store/bug-warnings.js";
import { codeOf, type Database } from "../base/driver.js";
import { checkAsTheExample, replaceFunctionsAsTheExample } from "./example-rules.js";
import { replaceImpureFunctions } from "../statements/impure-functions.js";
import type { Sql } from "../base/program.js";
import { ownSql, rowsOf, sqlTag } from "../base/sql-tag.js";
import { checkBeginning, statementsOf } from "../text/syntax.js";
import type { SlowStatements } from "../statements/slow-statements.js";

/** `strict` from the first logged migration on. */
export type Rules = "strict" | "example";

/** SQLite's errors that depend only on the data, and so are the same on every member. */
const REFUSALS = {
  example: /^SQLITE_(ERROR|CONSTRAINT|MISMATCH|RANGE|TOOBIG)/,
  // A full-text index that a transaction uses wrongly calls itself corrupt.
  strict: /^SQLITE_(ERROR|CONSTRAINT|MISMATCH|RANGE|TOOBIG|CORRUPT_VTAB)/,
};

/** The entry whose code is running. */
interface Attempt {
  readonly now: number;
  /** The error with which SQLite has ended the batch's transaction, as `OR ROLLBACK` does. */
  rollback?: Error;
  /** An error that only this member has, such as a full disk. */
  failure?: Error;
}

/** Runs the application's SQL on a connection, under the rules that keep the members equal. */
export class Connection {
  readonly transactionSql: Sql;
  private readonly sql: Sql;
  private running: Attempt | null = null;

  /** @param calendar see `replaceImpureFunctions`. */
  constructor(
    readonly db: Database,
    readonly rules: Rules,
    calendar: Database,
    slow: SlowStatements,
  ) {
    if (rules === "strict") replaceImpureFunctions(db, calendar, () => this.running?.now ?? null);
    else replaceFunctionsAsTheExample(db);
    this.sql = ownSql(db);
    const unwatched = sqlTag((text) => {
      if (rules === "strict") checkBeginning(text, "transaction");
      else checkAsTheExample(text);
      return db.prepare(text);
    });
    this.transactionSql = (text, ...values) =>
      this.watched(() => slow.time("statement", text, () => unwatched(text, ...values)));
  }

  /**
   * Runs the code of an entry inside the batch's transaction. If the code throws, it has had no effect. It may have undone
   * the whole batch, so look at `db.inTransaction` afterwards.
   * @throws an error that only this member has, even if the code has caught it.
   */
  attempt<T>(now: number, code: () => T): { readonly value: T } | { readonly error: unknown } {
    const attempt: Attempt = { now };
    let outcome: { readonly value: T } | { readonly error: unknown };
    this.sql`SAVEPOINT entry`;
    this.running = attempt;
    try {
      outcome = { value: withLongStacks(code) };
    } catch (error) {
      outcome = { error };
    }
    this.running = null;
    if (attempt.failure !== undefined) throw attempt.failure;
    if (attempt.rollback !== undefined) return { error: attempt.rollback };
    if ("error" in outcome) this.sql`ROLLBACK TO entry`;
    this.sql`RELEASE entry`;
    return outcome;
  }

  /** Runs the text of a migration. Call it inside `attempt`. */
  runScript(text: string): void {
    if (this.rules === "example") {
      checkAsTheExample(text);
      return void this.watched(() => this.db.exec(text));
    }
    for (const statement of statementsOf(text)) {
      checkBeginning(statement, "migration");
      this.watched(() => rowsOf(this.db.prepare(statement), []));
    }
  }

  /** Runs a statement of the entry, and notes an error that the entry's code must not get away with. */
  watched<T>(statement: () => T): T {
    const { running, db } = this;
    if (running === null) throw new Error("the transaction has returned, so its `sql` no longer works");
    // Outside the batch's transaction, a statement would be committed at once.
    const fatal = running.failure ?? running.rollback;
    if (fatal !== undefined) throw fatal;
    try {
      return statement();
    } catch (error) {
      const code = codeOf(error);
      if (code !== "" && !REFUSALS[this.rules].test(code)) running.failure = error as Error;
      else if (!db.inTransaction) running.rollback = error as Error;
      throw error;
    }
  }
}
