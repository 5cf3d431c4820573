/** Replaces the functions of SQLite that differ between members. They then hold in defaults, triggers and views too. */
import { withKind } from "../../store/exceptions.js";
import type { Statement } from "better-sqlite3";
import { DATE_FUNCTIONS, isTimeArgument } from "../text/date-calls.js";
import { fastPathOf } from "../dates/fast-path.js";
import type { Database } from "../base/driver.js";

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

/** These describe the build of SQLite, so any connection gives the same. */
const OF_THE_BUILD = /_(version|source_id|compileoption_\w+)$/;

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

/** SQLite reads a blob as a text, and a text only up to its first zero. */
const CLOCK = /^(now|subsec|subsecond)(\0|$)/i;
const TIME_ZONE = /^(localtime|utc)(\0|$)/i;

const MAX_RANDOM_BYTES = 64 << 20;

/** A statement has called a function that would differ between members. */
export class ImpureCallError extends Error {
  constructor(message: string, kind: "limit" | "bug" = "bug") {
    super(message);
    withKind(this, kind);
  }
}

/** What the functions of these names say of the writes of the running call. Null where only an earlier call can be meant. */
export interface Counters {
  readonly changes: number | null;
  readonly total_changes: number | null;
  readonly last_insert_rowid: number | bigint | null;
}

/** A statement that no other member repeats. It may use what differs between members. */
export interface Reading {
  /** Null if it must not read the clock. */
  readonly now: number | null;
  readonly counters: Counters;
}

/** What statements may also use if the log holds the statements themselves. */
interface Repeatable {
  randomBytes(length: number): Buffer;
  randomInteger(): bigint;
  /** Null unless such a statement is running. */
  reading(): Reading | null;
  /** See `storedDateFunctions`. */
  allowsNow(name: string): boolean;
}

/**
 * @param calendar another connection, which still has SQLite's own functions.
 * @param now the time of the running statement; null if it has none.
 */
export function replaceImpureFunctions(
  db: Database,
  calendar: Database,
  now: () => number | null,
  repeatable?: Repeatable,
): void {
  const original = callerOf(calendar);
  const timeFor = (name: string): number => {
    const time = now();
    if (time !== null) return time;
    const query = repeatable === undefined ? "a query" : "a followed query";
    throw new Error(
      `${name} has no time in ${query}, which runs again only after a write; pass the time as an argument`,
    );
  };
  const present = (name: string): string => new Date(timeFor(name)).toISOString();
  // SQLite calls these for each row. Declaring them deterministic would stop that, but also let them into an index.
  const clockOf = (name: string, form: string): ((format?: unknown) => unknown) => {
    let last: { time: number; format: unknown; value: unknown } | undefined;
    return (format) => {
      const time = timeFor(name);
      if (time !== last?.time || !Object.is(format, last.format))
        last = {
          time,
          format,
          value: original(form, format === undefined ? [present(name)] : [format, present(name)]),
        };
      return last.value;
    };
  };
  for (const [name, advice] of Object.entries(REFUSED))
    db.function(name, { varargs: true }, (...args: unknown[]) => {
      const counters = repeatable?.reading()?.counters;
      if (counters !== undefined && name in counters)
        return BigInt(counters[name as keyof Counters] ?? refuseCounter(name));
      if (counters !== undefined && OF_THE_BUILD.test(name)) return original(name, args);
      const instead =
        repeatable !== undefined && advice === RETURNING
          ? `${advice}, or SELECT it first in the same transaction`
          : advice;
      throw new ImpureCallError(`${name}() differs between members; ${instead}`);
    });
  for (const [name, form] of Object.entries(CLOCKS)) {
    const clock = clockOf(name, form);
    db.function(name, () => clock()); // the driver counts the parameters
  }
  db.function("strftime", clockOf("strftime", "strftime"));
  if (repeatable !== undefined) replaceRandom(db, repeatable);
  for (const name of DATE_FUNCTIONS) {
    const fastPath = fastPathOf(name);
    db.function(name, { varargs: true, deterministic: true, safeIntegers: true }, (...given: unknown[]) => {
      const result = fastPath(given);
      if (result !== undefined) return result;
      const isRead = (repeatable?.reading() ?? null) !== null;
      const args = isRead || repeatable?.allowsNow(name) === true ? withPresent(name, given, present) : given;
      checkDateArguments(name, args, isRead);
      return original(name, args);
    });
  }
}

/** True if the function throws in the writing statements of `openDatabase`. */
export function isRefusedInWrites(name: string): boolean {
  return Object.hasOwn(REFUSED, name) && !name.startsWith("random");
}

function refuseCounter(name: string): never {
  const field = name === "last_insert_rowid" ? "last_row_id" : "changes";
  const message = `${name}() knows only the writes of its own call, and this call has made none; add RETURNING to the write, or read \`meta.${field}\` from its result`;
  throw withKind(new Error(message), "bug");
}

function replaceRandom(db: Database, repeatable: Repeatable): void {
  db.function("random", () => repeatable.randomInteger());
  db.function("randomblob", (wanted: unknown) => {
    const length = Math.max(1, Math.trunc(Number(wanted)) || 1);
    if (length > MAX_RANDOM_BYTES)
      throw new ImpureCallError(`randomblob() gives at most ${MAX_RANDOM_BYTES} bytes`, "limit");
    return repeatable.randomBytes(length);
  });
}

/** Puts the entry's time in the place of 'now'. As a time, 'subsec' means 'now' with that modifier. */
function withPresent(name: string, args: readonly unknown[], present: (name: string) => string): readonly unknown[] {
  if (!args.some((value) => typeof value === "string" && CLOCK.test(value))) return args;
  return args.flatMap((value, at) => {
    if (typeof value !== "string" || !isTimeArgument(name, at) || !CLOCK.test(value)) return [value];
    return /^now/i.test(value) || name === "timediff" ? [present(name)] : [present(name), "subsec"];
  });
}

function checkDateArguments(name: string, args: readonly unknown[], allowsZone: boolean): void {
  for (const [at, value] of args.entries()) {
    const text = ArrayBuffer.isView(value) ? (value as Buffer).toString("latin1", 0, 10) : value;
    const isFormat = name === "strftime" && at === 0;
    if (typeof text !== "string" || isFormat) continue;
    const isTime = isTimeArgument(name, at);
    const [, word] = (isTime ? CLOCK : TIME_ZONE).exec(text) ?? [];
    if (word === undefined || (allowsZone && !isTime)) continue;
    const advice = isTime ? "use CURRENT_TIMESTAMP, unixepoch(), or the transaction's `now`" : "stay in UTC";
    throw new ImpureCallError(`'${word}' in ${name}() differs between members; ${advice}`);
  }
}

/** An integer stays a `bigint` on its way, because a number would become a REAL. */
function callerOf(calendar: Database): (name: string, args: readonly unknown[]) => unknown {
  const statements: Record<string, Statement[]> = {};
  return (name, args) => {
    const byArity = (statements[name] ??= []);
    const statement = (byArity[args.length] ??= calendar
      .prepare(`SELECT ${name}(${args.map(() => "?").join()})`)
      .safeIntegers()
      .pluck());
    return statement.get(...args);
  };
}
