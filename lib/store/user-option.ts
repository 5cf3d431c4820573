import { ConfigError } from "../base/errors.js";
import { isName, MAX_NAME } from "./coordination/fields.js";

/** Lets a member's `dispatch`, `query` or `follow` act for a user. A remote store gets its user from its grant instead. */
export interface UserOptions {
  /**
   * Means the same as the `user` of a grant: in the context, in queries, for idempotency keys, and in transitions. No
   * `allow` runs. A value that is undefined, null or empty is a `ConfigError`, so that a missing login never acts as the
   * member. Default: the member itself, whose user is "".
   */
  readonly user?: string | number;
}

export const USER_RULE = `a number, or 1 to ${MAX_NAME} characters`;

export function isUserId(user: unknown): user is string | number {
  return isName(user) || Number.isFinite(user);
}

/** Returns the user for whom a call acts; "" without the option. @throws {ConfigError} */
export function userOf(options: UserOptions | undefined): string {
  if (typeof options !== "object" || (options as unknown) === null || !("user" in options)) return "";
  const { user } = options;
  if (isUserId(user)) return String(user);
  const allowed = `${USER_RULE}; check the login first, or leave the option out to act as the member`;
  throw new ConfigError([{ option: "user", value: user, allowed }]);
}
