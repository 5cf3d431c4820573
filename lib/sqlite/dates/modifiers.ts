import { dateOf, DAY_MS, startOfDay, startOfMonth, weekdayOf } from "./instants.js";

export type Modifier = (instant: number) => number;

const SHIFT = /^([+-]?\d{1,9}) (second|minute|hour|day|month|year)s?$/;
const UNIT_MS = { second: 1_000, minute: 60_000, hour: 3_600_000, day: DAY_MS };

/** Compiles a modifier of SQLite's date functions. Returns null for one that is left to SQLite. */
export function compileModifier(text: string): Modifier | null {
  if (text === "start of day") return startOfDay;
  if (text === "start of month") return (instant) => startOfDay(instant) - (dateOf(instant).day - 1) * DAY_MS;
  if (text === "start of year") return (instant) => startOfMonth(dateOf(instant).year, 1);
  if (/^weekday [0-6]$/.test(text)) return advancingTo(Number(text.at(-1)));
  const [, count, unit] = SHIFT.exec(text) ?? [];
  if (unit === undefined) return null;
  if (unit === "month" || unit === "year") return addingMonths(Number(count) * (unit === "year" ? 12 : 1));
  const ms = Number(count) * UNIT_MS[unit as keyof typeof UNIT_MS];
  return (instant) => instant + ms;
}

function advancingTo(weekday: number): Modifier {
  return (instant) => instant + ((7 + weekday - weekdayOf(instant)) % 7) * DAY_MS;
}

/** Days that the new month lacks carry over into the next. */
function addingMonths(count: number): Modifier {
  return (instant) => {
    const { year, month } = dateOf(instant);
    return instant - startOfMonth(year, month) + startOfMonth(year, month + count);
  };
}
