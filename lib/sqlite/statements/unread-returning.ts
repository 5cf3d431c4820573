import type { Statement } from "better-sqlite3";
import { tokensOf } from "../text/syntax.js";
import type { Explainer } from "./explain.js";

/** Inserts one row without any call or subquery, and returns columns. Each quoted token has become one word. */
const PLAIN_INSERT = /^INSERT INTO \w+ (\( [^()]* \) )?VALUES \( [^()]* \) RETURNING [\w*,. ]+( ;)?$/;
const MAX_TEXT_LENGTH = 4 << 10;

/**
 * Nobody reads the `RETURNING` of a logged statement, but it makes SQLite open a temporary table, and copy each changed
 * page into a journal file. So members leave it out where it certainly has no other effect. Knows one schema.
 */
export class PlainInserts {
  private readonly shortened = new WeakMap<Statement, Statement>();

  constructor(private readonly explainer: Explainer) {}

  /** Only for a statement that has succeeded in its trial. Returns the statement itself unless it is a plain insert. */
  withoutReturning(statement: Statement, values: readonly unknown[]): Statement {
    if (!statement.reader || values.length === 0) return statement; // a text without parameters rarely comes again
    let shortened = this.shortened.get(statement);
    if (shortened === undefined) this.shortened.set(statement, (shortened = this.shorten(statement, values)));
    return shortened;
  }

  private shorten(statement: Statement, values: readonly unknown[]): Statement {
    const { source, database } = statement;
    if (source.length > MAX_TEXT_LENGTH) return statement;
    const tokens = [...tokensOf(source)];
    const words = tokens.map(({ word }) => (/^['"`[]/.test(word) ? "QUOTED" : word));
    if (!PLAIN_INSERT.test(words.join(" "))) return statement;
    // Without `RETURNING`, a view counts no changes. SQLite would also fail at the first violation of a foreign key,
    // instead of setting it off against an old one that the row resolves.
    const { runsTriggers, writesVirtual, maySatisfyForeignKey } = this.explainer.useOf(source, values);
    if (runsTriggers || writesVirtual || maySatisfyForeignKey) return statement;
    const clause = tokens[words.lastIndexOf(")") + 1];
    return database.prepare(source.slice(0, clause?.at)).safeIntegers();
  }
}
