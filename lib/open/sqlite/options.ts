/** The options of `openDatabase`, and their checks. */
import { callback, flag, settingsOf, unknownOptions } from "../../base/check.js";
import { ConfigError, type ConfigProblem } from "../../base/errors.js";
import { misspeltOptions } from "../../base/nearest-name.js";
import { isRecord } from "../../core/is-record.js";
import type { OpenNodeOptions } from "../open.js";
import type { NoQueries, Queries } from "../../store/queries/interface.js";
import { queryProblems } from "../../store/queries/runner.js";
import type { Reduced } from "../../store/reducer/replicated-machine.js";
import type { SessionCommand, SessionResult } from "../../store/sessions/session-command.js";
import { DEFAULT_SESSION_LIMITS, type SessionLimits } from "../../store/sessions/session-limits.js";
import type { ReplicatedNode } from "../../store/store.js";
import type { Entry } from "../../sqlite/entries/calls.js";
import type { DatabaseTransactions, QueryContext, SqliteState } from "../../sqlite/base/program.js";

export type OnCreated = (node: ReplicatedNode<SqliteState, unknown>) => void;

/** `T` is the type of the transactions, `Q` of the queries, and `Orm` of what the option `orm` returns. */
export interface DatabaseOptions<T = DatabaseTransactions, Q = NoQueries, Orm = never> {
  /** The options of `openRaftNode`. The database is the file `state/db.sqlite` in `dataDir`. */
  readonly node: Omit<OpenNodeOptions<SessionCommand<Entry>, SessionResult<Reduced>>, "stateMachine">;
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
  /** The limits of the client sessions that this member opens. Each has a default. */
  readonly sessions?: Partial<SessionLimits>;
  /** Receives the node before it starts. Subscribe in this callback to get every event. */
  readonly onCreated?: OnCreated;
}

const NAMES = [
  "node",
  "migrations",
  "transactions",
  "queries",
  "sessions",
  "onCreated",
  "orm",
  "timerMigrations",
  "pureQueries",
];

/** The values inside `node` are checked when the node is created. @throws {ConfigError} */
export function checkOptions(options: unknown): void {
  const problems = misspeltOptions(options, NAMES);
  if (isRecord(options)) {
    const { node, queries, sessions = {} } = options;
    // `transactions: undefined` stays an error, because it usually comes from a wrong import.
    problems.push(...programProblems({ transactions: {}, ...options }), ...queryProblems(queries));
    problems.push(...unknownOptions(sessions, Object.keys(DEFAULT_SESSION_LIMITS), "sessions"));
    const rules = { onCreated: callback(undefined), orm: callback(undefined), pureQueries: flag(false) };
    settingsOf(options, rules, problems);
    if (!isRecord(node) || "stateMachine" in node)
      problems.push({ option: "node", value: node, allowed: "{ id, peers, dataDir }, without a stateMachine" });
  }
  if (problems.length > 0) throw new ConfigError(problems);
}

function programProblems({
  migrations,
  transactions,
  timerMigrations = {},
}: Readonly<Record<string, unknown>>): ConfigProblem[] {
  const problems: ConfigProblem[] = [];
  const check = (option: string, value: unknown, isRight: boolean, allowed: string): void => {
    if (!isRight) problems.push({ option, value, allowed });
  };
  check("migrations", migrations, Array.isArray(migrations), "an array with the SQL of each migration");
  for (const [at, text] of (Array.isArray(migrations) ? migrations : []).entries())
    check(`migrations[${at}]`, text, isSqlText(text), "SQL as a text, without a zero or half a surrogate pair");
  check("timerMigrations", timerMigrations, isRecord(timerMigrations), "an object such as { 2: (action) => action }");
  for (const [key, value] of Object.entries(isRecord(timerMigrations) ? timerMigrations : {})) {
    const isKnown = /^[1-9]\d*$/.test(key) && Array.isArray(migrations) && Number(key) <= migrations.length;
    const allowed = "a function (action, name) => action, under the number of a migration in the list, from 1";
    check(`timerMigrations.${key}`, value, isKnown && typeof value === "function", allowed);
  }
  check("transactions", transactions, isRecord(transactions), "an object of functions");
  if (!isRecord(transactions)) return problems;
  for (const [name, value] of Object.entries(transactions))
    check(`transactions.${name}`, value, typeof value === "function", "a function ({ sql }, ...args) => result");
  return problems;
}

/** SQLite ignores what follows a zero, and can't store half a pair. */
function isSqlText(value: unknown): boolean {
  return typeof value === "string" && !/\0|\p{Surrogate}/u.test(value);
}
