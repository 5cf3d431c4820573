import type { Statement } from "better-sqlite3";
import type { Database } from "./driver.js";
import type { Sql } from "./program.js";

/** Makes a tag that prepares each of its templates once. @param prepare may refuse a text by throwing. */
export function sqlTag(prepare: (text: string) => Statement): Sql {
  const statements = new WeakMap<TemplateStringsArray, Statement>();
  return <Row>(text: TemplateStringsArray, ...values: unknown[]): Row[] => {
    let statement = statements.get(text);
    if (statement === undefined) {
      if (!Array.isArray(text)) throw new TypeError("sql is a tag; write sql`SELECT …`, without parentheses");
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
