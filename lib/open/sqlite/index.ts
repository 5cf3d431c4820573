/**
 * A SQLite database that every member of a cluster has. Needs the package better-sqlite3.
 * @module rxraft/sqlite
 */
// eslint-disable-next-line @typescript-eslint/triple-slash-reference -- lets users' declarations name its types
/// <reference path="../../index.ts" preserve="true" />
export { openDatabase } from "./open.js";
export type { DatabaseOptions } from "./options.js";
export type { Context, QueryContext, Sql, TransactionContext } from "../../sqlite/base/program.js";
export type { DatabaseStore, SqliteStore } from "../../sqlite/store.js";
export { TransactionRefusedError } from "../../sqlite/base/refusal.js";
export { d1Of } from "../../sqlite/plain/d1.js";

// Types that the signatures above name
export type { D1Binding, D1Result, D1Statement } from "../../sqlite/plain/d1-interface.js";
export type { OnCreated } from "./options.js";
export type {
  ActionOf,
  AnyTransactions,
  ArgumentsOf,
  DatabaseTransactions,
  SqliteState,
} from "../../sqlite/base/program.js";
export type { TypedDispatch } from "../../sqlite/store.js";
