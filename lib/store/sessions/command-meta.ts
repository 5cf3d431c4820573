import {
  ConfigError,
  KeyReusedError,
  LockLostError,
  OverloadedError,
  type RaftError,
  ResultLostError,
} from "../../base/errors.js";
import { fieldsOf, isCount } from "../../base/fields.js";
import { isLockProof, type LockProof } from "../coordination/claim.js";
import { isName, isSecret, isUser, MAX_NAME } from "../coordination/fields.js";
import type { HeldLock } from "../coordination/lock.js";
import type { Capacity } from "../coordination/user-counts.js";
import type { DispatchOptions } from "../interface.js";
import type { LoggedResult, SessionRefusal } from "./session-command.js";

export const MAX_REMOTE_SESSIONS: Capacity = { all: 10_000, ofUser: 200 };
/** Holds until the log has a limit in bytes. See keys/key-limits.ts. */
export const MAX_KEYS: Capacity = { all: 100_000, ofUser: 5_000 };

/** What a command of a session needs in order to take effect. */
export interface CommandMeta {
  /** The secret of a remote session. */
  readonly secret?: string;
  /** Whose session, key or action this is. Default "". */
  readonly user?: string;
  /** See `WillOwner`. */
  readonly isRenewing?: true;
  /** The command takes effect only if the key is new. `hash` tells a repeated action from a different one. */
  readonly key?: { readonly name: string; readonly hash: number; readonly maxBytes?: number };
  readonly lock?: LockProof;
}

/** The options `key` and `lock` of a `dispatch`, as they travel to a member. */
export interface Conditions {
  readonly key?: string;
  readonly lock?: LockProof;
}

/** Why the conditions of a command are not met. The last four name a full table. Snapshots store the position in this list. */
export const META_REFUSALS = ["lockLost", "keyReused", "keys", "keysOfUser", "sessions", "sessionsOfUser"] as const;
export type MetaRefusal = (typeof META_REFUSALS)[number];

/** Returns undefined if the options have no conditions. @throws {ConfigError} if one is wrong. */
export function conditionsOf({ key, lock }: DispatchOptions): Conditions | undefined {
  if (key === undefined && lock === undefined) return undefined;
  if (key !== undefined && !isName(key))
    throw new ConfigError([{ option: "key", value: key, allowed: `a text of 1 to ${MAX_NAME} characters` }]);
  // Null is refused too: it is what a failed `tryLock` gives, and the action would run without the lock.
  const proof = (lock as Partial<HeldLock> | null | undefined)?.proof?.();
  if (lock !== undefined && proof === undefined)
    throw new ConfigError([{ option: "lock", value: lock, allowed: "a lock that store.lock() has resolved with" }]);
  return { ...(key !== undefined && { key }), ...(proof && { lock: proof }) };
}

export function isCommandMeta(value: unknown): value is CommandMeta {
  const { secret, user = "", key, lock } = fieldsOf(value);
  const { name, hash } = fieldsOf(key);
  return (
    value === fieldsOf(value) &&
    (secret === undefined || isSecret(secret)) &&
    isUser(user) &&
    (key === undefined || (isName(name) && isCount(hash))) &&
    (lock === undefined || isLockProof(lock))
  );
}

/** Returns the error for a result that is due to the conditions of its command; null for any other result. */
export function errorOfMetaRefusal(
  result: LoggedResult<unknown> & {
    readonly reason?: SessionRefusal | MetaRefusal | "stale";
    readonly limit?: unknown;
    readonly advice?: string;
  },
  { key, lock }: { readonly key?: { readonly name: string } | undefined; readonly lock?: LockProof | undefined },
): RaftError | null {
  if (result.type === "forgotten") {
    const cause = new Error(
      `it is too large to be kept ${key === undefined ? "for a repeated attempt" : "with the key"}`,
    );
    return new ResultLostError(result.index, result.term, { cause });
  }
  const full = (table: string, usualLimit: number): RaftError =>
    new OverloadedError(
      table,
      (result.limit as number | undefined) ?? usualLimit,
      result.advice ?? "retry later",
      "cluster",
    );
  switch (result.reason) {
    case "lockLost":
      return new LockLostError(lock?.name ?? "", "the cluster has ended its claim, so the action had no effect");
    case "keyReused":
      return new KeyReusedError(key?.name ?? "");
    case "keys":
      return full("keys of the last hour", MAX_KEYS.all);
    case "keysOfUser":
      return full("keys of one user in the last hour", MAX_KEYS.ofUser);
    case "sessions":
      return full("clients that have dispatched lately", MAX_REMOTE_SESSIONS.all);
    case "sessionsOfUser":
      return full("clients of one user that have dispatched lately", MAX_REMOTE_SESSIONS.ofUser);
    default:
      return null;
  }
}
