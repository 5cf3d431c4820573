import type { Statement } from "better-sqlite3";
import type { Database } from "./driver.js";
import type { Sql } from "./program.js";

/** Makes a tag that prepares each of its templates once. @param prepare may refuse a text by throwing. */
export function sqlTag(prepare: (text: string) => Statement): Sql {
  const statements = new WeakMap<TemplateStringsArray, Statement>();
  return <Row>(text: TemplateStringsArray, ...values: unknown[]): Row[] => {
    let statement = statements.get(text);
    if (statement === undefined) {
      requireTemplate(text);
      statements.set(text, (statement = prepare(text.join("?"))));
    }
    return rowsOf(statement, values) as Row[];
  };
}

/** The tag for rxraft's own statements, which follow no rules. */
export function ownSql(db: Database): Sql {
  return sqlTag((text) => db.prepare(text));
}

export function rowsOf(statement: Statement, values: readonly unknown[]): unknown[] {
  if (statement.reader) return statement.all(values);
  statement.run(values);
  return [];
}

/**
 * Says why SQLite would not get the template as it is written; null if it would. After an invalid escape, JavaScript
 * leaves out that piece of the text. SQLite ignores what follows a zero.
 */
export function checkTemplate(template: TemplateStringsArray): string | null {
  requireTemplate(template);
  const isWhole = template.every((piece: string | undefined) => piece?.includes("\0") === false);
  return isWhole
    ? null
    : "the statement has a backslash that JavaScript can't keep; double it, or pass the text as a value";
}

function requireTemplate(template: unknown): void {
  if (!Array.isArray(template)) throw new TypeError("sql is a tag; write sql`SELECT …`, without parentheses");
}
