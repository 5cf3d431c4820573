import type { Context, Sql } from "../../../lib/open/sqlite/index.js";

/** Each transaction but `add` has another outcome under the rules of `openSqlite` after a logged migration. */
export const PROGRAM = {
  migrations: [
    "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT UNIQUE, at, seed); PRAGMA user_version = 7",
    "ALTER TABLE notes ADD COLUMN stars",
  ],
  transactions: {
    add: ({ sql, now, seed }: Context, text: string) =>
      sql<{ id: number }>`INSERT INTO notes (text, at, seed) VALUES (${text}, ${now}, ${seed}) RETURNING id`[0]?.id,
    starNew({ sql }: Context, text: string) {
      sql`INSERT INTO notes (text) VALUES (${text})`;
      sql`UPDATE notes SET stars = 5 WHERE id = last_insert_rowid()`;
    },
    stamp: ({ sql }: Context) => void sql`UPDATE notes SET at = CURRENT_TIMESTAMP`,
    insist: ({ sql }: Context, text: string) => void sql`INSERT OR ROLLBACK INTO notes (text) VALUES (${text})`,
  },
};

export const notes = (sql: Sql) => sql<{ text: string; stars: number | null }>`SELECT * FROM notes ORDER BY id`;
