import { OverloadedError } from "../../base/errors.js";
import { fieldsOf, isCount } from "../../base/fields.js";
import type { LogIndex } from "../../core/entry.js";
import { isName, isOptionalCount, isSecret } from "./fields.js";
import type { Capacity } from "./user-counts.js";

export const TTL_MS = { min: 1_000, default: 10_000, max: 3_600_000 } as const;
/** A name, a user and an owner have at most 256 characters, so a claim takes less than 3 kB, and all less than 30 MB. */
export const MAX_CLAIMS: Capacity = { all: 10_000, ofUser: 100 };

/** Names a claim: one caller's place in the queue of a lock. */
export interface ClaimId {
  /** The name of the lock. */
  readonly name: string;
  /** Random, and known only to the caller and the members. */
  readonly id: string;
}

/** Makes a claim, or renews it. Repeating the request has no further effect. */
export interface ClaimRequest extends ClaimId {
  readonly ttlMs: number;
  /** The fencing token of a holder. Such a request never makes a claim, so a lost lock never returns. */
  readonly token?: number;
  /** Makes no claim if somebody else holds the lock. */
  readonly isTry?: boolean;
  /** A member that can't propose the request yet says why after this long, so that the caller can try another. */
  readonly slowMs?: number;
}

/** Ends a claim for good. */
export interface ReleaseRequest extends ClaimId {
  /** True if a request for the claim has got no answer, and so may still be on its way. */
  readonly isInDoubt?: boolean;
}

/** Shows that the sender of a command holds a lock. */
export interface LockProof extends ClaimId {
  readonly token: number;
}

/** Where a claim stands. `holder` is the owner of the first claim, and `user` its user, unless that is "". */
export type ClaimState =
  | { readonly type: "held"; readonly token: number }
  /** `index` is the entry that has renewed the claim last. */
  | { readonly type: "queued"; readonly holder: string; readonly user?: string; readonly index: LogIndex }
  /** The claim has ended, or was not made. With `isReleased`, it can't be made again. */
  | { readonly type: "absent"; readonly holder: string | null; readonly user?: string; readonly isReleased?: true }
  | { readonly type: "full"; readonly limit: keyof Capacity };

export function isClaimId(value: unknown): value is ClaimId {
  const { name, id } = fieldsOf(value);
  return isName(name) && isSecret(id);
}

export function isClaimRequest(value: unknown): value is ClaimRequest {
  const { ttlMs, token, slowMs, isTry = false } = fieldsOf(value);
  const isTtl = isCount(ttlMs) && ttlMs >= TTL_MS.min && ttlMs <= TTL_MS.max;
  return isClaimId(value) && isTtl && isOptionalCount(token) && isOptionalCount(slowMs) && typeof isTry === "boolean";
}

export function isLockProof(value: unknown): value is LockProof {
  return isClaimId(value) && isCount(fieldsOf(value)["token"]);
}

export function tooManyClaims(limit: keyof Capacity): OverloadedError {
  const resource = `locks that ${limit === "all" ? "all clients hold or wait" : "one user holds or waits"} for`;
  return new OverloadedError(resource, MAX_CLAIMS[limit], "release locks, or retry later", "cluster");
}
