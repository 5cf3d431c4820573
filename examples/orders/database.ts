/** Starts this process's member of the database. */
import { fileURLToPath } from "node:url";
import { drizzle } from "drizzle-orm/better-sqlite3";
import { readMigrationFiles } from "drizzle-orm/migrator";
import { openDatabase } from "rxraft/sqlite";
import { queries, transactions } from "./orders.ts";
import { withPrepared } from "./prepared.ts";
import * as schema from "./schema.ts";
import { node } from "./settings.ts";

const migrationsFolder = fileURLToPath(new URL("drizzle", import.meta.url));
export const migrations = readMigrationFiles({ migrationsFolder }).map(({ sql }) => sql.join(""));

export const db = await openDatabase({
  node,
  migrations,
  orm: (connection) => withPrepared(drizzle(connection, { schema })),
  transactions,
  queries,
  pureQueries: true, // they read only the database, their argument and their user
});
