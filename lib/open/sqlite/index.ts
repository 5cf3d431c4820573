/**
 * A SQLite database that every member of a cluster has. Needs the package better-sqlite3.
 * @module rxraft/sqlite
 */
export { openSqlite, type SqliteOptions } from "./open-legacy.js";
export { type DatabaseOptions, openDatabase } from "./open.js";
export type { Context, QueryContext, Sql, TransactionContext, Transactions } from "../../store/sqlite/program.js";
export { type DatabaseStore, type SqliteStore, TransactionRefusedError } from "../../store/sqlite/store.js";
