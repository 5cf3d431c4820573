/** Checks of decoded values. They are deterministic, so all nodes refuse the same values. */

/** Returns no fields for a value that is not an object, so that the caller's checks fail. */
export function fieldsOf(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null ? (value as Readonly<Record<string, unknown>>) : {};
}

export function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}
