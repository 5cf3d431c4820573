import { calendarOf, canJump, jumpedMs } from "../../base/calendar.js";
import { RaftError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import type { LogIndex } from "../../core/entry.js";
import { awaitedMembers } from "../../core/history-conflict.js";
import type { RaftMetrics } from "../../events/metrics.js";

/** Something in the replicated state that ends unless it is renewed: a claim, a session, or a minute. */
export interface Expirable {
  /** The entry that has renewed it last. */
  readonly index: LogIndex;
  readonly ttlMs: number;
}

export interface CountdownRule<T extends Expirable> {
  /** The longest time between two looks at the items. An item ends up to twice this long after its TTL. */
  readonly maxTickMs: number;
  /** True if only the leader may end the items. Default: any member does, if the leader is `TAKE_OVER_MS` late. */
  readonly isOfLeader?: boolean;
  /** True if nothing renews the items. The jumps of a test cluster then count, and stop when an item is due. */
  readonly isFinal?: boolean;
  items(): Iterable<T>;
  onTick?(metrics: RaftMetrics): void;
  /** Proposes "end these items, unless they were renewed after their `index`". May leave some for a later call. */
  expire(due: readonly T[]): Promise<unknown>;
}

/** The leader's application may be busy. If it is this late with an expiry or a timer, the other members step in. */
export const TAKE_OVER_MS = 200;

/** If a tick comes later than this, the process was paused. Renewals may have waited meanwhile, so the rest is skipped. */
const MAX_LATE_MS = 200;

/**
 * Ends items after their TTL, without a wall clock. Every member has a stopwatch, which runs only while the cluster can
 * take renewals. It notes the reading when it first sees a renewal. Once the TTL has passed since then, it proposes
 * the expiry. So an outage does not count, a new leader continues the count, and the expiry of a member that has missed a
 * renewal is void. A restarted member counts afresh: a TTL is a minimum.
 */
export class Countdown<T extends Expirable> {
  private reading = 0;
  /** For the `index` of each item, the reading at the first tick that has seen it. */
  private seenAt = new Map<LogIndex, number>();
  /** Null while there are no items. */
  private cancelTick: (() => void) | null = null;
  private cancelLimit: (() => void) | null = null;
  private isExpiring = false;
  private isStopped = false;

  constructor(
    private readonly rule: CountdownRule<T>,
    private readonly metrics: () => RaftMetrics,
    private readonly clock: Clock,
    /** Gets an exception of the application's own code, such as its codec. */
    private readonly onError: (error: unknown) => void,
  ) {}

  /** Call it when an item may have been added. */
  wake(): void {
    if (this.cancelTick === null && !this.isStopped) this.tickIn(0, false);
  }

  /** For how long this member has counted since the renewal at `index`; Infinity while its stopwatch stands still. */
  ageOf(index: LogIndex): number {
    return takesRenewals(this.metrics()) ? this.reading - (this.seenAt.get(index) ?? this.reading) : Infinity;
  }

  /** Gives each item its whole TTL again. */
  countAfresh(): void {
    this.seenAt.clear();
  }

  /** True if no item that can be renewed has been silent since the entry at `index`. */
  isAllRenewedAfter(index: LogIndex): boolean {
    return this.rule.isFinal === true || [...this.rule.items()].every((item) => item.index > index);
  }

  stop(): void {
    this.isStopped = true;
    this.cancelTick?.();
  }

  private tickIn(delayMs: number, wasRunning: boolean): void {
    const [from, jumpedBefore] = [this.clock.now(), jumpedMs(this.clock)];
    this.cancelTick = this.clock.schedule(delayMs, () => {
      const metrics = this.metrics();
      this.rule.onTick?.(metrics);
      const isRunning = takesRenewals(metrics);
      if (wasRunning && isRunning) this.reading += Math.min(this.clock.now() - from, delayMs + MAX_LATE_MS);
      if (this.rule.isFinal === true) this.reading += jumpedMs(this.clock) - jumpedBefore;
      const isLeader = metrics.role === "leader";
      const { due, shortestMs } = this.look(isLeader ? 0 : this.rule.isOfLeader === true ? Infinity : TAKE_OVER_MS);
      this.cancelTick = null;
      if (shortestMs < Infinity) this.tickIn(Math.max(10, Math.min(this.rule.maxTickMs, shortestMs / 10)), isRunning);
      if (this.rule.isFinal === true && canJump(this.clock)) this.limitJumps();
      if (isRunning && due.length > 0 && !this.isExpiring) void this.expire(due);
    });
  }

  /** A due item may have a successor, which only the next tick sees. */
  private limitJumps(): void {
    const leftMs = Math.min(...Array.from(this.rule.items(), ({ index, ttlMs }) => ttlMs - this.ageOf(index)));
    this.cancelLimit?.();
    this.cancelLimit = calendarOf(this.clock).schedule(Math.max(leftMs, this.rule.maxTickMs), () => undefined);
  }

  private look(graceMs: number): { due: T[]; shortestMs: number } {
    const due: T[] = [];
    const seenAt = new Map<LogIndex, number>();
    let shortestMs = Infinity;
    for (const item of this.rule.items()) {
      const since = this.seenAt.get(item.index) ?? this.reading;
      seenAt.set(item.index, since);
      shortestMs = Math.min(shortestMs, item.ttlMs);
      if (this.reading - since >= item.ttlMs + graceMs) due.push(item);
    }
    this.seenAt = seenAt;
    return { due, shortestMs };
  }

  private async expire(due: readonly T[]): Promise<void> {
    this.isExpiring = true;
    try {
      await this.rule.expire(due);
    } catch (error) {
      // The items stay due, so this member or another tries again. The node's events tell what is wrong.
      if (!(error instanceof RaftError)) this.onError(error);
    } finally {
      this.isExpiring = false;
    }
  }
}

function takesRenewals({ runningState, leaderId, isStorageFull, storage, membership }: RaftMetrics): boolean {
  if (awaitedMembers(membership.effective).length > 0) return false;
  const lacksSpace = storage?.isApplyBlocked === true || (storage?.isLogFull ?? isStorageFull);
  return runningState === "running" && leaderId !== null && !lacksSpace;
}
