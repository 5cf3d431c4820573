/** Checks of decoded values. They are deterministic, so all nodes refuse the same values. */

/** Unlike `isRecord` of the core, this accepts arrays too. */
export function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null;
}

/** Returns no fields for a value that is not an object, so that the caller's checks fail. */
export function fieldsOf(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null ? (value as Readonly<Record<string, unknown>>) : {};
}

export function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

/** True for a timestamp, in ms since 1970, that a `Date` can represent. */
export function isTime(value: unknown): value is number {
  return typeof value === "number" && value >= 0 && value < 1e14;
}

/** True for printable ASCII without spaces, as a bearer token must be. */
export function isToken(value: unknown): value is string {
  return typeof value === "string" && /^[!-~]+$/.test(value);
}
