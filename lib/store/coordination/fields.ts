/** Checks of the fields of decoded commands. They are deterministic, so all nodes refuse the same commands. */
import { isCount } from "../../base/fields.js";
import type { COORDINATION_FORMAT, COORDINATION_CLEANUP_FORMAT } from "../../base/formats.js";

export type CoordinationFormat = typeof COORDINATION_FORMAT | typeof COORDINATION_CLEANUP_FORMAT;

/** The longest name of a lock, a key, a user or an owner. */
export const MAX_NAME = 256;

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
