// The application of the fixtures that have their own table `raft_timers`. Never change what it does.
import { library } from "./apps.mjs";

const TABLE =
  "CREATE TABLE raft_timers (id INTEGER PRIMARY KEY, book INTEGER REFERENCES books, due INTEGER, seed TEXT)";
const RENAME = "ALTER TABLE raft_timers RENAME TO reminders";

/** The library with reminders. `isRenamed` takes the step that frees the name: a migration, and code with the new name. */
export function remindersProgram({ isRenamed }) {
  const { migrations, transactions } = library.program(1);
  const remind = ({ sql, now, seed }, book) =>
    isRenamed
      ? sql`INSERT INTO reminders (book, due, seed) VALUES (${book}, ${now}, ${seed}) RETURNING *`[0]
      : sql`INSERT INTO raft_timers (book, due, seed) VALUES (${book}, ${now}, ${seed}) RETURNING *`[0];
  return {
    migrations: [...migrations, TABLE, ...(isRenamed ? [RENAME] : [])],
    transactions: {
      ...transactions,
      remind,
      ...(isRenamed && { remindSoon: ({ at, now }, book) => at("soon", now, ["remind", book]) }),
    },
  };
}

/** What the transactions have returned. */
export function remindersRows(sql, { isRenamed }) {
  const remind = isRenamed ? sql`SELECT * FROM reminders ORDER BY id` : sql`SELECT * FROM raft_timers ORDER BY id`;
  return { add: library.rows(sql).add, remind };
}
