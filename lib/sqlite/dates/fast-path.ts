/**
 * A connection that replaces a date function can no longer call SQLite's own, and asking another connection for each row
 * is slow. So the common calls are computed here. Indexes and logged entries depend on the results, so they must equal
 * SQLite's. No call that names the clock or the time zone is among them.
 */
import { compileFormat, formatDate, formatTime } from "./formats.js";
import { DAY_MS, isInRange, isIsoTime, parseInstant } from "./instants.js";
import { compileModifier, type Modifier } from "./modifiers.js";

type Result = string | number | bigint | null;
type Compiler<T> = (argument: unknown) => T | null;

const JULIAN_MS_OF_1970 = 2_440_587.5 * DAY_MS;
const CACHE = { texts: 16, textLength: 64 };

const OUTPUTS: Readonly<Record<string, (instant: number) => Result>> = {
  date: formatDate,
  time: formatTime,
  datetime: (instant) => `${formatDate(instant)} ${formatTime(instant)}`,
  julianday: (instant) => (instant + JULIAN_MS_OF_1970) / DAY_MS,
  unixepoch: (instant) => BigInt(Math.floor(instant / 1_000)),
};

/** Without modifiers, these functions return a part of their argument. */
const SLICES: Readonly<Record<string, (text: string) => string>> = {
  date: (text) => text.slice(0, 10),
  time: timeIn,
  datetime: (text) => (text[10] === " " ? text.slice(0, 19) : `${text.slice(0, 10)} ${timeIn(text)}`),
};

/** Returns the date function of this name. It gives undefined for a call that is left to SQLite. */
export function fastPathOf(name: string): (args: readonly unknown[]) => Result | undefined {
  const [formatOf, modifierOf] = [cached(compileFormat), cached(compileModifier)];
  const [hasFormat, fixedOutput, slice] = [name === "strftime", OUTPUTS[name] ?? null, SLICES[name]];
  return (args) => {
    if (slice !== undefined && args.length === 1 && isIsoTime(args[0])) return slice(args[0]);
    const output = hasFormat ? formatOf(args[0]) : fixedOutput;
    if (output === null) return undefined;
    const instant = instantOf(args, hasFormat ? 1 : 0, modifierOf);
    if (instant === null) return null;
    return isInRange(instant) ? output(instant) : undefined;
  };
}

/** Reads the time at `timeAt`, and applies the modifiers after it. */
function instantOf(args: readonly unknown[], timeAt: number, modifierOf: Compiler<Modifier>): number | null {
  const time = args[timeAt];
  const isUnixTime = args.length > timeAt + 1 && args[timeAt + 1] === "unixepoch";
  let instant = isUnixTime ? 1_000 * wholeNumberOf(time) : isIsoTime(time) ? parseInstant(time) : NaN;
  for (let at = timeAt + (isUnixTime ? 2 : 1); at < args.length; at += 1) {
    const modifier = modifierOf(args[at]);
    if (modifier === null) return NaN;
    instant = isInRange(instant) ? modifier(instant) : NaN;
  }
  return time === null ? null : instant;
}

function timeIn(text: string): string {
  return text.length === 10 ? "00:00:00" : text.slice(11, 19);
}

function wholeNumberOf(value: unknown): number {
  return typeof value === "bigint" || Number.isInteger(value) ? Number(value) : NaN;
}

/** The driver makes a new string for each row, so comparing a few is faster than hashing it. */
function cached<T>(compile: (text: string) => T | null): Compiler<T> {
  const recent: { readonly text: string; readonly compiled: T | null }[] = [];
  return (text) => {
    if (typeof text !== "string" || text.length > CACHE.textLength) return null;
    for (const each of recent) if (each.text === text) return each.compiled;
    const compiled = compile(text);
    if (recent.unshift({ text, compiled }) > CACHE.texts) recent.pop();
    return compiled;
  };
}
