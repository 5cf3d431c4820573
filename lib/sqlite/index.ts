/**
 * A SQLite database that every member of a cluster has. Needs the package better-sqlite3.
 * @module rxraft/sqlite
 */
export { openSqlite } from "./legacy/open.js";
export { type DatabaseOptions, openDatabase } from "./open.js";
export type { QueryContext, Sql, TransactionContext } from "./program.js";
export { type DatabaseStore, type SqliteStore, TransactionRefusedError } from "./store.js";
