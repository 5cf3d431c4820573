import { COORDINATION_CLEANUP_FORMAT } from "../../../../lib/base/formats.js";
import type { Clock } from "../../../../lib/base/ports.js";
import type { ClaimState, LockProof } from "../../../../lib/store/coordination/claim.js";
import type { LockStep } from "../../../../lib/store/coordination/lock-table.js";
import type { HeldLock } from "../../../../lib/store/coordination/lock.js";
import type { CoordinationCommand } from "../../../../lib/store/coordination/tables.js";
import type { LogIndex } from "../../../../lib/core/entry.js";
import { must } from "../../../../lib/testing/invariants.js";
import type { SimulatedCluster } from "../../../../lib/testing/simulated-cluster.js";
import { FAIR_CLOCK_RATES } from "../../../../lib/testing/simulation/plan.js";

/** The process in which a lock is held. */
export interface LockHost {
  readonly name: string;
  readonly clock: Clock;
  isAlive(): boolean;
  /** False while the process is paused or busy. Its timers are then late. */
  isPunctual(): boolean;
}

interface Holder {
  readonly host: LockHost;
  readonly lock: HeldLock;
}

interface QueuedClaim {
  readonly ttlMs: number;
  /** The entry that has renewed the claim last, and when the first server applied it. */
  readonly index: LogIndex;
  readonly renewedAt: number;
  readonly token: LogIndex | null;
}

/** A holder must give up after this share of the TTL. */
const PROMISED_SHARE = 0.8;
/** A larger jump of a member's monotonic clock counts as an unfair clock. */
const FAIR_JUMP_MS = 10;

/** Follows the queues of the locks in the log, and compares them with what the callers believe. */
export class LockInvariants {
  readonly #queues = new Map<string, Map<string, QueuedClaim>>();
  /** The latest entry that has renewed each claim, also after the claim has ended. */
  readonly #renewals = new Map<string, LogIndex>();
  /** The claims whose holder goes on beyond its last applied renewal. Another must be committed at or before this index. */
  readonly #awaited = new Map<string, LogIndex>();
  /** Every grant in the log, as the claim's id and its token. */
  readonly #grants = new Set<string>();
  /** The ids of the claims that an entry of `COORDINATION_CLEANUP_FORMAT` has released. */
  readonly #released = new Set<string>();
  /** For each lock, the last caller that has got it. */
  readonly #holders = new Map<string, Holder>();
  /** Locks exclude each other only if the clocks run at nearly the same rate. */
  readonly areClocksFair: boolean;

  constructor(private readonly cluster: SimulatedCluster) {
    const { clockRates, clockJumpMs } = cluster.plan;
    const [slowest, fastest] = FAIR_CLOCK_RATES;
    this.areClocksFair =
      clockRates.every((rate) => rate >= slowest && rate <= fastest) && clockJumpMs[1] <= FAIR_JUMP_MS;
  }

