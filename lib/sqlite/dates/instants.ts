/**
 * An instant is a whole number of milliseconds since 1970, in UTC. NaN stands for a value that is left to SQLite.
 * This code runs for each row, so it uses a table of months instead of `Date`, and `| 0` for integer division.
 */
export const DAY_MS = 86_400_000;

export interface CalendarDate {
  readonly year: number;
  readonly month: number;
  readonly day: number;
}

const DAY_OF_ANY_YEAR = /(?:0[1-9]|1[0-2])-(?:[01][1-9]|10|2[0-8])|(?:0[13-9]|1[0-2])-(?:29|30)|(?:0[13578]|1[02])-31/
  .source;
const LEAP_DAY = /(?:0[48]|[2468][048]|[13579][26])-02-29/.source;
const TIME_OF_DAY = /[ T](?:[01]\d|2[0-3]):[0-5]\d:[0-5]\d(?:\.\d{3})?Z?/.source;
const ISO_TIME = new RegExp(`^[1-9]\\d(?:\\d\\d-(?:${DAY_OF_ANY_YEAR})|${LEAP_DAY})(?:${TIME_OF_DAY})?$`);

const [FIRST_YEAR, END_YEAR] = [1900, 2200];
const [EARLIEST, END] = [Date.UTC(FIRST_YEAR, 0), Date.UTC(END_YEAR, 0)];
const MONTH_STARTS = Float64Array.from({ length: 12 * (END_YEAR - FIRST_YEAR) + 1 }, (_, months) =>
  Date.UTC(FIRST_YEAR, months),
);
const MONTHS_PER_MS = 12 / (365.2425 * DAY_MS);

/** The other functions of this folder take only such instants. */
export function isInRange(instant: number): boolean {
  return instant >= EARLIEST && instant < END;
}

/** True for what `date()`, `datetime()` and `toISOString()` write. SQLite has its own rules for days such as 30 February. */
export function isIsoTime(value: unknown): value is string {
  return typeof value === "string" && ISO_TIME.test(value);
}

/** The text must pass `isIsoTime`. */
export function parseInstant(text: string): number {
  const year = 100 * twoDigitsAt(text, 0) + twoDigitsAt(text, 2);
  const month = twoDigitsAt(text, 5);
  const day = twoDigitsAt(text, 8);
  const midnight = startOfMonth(year, month) + (day - 1) * DAY_MS;
  if (text.length === 10) return midnight;
  const seconds = 3600 * twoDigitsAt(text, 11) + 60 * twoDigitsAt(text, 14) + twoDigitsAt(text, 17);
  return midnight + 1000 * seconds + (text.length > 20 ? 10 * twoDigitsAt(text, 20) + digitAt(text, 22) : 0);
}

export function dateOf(instant: number): CalendarDate {
  const nearest = ((instant - EARLIEST) * MONTHS_PER_MS + 0.5) | 0;
  const months = instant < (MONTH_STARTS[nearest] as number) ? nearest - 1 : nearest;
  const days = ((instant - (MONTH_STARTS[months] as number)) / DAY_MS) | 0;
  return { year: FIRST_YEAR + ((months / 12) | 0), month: 1 + (months % 12), day: 1 + days };
}

/** Sunday is 0. */
export function weekdayOf(instant: number): number {
  return (1 + (((instant - EARLIEST) / DAY_MS) | 0)) % 7; // 1900 began on a Monday
}

export function startOfDay(instant: number): number {
  return Math.floor(instant / DAY_MS) * DAY_MS;
}

/** A month outside 1 to 12 is in another year. */
export function startOfMonth(year: number, month: number): number {
  const months = 12 * (year - FIRST_YEAR) + month - 1;
  return months >= 0 && months < MONTH_STARTS.length ? (MONTH_STARTS[months] as number) : NaN;
}

function twoDigitsAt(text: string, at: number): number {
  return 10 * digitAt(text, at) + digitAt(text, at + 1);
}

function digitAt(text: string, at: number): number {
  return text.charCodeAt(at) - 48;
}
