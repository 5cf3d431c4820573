/** 400 days, 5 hours, 7 minutes, 11 seconds and 137 ms, so that every field of a date changes. */
const STEP_MS = (((400 * 24 + 5) * 60 + 7) * 60 + 11) * 1000 + 137;

/** The shift for the nth start of any member, counted from 0: none, one step ahead, one back, two ahead, and so on. */
export function shiftOf(start: number): number {
  return Math.ceil(start / 2) * (start % 2 === 1 ? STEP_MS : -STEP_MS);
}

/** An object, the name of its property, and what takes the place of that. */
type Replacement = readonly [owner: object, name: string, descriptor: PropertyDescriptor];

/** Runs `work` while the present is shifted for `Date`, `Temporal.Now` and `Intl.DateTimeFormat`. */
export function withShiftedTime<T>(shiftMs: number, work: () => T): T {
  const original = globalThis.Date;
  const now = (): number => original.now() + shiftMs;
  const replacements = [...shiftedDate(now), ...shiftedTemporal(now), ...shiftedIntl(now)];
  const originals = replacements.map(([owner, name]) => Object.getOwnPropertyDescriptor(owner, name) ?? {});
  for (const [owner, name, descriptor] of replacements) Object.defineProperty(owner, name, descriptor);
  try {
    return work();
  } finally {
    replacements.forEach(([owner, name], at) => Object.defineProperty(owner, name, originals[at] ?? {}));
  }
}

/** Its instances are those of the current `Date`, even a fake one. */
function shiftedDate(now: () => number): Replacement[] {
  const original = globalThis.Date;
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
  // Libraries recognise a date by `date.constructor === Date`.
  return [
    [globalThis, "Date", { value: shifted }],
    [original.prototype, "constructor", { value: shifted }],
  ];
}

/** What this file needs of `Temporal`, which the types for browsers lack. */
interface TemporalApi {
  readonly Now: { timeZoneId(): string };
  readonly Instant: { fromEpochMilliseconds(ms: number): { toZonedDateTimeISO(zone: unknown): ZonedDateTime } };
}
type ZonedDateTime = Readonly<Record<"toPlainDateTime" | "toPlainDate" | "toPlainTime", () => unknown>>;

function shiftedTemporal(now: () => number): Replacement[] {
  const { Temporal } = globalThis as { readonly Temporal?: TemporalApi };
  if (Temporal === undefined) return []; // a test cluster also runs in browsers
  const { Now, Instant } = Temporal;
  const zoned = (zone: unknown = Now.timeZoneId()): ZonedDateTime =>
    Instant.fromEpochMilliseconds(now()).toZonedDateTimeISO(zone);
  const functions = {
    instant: () => Instant.fromEpochMilliseconds(now()),
    zonedDateTimeISO: zoned,
    plainDateTimeISO: (zone?: unknown) => zoned(zone).toPlainDateTime(),
    plainDateISO: (zone?: unknown) => zoned(zone).toPlainDate(),
    plainTimeISO: (zone?: unknown) => zoned(zone).toPlainTime(),
  };
  return Object.entries(functions).map(([name, value]) => [Now, name, { value }]);
}

/** Without an argument, these two format the present. `format` is a getter that returns a bound function. */
function shiftedIntl(now: () => number): Replacement[] {
  type Format = (this: Intl.DateTimeFormat, time: unknown) => unknown;
  let { prototype } = Intl.DateTimeFormat;
  while (!Object.hasOwn(prototype, "format")) prototype = Object.getPrototypeOf(prototype) as typeof prototype; // fake timers
  const originals = Object.create(null, Object.getOwnPropertyDescriptors(prototype)) as object;
  const format = function (this: Intl.DateTimeFormat): unknown {
    const bound = Reflect.get(originals, "format", this) as Format;
    // A reducer may keep the function, which must then tell the time of whoever calls it.
    return (time: unknown = Date.now()) => bound.call(this, time);
  };
  const formatToParts: Format = function (time = now()) {
    return (Reflect.get(originals, "formatToParts") as Format).call(this, time);
  };
  return [
    [prototype, "format", { get: format }],
    [prototype, "formatToParts", { value: formatToParts }],
  ];
}
