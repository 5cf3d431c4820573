import type { Sql, TransactionContext } from "../../lib/open/sqlite/index.js";

export const NOTES = "CREATE TABLE notes (id INTEGER PRIMARY KEY, text)";

export const add = ({ sql }: Pick<TransactionContext, "sql">, text: string) =>
  sql<{ id: number }>`INSERT INTO notes (text) VALUES (${text}) RETURNING id`[0]?.id;

/** Runs any statement. */
export const execute = ({ sql }: Pick<TransactionContext, "sql">, text: string) =>
  sql(Object.assign([text], { raw: [text] }));

export const PROGRAM = { migrations: [NOTES], transactions: { add, execute } };

export const texts = (sql: Sql) => sql<{ text: string }>`SELECT text FROM notes ORDER BY id`.map(({ text }) => text);

export const failureOf = (call: Promise<unknown>) =>
  call.then(
    () => null,
    (error: unknown) => error,
  );
