/** Checks of the fields of decoded commands. They are deterministic, so all nodes refuse the same commands. */

/** The format of rxraft that has locks, keys, remote sessions, and expiry by a stopwatch. */
export const COORDINATION_FORMAT = 2;

/**
 * From this format on, a released claim never returns, and a full table of schedules makes room. No lock or schedule
 * raises the format to it: an entry has it once the cluster has agreed on it.
 */
export const TIDY_FORMAT = 3;

export type CoordinationFormat = typeof COORDINATION_FORMAT | typeof TIDY_FORMAT;

/** The longest name of a lock, a key, a user or an owner. */
export const MAX_NAME = 256;

/** Returns no fields for a value that is not an object, so that the caller's checks fail. */
export function fieldsOf(value: unknown): Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null ? (value as Readonly<Record<string, unknown>>) : {};
}

export function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

export function isOptionalCount(value: unknown): boolean {
  return value === undefined || isCount(value);
}

/** Refuses lone surrogates and byte order marks, because they may not survive a round trip through UTF-8. */
export function isName(name: unknown, maxLength = MAX_NAME): name is string {
  return typeof name === "string" && name !== "" && name.length <= maxLength && !/[\p{Cs}\uFEFF]/u.test(name);
}

/** The user "" stands for the members, and for all clients that have a role instead of a grant. */
export function isUser(user: unknown): user is string {
  return user === "" || isName(user);
}

export const SECRET_RULE = "16 to 64 random letters, digits, - or _, such as a UUID";

/** True for the id of a claim, or the secret of a session. Whoever knows it can end them. */
export function isSecret(value: unknown): value is string {
  return typeof value === "string" && /^[\w-]{16,64}$/.test(value);
}
