/** 400 days, 5 hours, 7 minutes, 11 seconds and 137 ms, so that every field of a date changes. */
const STEP_MS = (((400 * 24 + 5) * 60 + 7) * 60 + 11) * 1000 + 137;

/** The shift for the nth start of any member, counted from 0: none, one step ahead, one back, two ahead, and so on. */
export function shiftOf(start: number): number {
  return Math.ceil(start / 2) * (start % 2 === 1 ? STEP_MS : -STEP_MS);
}

/** Runs `work` with a global `Date` whose present is shifted. Its instances are those of the current `Date`, even a fake one. */
export function withShiftedDate<T>(shiftMs: number, work: () => T): T {
  const original = globalThis.Date;
  const now = (): number => original.now() + shiftMs;
  const shifted: DateConstructor = new Proxy(original, {
    get: (_, key): unknown => (key === "now" ? now : Reflect.get(original, key)),
    apply: () => new original(now()).toString(),
    construct: (_, args, subclass) =>
      Reflect.construct(
        original,
        args.length === 0 ? [now()] : args,
        subclass === shifted ? original : subclass,
      ) as Date,
  });
  globalThis.Date = shifted;
  try {
    return work();
  } finally {
    globalThis.Date = original;
  }
}
