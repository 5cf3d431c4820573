import { join } from "node:path";
import { noop } from "rxjs";
import type { Codec } from "../../base/ports.js";
import { userPath } from "../../node/storage/user-path.js";
import { loadDriver } from "../../sqlite/base/driver.js";
import { actionCodec } from "../../sqlite/entries/calls.js";
import type { ActionOf, DatabaseTransactions } from "../../sqlite/base/program.js";
import { databaseKind } from "../../sqlite/kind.js";
import { SqliteMachine } from "../../sqlite/machine.js";
import { PlainSqlRunner } from "../../sqlite/plain/runner.js";
import { type DatabaseStore, SqliteStore } from "../../sqlite/store.js";
import type { NoQueries } from "../../store/queries/interface.js";
import type { SessionCommand } from "../../store/sessions/session-command.js";
import { clockOf, startStore } from "../open.js";
import { checkOptions, type DatabaseOptions } from "./options.js";

/**
 * Creates and starts one member of a replicated SQLite database. A transaction runs on the member that is called, and
 * the log holds what it wrote. Needs the package better-sqlite3, version 12 or 13.
 *
 * @throws {ConfigError} if an option is wrong, or a migration that the database has had was moved or edited.
 * @throws {StorageError} if better-sqlite3 does not load. Also throws the errors of `start()`.
 * @example
 * const db = await openDatabase({
 *   node: { id: 'a', peers, dataDir: './data' },
 *   migrations: ['CREATE TABLE todos (id INTEGER PRIMARY KEY, title TEXT)'],
 *   transactions: { add: ({ sql }, title: string) => sql`INSERT INTO todos (title) VALUES (${title})` },
 * });
 * await db.run('add', 'buy milk');
 * console.log(await db.read((sql) => sql`SELECT * FROM todos`));
 */
export function openDatabase<
  T extends DatabaseTransactions<Orm>,
  Q = NoQueries,
  // The compiler checks the transactions once before it has looked at `orm`. Only `never` fits them all.
  Orm = never,
>(options: DatabaseOptions<T, Q, Orm>): Promise<DatabaseStore<T, Q>> {
  return openDatabaseIn<T, Q, Orm>(undefined, options);
}

/** Like `openDatabase`. A test cluster passes the directory of the database, and adapters in `node`. */
export async function openDatabaseIn<T extends DatabaseTransactions<Orm>, Q, Orm>(
  directory: string | undefined,
  options: DatabaseOptions<T, Q, Orm>,
): Promise<DatabaseStore<T, Q>> {
  checkOptions(options);
  const { migrations, transactions = {}, orm, timerMigrations = {}, pureQueries = false } = options;
  const program = { migrations: [...migrations], transactions, orm, timerMigrations, pureQueries };
  directory ??= join(userPath("dataDir", options.node.dataDir, noop), "state"); // the node warns of an odd path
  const machine = new SqliteMachine({ driver: loadDriver(), directory, program, clock: clockOf(options.node) });
  const { commandCodec = actionCodec } = options.node;
  const kind = databaseKind<ActionOf<T>>(machine, program, commandCodec as Codec<SessionCommand<ActionOf<T>>>);
  const [connected, settings] = await startStore(kind, options);
  const { clock } = connected.node.internals;
  const parts = { machine, member: connected.member.database, clock, requestTimeoutMs: settings.requestTimeoutMs };
  const store = new SqliteStore<T, Q>(connected, settings, (calls) => new PlainSqlRunner({ ...parts, store: calls }));
  return store as DatabaseStore<T, Q>;
}
