import type { LogIndex } from "../core/entry.js";
import {
  type ClaimId,
  type ClaimRequest,
  type ClaimState,
  isClaimId,
  isClaimRequest,
  type LockProof,
  MAX_CLAIMS,
} from "./claim.js";
import { fieldsOf, isCount, isName, isUser } from "./fields.js";
import { Tally } from "./tally.js";

/** Who makes a call. Only the same `user` can renew or release a claim. `owner` is a label for people. */
export interface Claimant {
  readonly user: string;
  readonly owner: string;
}

/** A claim in the table. It never changes, so a snapshot can share it. */
export interface Claim extends ClaimId, Claimant {
  readonly ttlMs: number;
  /** The entry that has renewed the claim last. */
  readonly index: LogIndex;
  /** The index of the entry that has granted the lock; null while the claim waits. */
  readonly token: LogIndex | null;
}

export type LockStep =
  | ({ readonly type: "claim" } & ClaimRequest & Claimant)
  | ({ readonly type: "release"; readonly user: string } & ClaimId)
  /** Ends the claim, unless it was renewed after the entry at `index`. */
  | ({ readonly type: "expire"; readonly index: LogIndex } & ClaimId);

export function isLockStep(value: unknown): value is LockStep {
  const { type, user, owner, index } = fieldsOf(value);
  if (type === "claim") return isClaimRequest(value) && isUser(user) && isName(owner);
  return isClaimId(value) && (type === "release" ? isUser(user) : type === "expire" && isCount(index));
}

/**
 * The locks, as part of the replicated state. A lock is a queue of claims in log order, and the first claim holds it.
 * The table knows no time: a claim lasts until an entry ends it.
 */
export class LockTable {
  /** For each lock its claims by id, the holder first. No queue is empty. */
  private readonly queues = new Map<string, Map<string, Claim>>();
  private readonly tally = new Tally(MAX_CLAIMS);

  /** @param claims what `claims()` has yielded. */
  constructor(claims: readonly Claim[] = []) {
    for (const claim of claims) this.add(claim);
  }

  /**
   * Applies the steps of the entry at `index`, and says where their claims stand after the last step. An entry may grant
   * a lock twice, with the same token, but only the last holder hears of it.
   */
  apply(steps: readonly LockStep[], index: LogIndex): ClaimState[] {
    const refusals = steps.map((step) => this.take(step, index));
    return steps.map((step, i) => refusals[i] ?? this.stateOf(step));
  }

  stateOf({ name, id }: ClaimId): ClaimState {
    const claim = this.find({ name, id });
    const holder = this.holderOf(name);
    if (claim === undefined || holder === undefined) return this.absent({ name, id });
    return claim.token === null
      ? { type: "queued", ...named(holder), index: claim.index }
      : { type: "held", token: claim.token };
  }

  find({ name, id }: ClaimId): Claim | undefined {
    return this.queues.get(name)?.get(id);
  }

  holderOf(name: string): Claim | undefined {
    return this.queues.get(name)?.values().next().value;
  }

  isHeldBy({ name, id, token }: LockProof): boolean {
    return this.find({ name, id })?.token === token;
  }

  /** All claims. Those of one lock follow each other, in the order of its queue. */
  *claims(): IterableIterator<Claim> {
    for (const queue of this.queues.values()) yield* queue.values();
  }

  /** Returns the answer to a step that is refused, and otherwise null. */
  private take(step: LockStep, index: LogIndex): ClaimState | null {
    const claim = this.find(step);
    if (step.type === "expire") {
      if (claim?.index === step.index) this.remove(claim, index);
      return null;
    }
    if (claim !== undefined && claim.user !== step.user) return this.absent(step);
    if (step.type === "claim") return claim === undefined ? this.enqueue(step, index) : this.renew(claim, step, index);
    if (claim !== undefined) this.remove(claim, index);
    return null;
  }

  private enqueue(request: ClaimRequest & Claimant, index: LogIndex): ClaimState | null {
    const { name, id, user, owner, ttlMs } = request;
    const isFree = !this.queues.has(name);
    if (request.token !== undefined || (request.isTry === true && !isFree)) return this.absent(request);
    const limit = this.tally.exceeded(user);
    if (limit !== null) return { type: "full", limit };
    this.add({ name, id, user, owner, ttlMs, index, token: isFree ? index : null });
    return null;
  }

  private renew(claim: Claim, request: ClaimRequest, index: LogIndex): ClaimState | null {
    if (request.token !== undefined && request.token !== claim.token) return this.absent(request);
    // The caller may still rely on the TTL of an earlier request.
    this.queues.get(claim.name)?.set(claim.id, { ...claim, ttlMs: Math.max(claim.ttlMs, request.ttlMs), index });
    return null;
  }

  private add(claim: Claim): void {
    this.queues.set(claim.name, (this.queues.get(claim.name) ?? new Map<string, Claim>()).set(claim.id, claim));
    this.tally.add(claim.user);
  }

  private remove({ name, id, user }: Claim, index: LogIndex): void {
    const queue = this.queues.get(name);
    queue?.delete(id);
    this.tally.remove(user);
    const first = this.holderOf(name);
    if (first === undefined) this.queues.delete(name);
    else if (first.token === null) queue?.set(first.id, { ...first, token: index });
  }

  private absent({ name }: ClaimId): ClaimState {
    const holder = this.holderOf(name);
    return { type: "absent", ...(holder === undefined ? { holder: null } : named(holder)) };
  }
}

function named({ owner, user }: Claimant): { readonly holder: string; readonly user?: string } {
  return user === "" ? { holder: owner } : { holder: owner, user };
}
