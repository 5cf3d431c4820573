import { distinctUntilChanged, EMPTY, map, merge, startWith, switchMap } from "rxjs";
import { RaftError } from "../../base/errors.js";
import { TIME_FORMAT } from "../../base/formats.js";
import type { Limits } from "../../base/limits.js";
import type { LogIndex } from "../../core/entry.js";
import { TAKE_OVER_MS } from "./countdown.js";
import type { CoordinationService } from "./coordination-service.js";
import type { Stamps } from "./stamps.js";
import { type FireCommand, type FireStep, MAX_FIRED, type Timers } from "./timer-table.js";

/** The time between two entries, unless the first was full. */
const GAP_MS = 50;
/** The `limit` with which a burst begins. Nobody knows yet how long these timers take. */
export const FIRST_LIMIT = 4;
/** Writes wait while an entry is applied, so its `limit` aims at this time. */
const APPLY_MS = 20;
/** A burst ends with a pause of this length. */
const BURST_MS = 500;
const ENTRY_MS = 5_000;
const RETRY_MS = 250;

/** Fires up to `limit` due timers. Resolves with the index of the last entry, or with null if none was needed. */
export type FireDue = (limit: number, limits: Limits) => Promise<LogIndex | null>;

/**
 * Proposes a `FireCommand` when a timer is due, one at a time. That is the leader's task, but any member does it if the
 * leader is late. A command too many does no harm. Between two commands, it has one timer on the clock, and none if the
 * table has nothing to fire. It lives as long as the coordination service.
 */
export class Firing {
  private limit = FIRST_LIMIT;
  /** The latest `FireCommand` of any member. */
  private last = { index: 0, begunAt: -Infinity, endedAt: -Infinity, isFull: false };
  /** The latest of this member. */
  private ownIndex: LogIndex | null = null;
  private failedAt = -Infinity;
  private isProposing = false;
  private planned: { readonly at: number; readonly cancel: () => void } | null = null;

  constructor(
    private readonly coordinationService: CoordinationService,
    private readonly timers: Timers,
    private readonly stamps: Stamps,
    private readonly fireDue: FireDue | null,
  ) {
    // Following the metrics costs time in every turn.
    const leaders = timers.changes.pipe(
      startWith(null),
      map(() => timers.size > 0),
      distinctUntilChanged(),
      switchMap((hasTimers) => (hasTimers ? coordinationService.node.serverMetrics : EMPTY)),
    );
    coordinationService.lifetime.add(timers.fires.subscribe((step) => this.note(step)));
    // The node's events report its failure.
    const changes = merge(timers.changes, stamps.changes, leaders);
    coordinationService.lifetime.add(changes.subscribe({ next: () => this.plan(), error: () => undefined }));
    coordinationService.lifetime.add(() => this.planned?.cancel());
  }

  private note(step: FireStep): void {
    const now = this.stamps.calendar.now();
    if (step.type === "begun") {
      if (now - this.last.endedAt > BURST_MS) this.limit = FIRST_LIMIT;
      this.last.begunAt = now;
      return;
    }
    const applyMs = now - this.last.begunAt;
    this.last = { ...this.last, index: step.index, endedAt: now, isFull: step.isFull };
    const fitting = Math.floor(this.limit * Math.min(APPLY_MS / applyMs, step.isFull ? 4 : 1));
    this.limit = Math.max(1, Math.min(MAX_FIRED, fitting));
  }

  /** A timer that is planned too early stays, because most changes of the table don't bring the next time forward. */
  private plan(): void {
    const clock = this.stamps.calendar;
    const at = this.nextAt();
    if (at !== Infinity && at >= (this.planned?.at ?? Infinity)) return;
    this.planned?.cancel();
    this.planned = at === Infinity ? null : { at, cancel: clock.schedule(at - clock.now(), () => this.wake()) };
  }

  private wake(): void {
    this.planned = null;
    if (this.nextAt() <= this.stamps.calendar.now()) void this.propose();
    else this.plan();
  }

  /** When this member should propose next, in monotonic ms. */
  private nextAt(): number {
    const { coordinationService, last, stamps } = this;
    const { nextTime } = this.timers;
    if (nextTime === Infinity || this.isProposing || coordinationService.lifetime.closed) return Infinity;
    const { leaderId, role, isOutdated } = coordinationService.node.metrics.value;
    if (leaderId === null || isOutdated) return Infinity;
    stamps.follow();
    if (!stamps.isKnown) return Infinity;
    const dueAt = stamps.calendar.now() + stamps.msUntil(Math.ceil(nextTime));
    const at = Math.max(dueAt, last.endedAt + (last.isFull ? 0 : GAP_MS), this.failedAt + RETRY_MS);
    const hasTakenOver = this.ownIndex === last.index && at - last.endedAt <= BURST_MS;
    return role === "leader" || hasTakenOver ? at : at + TAKE_OVER_MS;
  }

  private async propose(): Promise<void> {
    const { coordinationService, stamps } = this;
    const limits = coordinationService.limitsOf("propose", { timeoutMs: ENTRY_MS, signal: undefined });
    const limit = stamps.calendar.now() - this.last.endedAt > BURST_MS ? FIRST_LIMIT : this.limit;
    this.isProposing = true;
    try {
      if (!stamps.isKnown) await stamps.whenReady(limits);
      this.ownIndex = await (this.fireDue?.(limit, limits) ?? this.proposeCommand(limit, limits));
    } catch (error) {
      this.failedAt = stamps.calendar.now();
      // The timers stay due, so this member or another tries again. The node's events tell what is wrong.
      if (!(error instanceof RaftError)) coordinationService.reportRefusal(error);
    }
    this.isProposing = false;
    this.plan();
  }

  private async proposeCommand(wanted: number, limits: Limits): Promise<LogIndex | null> {
    const stamp = this.stamps.next();
    const limit =
      this.coordinationService.pipes?.admission.limitOfFiring(this.timers, wanted, stamp.clusterTime) ?? wanted;
    if (limit === 0) {
      this.failedAt = this.stamps.calendar.now();
      return null;
    }
    const command: FireCommand = { type: "fire", format: TIME_FORMAT, limit, ...stamp };
    return (await this.coordinationService.propose(command, limits)).index;
  }
}
