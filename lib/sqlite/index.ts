/**
 * A SQLite database that every member of a cluster has. Needs the package better-sqlite3.
 * @module rxraft/sqlite
 */
export { openSqlite } from "./open.js";
export type { Sql } from "./program.js";
export { type SqliteStore, TransactionRefusedError } from "./store.js";