  get hasClaims(): boolean {
    return [...this.#queues.values()].some(({ size }) => size > 0);
  }

  isTaken(name: string): boolean {
    return this.#queueOf(name).size > 0;
  }

  isHeldBy({ name, id, token }: LockProof): boolean {
    return this.#queueOf(name).get(id)?.token === token;
  }

  /** Call this when the first server has applied an entry of locks. */
  applied(
    index: LogIndex,
    { steps, format }: Extract<CoordinationCommand, { type: "locks" }>,
    states: readonly ClaimState[],
  ): void {
    for (const [id, through] of this.#awaited)
      must(index <= through, "a holder gives up first", () => `the claim ${id} was held without a committed renewal`);
    const released = new Set(steps.filter(({ type }) => type === "release").map(({ id }) => id));
    const refusals = steps.map((step, i) => {
      if (format >= COORDINATION_CLEANUP_FORMAT && this.#isLateCopy(step, states[i], index)) return true;
      if (format >= COORDINATION_CLEANUP_FORMAT && step.type === "release") this.#released.add(step.id);
      const isRefused = step.type === "claim" && !this.#accepts(step);
      if (step.type === "claim" && !isRefused && this.#awaited.delete(step.id))
        this.cluster.count("checked", "renewal confirmed ahead of apply");
      if (!isRefused) this.#take(step, index, states[i]?.type === "absent" && !released.has(step.id));
      return isRefused;
    });
    steps.forEach(({ name, id }, i) => {
      const token = refusals[i] === true ? undefined : this.#queueOf(name).get(id)?.token;
      const expected = token === undefined ? "absent" : token === null ? "queued" : `held with the token ${token}`;
      const state = states[i];
      const actual = state?.type === "held" ? `held with the token ${state.token}` : state?.type;
      must(
        actual === expected,
        "grants follow the queue",
        () => `entry ${index} says that a claim of ${name} is ${String(actual)}; by the log it is ${expected}`,
      );
    });
    for (const { name } of steps) {
      const [id, first] = this.#queueOf(name).entries().next().value ?? [];
      if (first !== undefined) this.#grants.add(`${String(id)} ${String(first.token)}`);
    }
  }

  /** Call this when a caller or a job gets a lock. */
  handedOut(host: LockHost, lock: HeldLock): void {
    const { name, id, token } = lock.proof();
    const previous = this.#holders.get(name);
    if (previous?.lock === lock) return;
    this.cluster.note(`${host.name} holds ${name} with the token ${token}`);
    must(
      this.#grants.has(`${id} ${token}`),
      "grants follow the queue",
      () => `${host.name} gets ${name} with the token ${token}, which the log has not granted to its claim`,
    );
    if (!this.areClocksFair || !lock.held) return;
    this.#holders.set(name, { host, lock });
    must(
      this.isHeldBy(lock.proof()),
      "a lost lock never returns",
      () => `${host.name} gets ${name} with the token ${token}, although that grant has ended`,
    );
    if (previous === undefined) return;
    must(
      !believesToHold(previous),
      "locks exclude each other",
      () => `${host.name} gets ${name}, while ${previous.host.name} still holds it`,
    );
    must(
      token > previous.lock.fencingToken,
      "tokens grow",
      () => `${host.name} gets ${name} with the token ${token}, after ${previous.lock.fencingToken}`,
    );
  }

  /** True for a request that would make a released claim anew. An entry of an earlier format may have done so. */
  #isLateCopy(step: LockStep, state: ClaimState | undefined, index: LogIndex): boolean {
    const { name, id } = step;
    if (step.type !== "claim" || step.token !== undefined) return false;
    if (!this.#released.has(id) || this.#queueOf(name).has(id)) return false;
    this.cluster.count("checked", "late copy of a released claim");
    must(
      state?.type === "absent",
      "a released claim never returns",
      () => `entry ${index} makes a claim of ${name} that was released before`,
    );
    return true;
  }

  /** A late copy of a first request may make an expired claim anew. The holder of the earlier one must not be told of it. */
  #accepts({ name, id, token, isTry }: Extract<LockStep, { type: "claim" }>): boolean {
    const queue = this.#queueOf(name);
    if (token !== undefined) return queue.get(id)?.token === token;
    return queue.has(id) || isTry !== true || queue.size === 0;
  }

  /** @param isGone true if the cluster says that the claim has ended, although nobody has released it. */
  #take(step: LockStep, index: LogIndex, isGone: boolean): void {
    const queue = this.#queueOf(step.name);
    const claim = queue.get(step.id);
    if (step.type === "claim") this.#renew(step, index, claim?.token ?? null);
    else if (step.type === "release") queue.delete(step.id);
    else if (claim !== undefined && (claim.index === step.index || isGone)) {
      this.#hasLasted(claim, step.name, index);
      must(
        !this.#awaited.has(step.id),
        "a holder gives up first",
        () => `entry ${index} overtakes a confirmed renewal`,
      );
      this.cluster.count("checked", claim.token === null ? "expiry of a waiter" : "expiry of a holder");
      queue.delete(step.id);
    } else if (claim !== undefined) this.cluster.count("checked", "expiry that a renewal has overtaken");
    const [id = "", first] = queue.entries().next().value ?? [];
    if (first?.token === null) queue.set(id, { ...first, token: index });
  }

  #renew({ name, id, ttlMs }: Extract<LockStep, { type: "claim" }>, index: LogIndex, token: LogIndex | null): void {
    const { clock, plan, invariants } = this.cluster;
    this.#queueOf(name).set(id, { ttlMs, index, renewedAt: clock.now(), token });
    this.#renewals.set(id, index);
    const holderOf = (): Holder | undefined => [this.#holders.get(name)].find((each) => each?.lock.proof().id === id);
    // Until the caller has its lock, its clock is unknown, and may be the slowest.
    const ownClock = holderOf()?.host.clock;
    const limitMs = (PROMISED_SHARE * ttlMs) / (ownClock ? 1 : FAIR_CLOCK_RATES[0]) + 3 * plan.granularityMs + 1;
    (ownClock ?? clock).schedule(limitMs, () => {
      const holder = holderOf();
      if (this.#renewals.get(id) === index && holder !== undefined && believesToHold(holder))
        this.#awaited.set(id, invariants.log.commitIndex);
    });
  }

  #hasLasted({ ttlMs, renewedAt }: QueuedClaim, name: string, index: LogIndex): void {
    const ageMs = this.cluster.clock.now() - renewedAt;
    must(
      !this.areClocksFair || ageMs >= (ttlMs - 2 * FAIR_JUMP_MS) / FAIR_CLOCK_RATES[1],
      "a claim lasts for its TTL",
      () => `entry ${index} ends a claim of ${name} ${ageMs.toFixed(0)} ms after its renewal; its TTL is ${ttlMs} ms`,
    );
  }

  #queueOf(name: string): Map<string, QueuedClaim> {
    const queue = this.#queues.get(name) ?? new Map<string, QueuedClaim>();
    this.#queues.set(name, queue);
    return queue;
  }
}

/** Reading `held` aborts an overdue signal, which would hide a missing timer. So only a late process is asked for it. */
function believesToHold({ host, lock }: Holder): boolean {
  return host.isAlive() && (host.isPunctual() ? !lock.signal.aborted : lock.held);
}
