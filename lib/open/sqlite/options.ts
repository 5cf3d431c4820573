/** The checks of the options of `openDatabase`. */
import { unknownOptions } from "../../base/check.js";
import { ConfigError, type ConfigProblem } from "../../base/errors.js";
import { isRecord } from "../../core/is-record.js";
import type { OpenNodeOptions } from "../open.js";
import { queryProblems } from "../../store/queries/runner.js";
import type { Reduced } from "../../store/reducer/replicated-machine.js";
import type { SessionCommand, SessionResult } from "../../store/sessions/session-command.js";
import { DEFAULT_SESSION_LIMITS, type SessionLimits } from "../../store/sessions/session-limits.js";
import type { ReplicatedNode } from "../../store/store.js";
import type { Entry } from "../../sqlite/entries/calls.js";
import type { SqliteState } from "../../sqlite/base/program.js";

export type OnCreated = (node: ReplicatedNode<SqliteState, unknown>) => void;

export interface CommonOptions {
  /** The options of `openRaftNode`. The database is the file `state/db.sqlite` in `dataDir`. */
  readonly node: Omit<OpenNodeOptions<SessionCommand<Entry>, SessionResult<Reduced>>, "stateMachine">;
  /** The limits of the client sessions that this member opens. Default `DEFAULT_SESSION_LIMITS`. */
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
  const problems = unknownOptions(options, NAMES);
  if (isRecord(options)) {
    const { node, queries, sessions = {}, onCreated, orm, pureQueries = false } = options;
    // `transactions: undefined` stays an error, because it usually comes from a wrong import.
    problems.push(...programProblems({ transactions: {}, ...options }), ...queryProblems(queries));
    problems.push(...unknownOptions(sessions, Object.keys(DEFAULT_SESSION_LIMITS), "sessions"));
    for (const [option, value] of Object.entries({ onCreated, orm }))
      if (value !== undefined && typeof value !== "function") problems.push({ option, value, allowed: "a function" });
    if (typeof pureQueries !== "boolean")
      problems.push({ option: "pureQueries", value: pureQueries, allowed: "true or false" });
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
