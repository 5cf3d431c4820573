import type { NoQueries, Queries } from "../../store/queries/interface.js";
import { openMember } from "./assemble.js";
import { checkOptions, type CommonOptions } from "./options.js";
import type { DatabaseTransactions, QueryContext } from "../../sqlite/base/program.js";
import type { DatabaseStore } from "../../sqlite/store.js";

/** `T` is the type of the transactions, `Q` of the queries, and `Orm` of what the option `orm` returns. */
export interface DatabaseOptions<T = DatabaseTransactions, Q = NoQueries, Orm = never> extends CommonOptions {
  /**
   * Synchronous functions, by name. One that throws has no effect. Arguments and results are plain data. A transaction
   * may run several times, and one run counts, so it must have no effect outside the database.
   *
   * In a `SELECT`, `last_insert_rowid()` and `changes()` begin at 0 in each transaction. An upsert that updates a row
   * leaves `last_insert_rowid()` unchanged.
   *
   * A program that writes only through `d1Of` may leave this option out.
   */
  readonly transactions?: T & DatabaseTransactions<NoInfer<Orm>>;
  /**
   * The SQL that leads to version 1, 2, 3 … Add to the end. The first member that has a migration applies it for all.
   *
   * While the members' versions of SQLite differ, a migration waits if it has SQL that SQLite 3.49 lacks, or some rare
   * older SQL. A minority whose version is unknown delays it by only 2.5 s. Meanwhile, a transaction that needs the new
   * schema fails with a `ConfigError`, and nothing is stored under its idempotency key. Such timers, and the member's
   * own `follow` and `live`, wait. Other queries fail with SQLite's error. If the migration fails after the wait, the
   * members that have waited report `MigrationFailed` and keep serving.
   */
  readonly migrations: readonly string[];
  /**
   * By the number of a migration: returns the new action of each timer and will that waits, or null to drop it. Only the
   * member that logs the migration runs it. Without it, the actions stay as they are, and that member warns if any wait.
   *
   * The migration is refused if the function throws, or if the changed actions together exceed `maxCommandBytes`.
   * Writes wait while the function runs over all timers. With several hundred thousand timers, that takes seconds.
   *
   * @example
   * timerMigrations: { 2: ([name, dollars]: [string, number]) => ['chargeCents', 100 * dollars] }
   */
  readonly timerMigrations?: Readonly<Record<number, (action: never, name: string) => readonly unknown[] | null>>;
  /**
   * Makes the `orm` of transactions and queries, once. `connection` has `prepare` and `transaction` of better-sqlite3.
   * Its type fits any parameter, so that rxraft needs none of the driver's types.
   *
   * `orm.transaction()` inside a transaction creates a savepoint. A statement has `run`, `get`, `all`, `raw` and
   * `columns`. Calling any other method throws.
   *
   * @example
   * orm: (connection) => drizzle(connection, { schema })
   */
  readonly orm?: (connection: never) => Orm;
  /** What `query` and `follow` may ask, also from clients. They only read. */
  readonly queries?: Q & Queries<QueryContext<NoInfer<Orm>>>;
  /**
   * Promises that the queries read only the database, their argument and their user. A write then runs only the followed
   * queries that may read its rows. Default false.
   *
   * Where rxraft can't be certain of a statement's rows, it falls back to the whole table; see docs/reference/sql.md.
   */
  readonly pureQueries?: boolean | undefined;
}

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
  const { transactions = {}, orm, timerMigrations = {}, pureQueries = false } = options;
  const program = {
    migrations: [...options.migrations],
    transactions,
    orm,
    timerMigrations,
    pureQueries,
  };
  const store = await openMember(options, program, directory);
  return store as unknown as DatabaseStore<T, Q>;
}
