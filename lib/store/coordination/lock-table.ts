import { fieldsOf, isCount } from "../../base/fields.js";
import { COORDINATION_CLEANUP_FORMAT } from "../../base/formats.js";
import type { LockChange } from "../../core/application-events.js";
import type { LogIndex } from "../../core/entry.js";
import { invariant } from "../../core/invariant.js";
import {
  type ClaimId,
  type ClaimRequest,
  type ClaimState,
  isClaimId,
  isClaimRequest,
  type LockProof,
  MAX_CLAIMS,
  type ReleaseRequest,
} from "./claim.js";
import { type CoordinationFormat, isName, isUser } from "./fields.js";
import { ReleasedClaims, type ReleasedRow } from "./released-claims.js";
import { UserCounts } from "./user-counts.js";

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
  | ({ readonly type: "release"; readonly user: string } & ReleaseRequest)
  /** Ends the claim, unless it was renewed after the entry at `index`. */
  | ({ readonly type: "expire"; readonly index: LogIndex } & ClaimId);

/** The table as plain data. */
export interface LocksView {
  /** Those of one lock follow each other, in the order of its queue. */
  readonly claims: readonly Claim[];
  /** Missing until an entry of `COORDINATION_CLEANUP_FORMAT` has released a claim. */
  readonly released?: { readonly usual: readonly ReleasedRow[]; readonly doubtful: readonly ReleasedRow[] } | undefined;
}

/** Hears of each change but a renewal. `place` is that of a `LockChange`. */
export interface LockListener {
  noteLock(change: LockChange["change"], claim: Claim, place: number, index: LogIndex): void;
}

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
  listener: LockListener | null = null;
  /** For each lock its claims by id, the holder first. No queue is empty. */
  private readonly queues = new Map<string, Map<string, Claim>>();
  private readonly tally = new UserCounts(MAX_CLAIMS);
  /** The releases that a late request is likely to follow have a list of their own, so that the others don't push them out. */
  private readonly released: { readonly usual: ReleasedClaims; readonly doubtful: ReleasedClaims };

  constructor({ claims, released }: LocksView = { claims: [] }) {
    for (const claim of claims) this.add(claim);
    this.released = { usual: new ReleasedClaims(released?.usual), doubtful: new ReleasedClaims(released?.doubtful) };
  }

  /**
   * Applies the steps of the entry at `index`, and says where their claims stand after the last step. An entry may grant
   * a lock twice, with the same token, but only the last holder hears of it.
   */
  apply(steps: readonly LockStep[], index: LogIndex, format: CoordinationFormat): ClaimState[] {
    const refusals = steps.map((step) => this.take(step, index, format));
    return steps.map((step, i) => refusals[i] ?? this.stateOf(step));
  }

  /** The number of locks. */
  get size(): number {
    return this.queues.size;
  }

  get claimCount(): number {
    return this.tally.size;
  }

  stateOf(claimId: ClaimId): ClaimState {
    const claim = this.find(claimId);
    const holder = this.holderOf(claimId.name);
    if (claim === undefined || holder === undefined) return this.absent(claimId);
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

  /** The number of a lock's claims, with that of its holder. */
  lengthOf(name: string): number {
    return this.queues.get(name)?.size ?? 0;
  }

  isHeldBy({ name, id, token }: LockProof): boolean {
    return this.find({ name, id })?.token === token;
  }

  /** All claims. Those of one lock follow each other, in the order of its queue. */
  *claims(): IterableIterator<Claim> {
    for (const queue of this.queues.values()) yield* queue.values();
  }

  view(): LocksView {
    const [usual, doubtful] = [this.released.usual.rows(), this.released.doubtful.rows()];
    return { claims: [...this.claims()], ...(usual.length + doubtful.length > 0 && { released: { usual, doubtful } }) };
  }

  /** Returns the answer to a step that is refused, and otherwise null. */
  private take(step: LockStep, index: LogIndex, format: CoordinationFormat): ClaimState | null {
    const claim = this.find(step);
    if (step.type === "expire") {
      if (claim?.index === step.index) this.remove(claim, index, "expired");
      return null;
    }
    if (claim !== undefined && claim.user !== step.user) return this.absent(step);
    const { usual, doubtful } = this.released;
    if (step.type === "release") {
      if (claim !== undefined) this.remove(claim, index, "released");
      if (format >= COORDINATION_CLEANUP_FORMAT)
        (claim === undefined || step.isInDoubt === true ? doubtful : usual).add(step);
      return null;
    }
    if (claim !== undefined) return this.renew(claim, step, index);
    const isReleased = format >= COORDINATION_CLEANUP_FORMAT && (usual.has(step) || doubtful.has(step));
    return isReleased ? { ...this.absent(step), isReleased } : this.enqueue(step, index);
  }

  private enqueue(request: ClaimRequest & Claimant, index: LogIndex): ClaimState | null {
    const { name, id, user, owner, ttlMs } = request;
    const isFree = !this.queues.has(name);
    if (request.token !== undefined || (request.isTry === true && !isFree)) return this.absent(request);
    const limit = this.tally.exceeded(user);
    if (limit !== null) return { type: "full", limit };
    const claim = { name, id, user, owner, ttlMs, index, token: isFree ? index : null };
    this.listener?.noteLock(isFree ? "granted" : "queued", claim, this.lengthOf(name), index);
    this.add(claim);
    return null;
  }

  private renew(claim: Claim, request: ClaimRequest, index: LogIndex): ClaimState | null {
    if (request.token !== undefined && request.token !== claim.token) return this.absent(request);
    // The caller may still rely on the TTL of an earlier request.
    this.queues.get(claim.name)?.set(claim.id, { ...claim, ttlMs: Math.max(claim.ttlMs, request.ttlMs), index });
    return null;
  }

  private add(claim: Claim): void {
    const { name, id, user, token } = claim;
    const queue = this.queues.get(name) ?? new Map<string, Claim>();
    invariant(!queue.has(id), () => `a claim is twice in the queue of ${JSON.stringify(name)}`);
    invariant(
      (token !== null) === (queue.size === 0),
      () => `the first claim of ${JSON.stringify(name)}, and no other, must have a token`,
    );
    this.queues.set(name, queue.set(id, claim));
    this.tally.add(user);
  }

  private remove(claim: Claim, index: LogIndex, change: "released" | "expired"): void {
    const { name, id, user, token } = claim;
    this.listener?.noteLock(change, claim, this.placeOf(claim), index);
    const queue = this.queues.get(name);
    invariant(queue?.delete(id) === true, () => `the queue of ${JSON.stringify(name)} lacks a claim that has ended`);
    this.tally.remove(user);
    const first = this.holderOf(name);
    if (first === undefined) return void this.queues.delete(name);
    if (token === null) return;
    invariant(index >= token, () => `the token of ${JSON.stringify(name)} would fall from ${token} to ${index}`);
    const holder = { ...first, token: index };
    queue.set(first.id, holder);
    this.listener?.noteLock("granted", holder, 1, index);
  }

  private placeOf({ name, id, token }: Claim): number {
    if (token !== null) return 0;
    let place = 0;
    for (const other of this.queues.get(name)?.keys() ?? []) {
      if (other === id) break;
      place += 1;
    }
    return place;
  }

  absent({ name }: ClaimId): ClaimState & { readonly type: "absent" } {
    const holder = this.holderOf(name);
    return { type: "absent", ...(holder === undefined ? { holder: null } : named(holder)) };
  }
}

function named({ owner, user }: Claimant): { readonly holder: string; readonly user?: string } {
  return user === "" ? { holder: owner } : { holder: owner, user };
}
