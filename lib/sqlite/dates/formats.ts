import { type CalendarDate, dateOf, DAY_MS, startOfDay, startOfMonth, weekdayOf } from "./instants.js";

export type Format = (instant: number) => string;
type Field = (instant: number, date: CalendarDate) => string;

const ZERO = 0x30;
const HYPHEN = 0x2d;
const COLON = 0x3a;
const TWO_DIGITS = Array.from({ length: 100 }, (_, value) => String(value).padStart(2, "0"));

const FIELDS: Readonly<Record<string, Field>> = {
  "%Y": (_, { year }) => String(year),
  "%m": (_, { month }) => twoDigits(month),
  "%d": (_, { day }) => twoDigits(day),
  "%F": formatDate,
  "%H": (instant) => twoDigits(msOfDay(instant) / 3_600_000),
  "%M": (instant) => twoDigits((msOfDay(instant) % 3_600_000) / 60_000),
  "%S": secondsOf,
  "%f": (instant) => `${secondsOf(instant)}.${String(msOfDay(instant) % 1_000).padStart(3, "0")}`,
  "%T": formatTime,
  "%s": (instant) => String(Math.floor(instant / 1_000)),
  "%w": (instant) => String(weekdayOf(instant)),
  "%j": (instant, { year }) => String(1 + daysInto(year, instant)).padStart(3, "0"),
  "%W": (instant, { year }) => twoDigits((7 + daysInto(year, instant) - ((weekdayOf(instant) + 6) % 7)) / 7),
};

/** Compiles a format of `strftime`. Returns null for one that is left to SQLite. */
export function compileFormat(text: string): Format | null {
  if (!/^[ -~]+$/.test(text)) return null;
  const fields = (text.match(/%.?|[^%]+/g) ?? []).map((part) => (part.startsWith("%") ? FIELDS[part] : () => part));
  if (!fields.every((field) => field !== undefined)) return null;
  return (instant) => {
    const date = dateOf(instant);
    return fields.reduce((result, field) => result + field(instant, date), "");
  };
}

/** Makes one string, where a template would make one for each part. */
export function formatDate(instant: number): string {
  const { year, month, day } = dateOf(instant);
  // prettier-ignore
  return String.fromCharCode(
    digit(year / 1000), digit(year / 100), digit(year / 10), digit(year), HYPHEN,
    digit(month / 10), digit(month), HYPHEN,
    digit(day / 10), digit(day),
  );
}

export function formatTime(instant: number): string {
  const ms = msOfDay(instant);
  const hour = (ms / 3_600_000) | 0;
  const minute = ((ms % 3_600_000) / 60_000) | 0;
  const second = ((ms % 60_000) / 1_000) | 0;
  // prettier-ignore
  return String.fromCharCode(
    digit(hour / 10), digit(hour), COLON,
    digit(minute / 10), digit(minute), COLON,
    digit(second / 10), digit(second),
  );
}

function secondsOf(instant: number): string {
  return twoDigits((msOfDay(instant) % 60_000) / 1_000);
}

function msOfDay(instant: number): number {
  return (instant - startOfDay(instant)) | 0;
}

function daysInto(year: number, instant: number): number {
  return Math.floor((instant - startOfMonth(year, 1)) / DAY_MS);
}

/** Drops the fraction. */
function twoDigits(value: number): string {
  return TWO_DIGITS[value | 0] as string;
}

/** The character code of the last digit before the fraction. */
function digit(value: number): number {
  return ZERO + ((value | 0) % 10);
}
