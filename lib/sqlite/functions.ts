/** Replaces the functions of SQLite that differ between members. They then hold in defaults, triggers and views too. */
import type { Statement } from "better-sqlite3";
import type { Database } from "./driver.js";

const SEED = "use the transaction's `seed`";
const RETURNING = "use RETURNING";
const WITHOUT = "do without it";

const REFUSED = {
  random: SEED,
  randomblob: SEED,
  changes: RETURNING,
  total_changes: RETURNING,
  last_insert_rowid: RETURNING,
  sqlite_version: WITHOUT,
  sqlite_source_id: WITHOUT,
  sqlite_compileoption_get: WITHOUT,
  sqlite_compileoption_used: WITHOUT,
  sqlite_offset: WITHOUT,
  fts3_tokenizer: WITHOUT,
  fts5_source_id: WITHOUT,
};

/** Without an argument, each of these means the present time, in the form of that function. */
const CLOCKS = {
  current_date: "date",
  current_time: "time",
  current_timestamp: "datetime",
  date: "date",
  time: "time",
  datetime: "datetime",
  julianday: "julianday",
  unixepoch: "unixepoch",
};

const OF_DATES = ["date", "time", "datetime", "julianday", "unixepoch", "strftime", "timediff"];

/** SQLite reads a blob as a text, and a text only up to its first zero. */
const CLOCK = /^(now|subsec|subsecond)(\0|$)/i;
const TIME_ZONE = /^(localtime|utc)(\0|$)/i;

/**
 * @param calendar another connection, which still has SQLite's own functions.
 * @param now the time of the entry that is being applied; null outside of entries.
 */
export function replaceImpureFunctions(db: Database, calendar: Database, now: () => number | null): void {
  const original = callerOf(calendar);
  const present = (name: string): string => {
    const time = now();
    if (time !== null) return new Date(time).toISOString();
    throw new Error(
      `${name} has no time in a query, which runs again only after a write; pass the time as an argument`,
    );
  };
  for (const [name, advice] of Object.entries(REFUSED))
    db.function(name, { varargs: true }, () => {
      throw new Error(`${name}() differs between members; ${advice}`);
    });
  for (const [name, form] of Object.entries(CLOCKS)) db.function(name, () => original(form, [present(name)]));
  db.function("strftime", (format: unknown) => original("strftime", [format, present("strftime")]));
  // An index may use these. So they can't give the entry's time for 'now', which may also be a user's text.
  for (const name of OF_DATES)
    db.function(name, { varargs: true, deterministic: true, safeIntegers: true }, (...args: unknown[]) => {
      checkDateArguments(name, args);
      return original(name, args);
    });
}

function checkDateArguments(name: string, args: readonly unknown[]): void {
  for (const [at, value] of args.entries()) {
    const text = ArrayBuffer.isView(value) ? (value as Buffer).toString("latin1", 0, 10) : value;
    const isFormat = name === "strftime" && at === 0;
    if (typeof text !== "string" || isFormat) continue;
    const isTime = name === "timediff" || at === (name === "strftime" ? 1 : 0);
    const [, word] = (isTime ? CLOCK : TIME_ZONE).exec(text) ?? [];
    if (word === undefined) continue;
    const advice = isTime ? "use CURRENT_TIMESTAMP, unixepoch(), or the transaction's `now`" : "stay in UTC";
    throw new Error(`'${word}' in ${name}() differs between members; ${advice}`);
  }
}

/** An integer stays a `bigint` on its way, because a number would become a REAL. */
function callerOf(calendar: Database): (name: string, args: readonly unknown[]) => unknown {
  const statements = new Map<string, Statement>();
  return (name, args) => {
    const text = `SELECT ${name}(${args.map(() => "?").join()})`;
    let statement = statements.get(text);
    if (statement === undefined) statements.set(text, (statement = calendar.prepare(text).safeIntegers().pluck()));
    return statement.get(args);
  };
}
