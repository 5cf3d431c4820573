/**
 * The rule that refuses writes under overload (load shedding).
 *
 * An overload begins when a write has timed out in this member's queue. From then on, the member admits a write only
 * while the queue is short. Nothing is held back, so the admitted writes keep their order.
 *
 * Only a caller's new write comes here. Renewals, timers, the progress of pipes and a session's repeats never do.
 */
import { withoutContext } from "../base/async-context.js";
import { Interruption } from "../base/call.js";
import { OverloadedError, ProposalIndeterminateError, TimeoutError } from "../base/errors.js";
import type { Clock } from "../base/ports.js";
import { pause } from "../base/waits.js";
import type { CallOutcomes, WriteAdmission } from "../events/internals.js";
import type { ProblemReporter } from "../events/problems/reporter.js";
import type { EventStream } from "../events/stream.js";
import type { Backend } from "./engine/backend.js";
import { PaceMeter } from "./pace-meter.js";
import { PeerOverload } from "./peer-overload.js";

/** A write that has waited this long stands in a queue. The pace is then measured at this interval. */
const SAMPLE_MS = 100;
/** So many waiting writes are measured even if no further one arrives. With fewer, an answer reads no clock. */
const BURST_WRITES = 100;
/** The queue during an overload. A client's write may wait for it twice, and the client repeats a write after 2 s. */
const SHORT_QUEUE_MS = 500;
/** An overload ends after this time without a refusal that prolongs it. */
const CALM_MS = 10_000;
/** It also ends if there was no queue for this share of the recent time. Otherwise regular bursts would never end it. */
const IDLE = { share: 0.4, withinMs: 4_000 };
/** A member that has never answered a write within this time may only be catching up. */
const KEPT_UP_MS = 3_000;
/** Callers that compute their limits from a deadline never have exactly the same. */
const SIMILAR_LIMIT = 1.25;
/**
 * A holder loses its lock if a renewal takes about half the TTL. Refusals begin at this share of the TTL, because the
 * queue grows until all members refuse writes.
 */
const LOCK_QUEUE_SHARE = 0.25;
/**
 * Refusals leave after a pause, which grows with their number. Callers that retry at once would otherwise keep the event
 * loop from the queue.
 */
const PAUSE_MS = { min: 2, each: 0.05, max: 50 };

/** The time that an entry of the log takes, and the time between two answers to this member's writes. 0 is unknown. */
interface Pace {
  readonly entryMs: number;
  readonly writeMs: number;
}

interface Overload {
  /** The time limit that the queue has exceeded. Writes with a longer one are not affected. */
  readonly limitMs: number;
  /** The pace at its beginning. If commits are slow, a shorter queue lowers the pace, which would shorten the queue again. */
  readonly pace: Pace;
  /** The log's end at its beginning, and the fewest entries that have waited since. It lasts while that queue drains. */
  readonly log: { readonly end: number; fewest: number };
  /** Like `limitMs`, for the writes of clients. It stays 0 while another member may be faster. */
  clientLimitMs: number;
  endsAt: number;
  idleShare: number;
}

export class Admission implements WriteAdmission {
  /** The admitted writes that have no outcome yet. */
  private waiting = 0;
  private answered = 0;
  /** The writes that began before this time have been answered. */
  private answeredThrough = 0;
  private sampledAt = -Infinity;
  /** False while writes are answered quickly. Nothing is then measured, because the pace would be that of the callers. */
  private isMeasuring = false;
  private readonly meters = { entries: new PaceMeter(), writes: new PaceMeter() };
  private sampledLogEnd = 0;
  private overload: Overload | null = null;
  private readonly peers: PeerOverload;
  private hasKeptUp = false;
  /** A longer queue endangers a client's lock. Infinity if there is no such lock, or no backlog. */
  private lockQueueMs = Infinity;
  private isInAdmittedBatch = false;
  private arrivals = 0;
  private pauseMs = PAUSE_MS.min;
  /** The writes that are refused in one pause share their error, because creating one takes long. */
  private refusal: Promise<never> | null = null;
  private refused = 0;
  private readonly closed = new Interruption();

  constructor(
    private readonly clock: Clock,
    private readonly stream: Pick<EventStream, "fold" | "closing" | "outbox">,
    private readonly problems: Pick<ProblemReporter, "raise">,
    private readonly outcomes: CallOutcomes,
    backend: Pick<Backend, "announceOverload" | "onPeerOverload">,
  ) {
    stream.closing.subscribe(() => this.closed.abort(null));
    this.peers = new PeerOverload(clock, backend);
  }

  admit(now: number, limitMs: number, canFailOver = false): Promise<never> | null {
    const refusal = this.isInAdmittedBatch ? null : this.judge(now, limitMs, canFailOver);
    if (refusal === null) this.waiting += 1;
    return refusal;
  }

  /** Refuses all writes of `propose`, or none. A refusal must not hide that some have taken effect. */
  admitBatch<T>(limitMs: number, propose: (refusal: Promise<never> | null) => Promise<T>): Promise<T> {
    const refusal = this.judge(this.clock.now(), limitMs, false);
    this.isInAdmittedBatch = true;
    try {
      return propose(refusal);
    } finally {
      this.isInAdmittedBatch = false;
    }
  }

  noteAnswered(startedAt: number, count = 1): void {
    this.waiting -= count;
    this.answered += count;
    if (count > 0) this.outcomes.noteSuccess("write", count);
    this.hasKeptUp ||= this.clock.now() - startedAt < KEPT_UP_MS;
    if (startedAt > this.answeredThrough) this.answeredThrough = startedAt;
    if (this.isMeasuring || this.waiting >= BURST_WRITES) this.sample(this.clock.now());
  }

  noteFailed(error: unknown, limitMs: number, canFailOver = false): void {
    const now = this.clock.now();
    if (this.isMeasuring && this.isQueueAtFault(error, now, limitMs)) this.beginOverload(now, limitMs, canFailOver);
    this.waiting -= 1;
    this.outcomes.noteFailure("write", error, limitMs);
  }

  noteClientTimeout(limitMs: number, isEverywhere: boolean): void {
    const now = this.clock.now();
    if (isEverywhere && this.hasKeptUp) this.peers.note(limitMs);
    if (this.peers.limitMsAt(now) > 0 && this.forecastMs(this.pace) > limitMs) this.beginOverload(now, limitMs, true);
    this.peers.announce(limitMs);
  }

  noteClientLock(ttlMs: number): void {
    this.lockQueueMs = LOCK_QUEUE_SHARE * ttlMs;
    if (ttlMs < Infinity) this.sample(this.clock.now());
    // A member that gets all the writes needs a second opinion before it refuses clients.
    const limitMs = Math.min(this.lockQueueMs, this.peers.limitMsAt(this.clock.now()));
    if (limitMs > 0 && this.forecastMs(this.pace) > this.lockQueueMs) this.peers.announce(limitMs);
  }

  sample(now: number): void {
    if (now < this.sampledAt + SAMPLE_MS) return;
    const { entries, writes } = this.meters;
    const { applied, lastLog } = this.stream.fold.current;
    const hasOwnQueue = this.waiting > 0 && now - this.answeredThrough >= SAMPLE_MS;
    if (this.overload !== null) this.review(this.overload, now, hasOwnQueue);
    const hasLogQueue = applied.index < this.sampledLogEnd;
    if (this.overload === null && !hasLogQueue) entries.reset();
    this.sampledAt = now;
    this.sampledLogEnd = lastLog.index;
    this.isMeasuring = hasOwnQueue || hasLogQueue || this.overload !== null;
    if (!this.isMeasuring) return [entries, writes].forEach((meter) => meter.reset());
    entries.note(now, applied.index);
    writes.note(now, this.answered);
  }

  private judge(now: number, limitMs: number, canFailOver: boolean): Promise<never> | null {
    if (this.waiting === 0) this.answeredThrough = now;
    this.sample(now);
    if (!this.isMeasuring) return null;
    if (this.endangersLock(now, limitMs)) this.beginOverload(now, limitMs, canFailOver);
    const { overload } = this;
    if (overload === null) return null;
    overload.clientLimitMs = Math.max(overload.clientLimitMs, this.peers.limitMsAt(now));
    if (canFailOver && limitMs > SIMILAR_LIMIT * overload.clientLimitMs) return null; // the client moves on by itself
    this.arrivals += 1;
    return this.refusalIn(overload, now, limitMs);
  }

  private review(overload: Overload, now: number, hasOwnQueue: boolean): void {
    const { applied, lastLog } = this.stream.fold.current;
    const [{ log }, inLog] = [overload, lastLog.index - applied.index];
    if (applied.index < log.end || inLog < log.fewest) overload.endsAt = Math.max(overload.endsAt, now + CALM_MS);
    log.fewest = Math.min(log.fewest, inLog);
    const isIdle = !hasOwnQueue && this.forecastMs(overload.pace) < shortQueueMs(overload.limitMs) / 5;
    const weight = Math.min(1, (now - this.sampledAt) / IDLE.withinMs);
    overload.idleShare += weight * (Number(isIdle) - overload.idleShare);
    if (now >= overload.endsAt || overload.idleShare > IDLE.share) this.overload = null;
  }

  private get pace(): Pace {
    return { entryMs: this.meters.entries.msPerItem, writeMs: this.meters.writes.msPerItem };
  }

  /** How long a new write would wait: for the log, which all members fill, and for this member's writes that are not in it. */
  private forecastMs({ entryMs, writeMs }: Pace): number {
    const { applied, lastLog } = this.stream.fold.current;
    const inLog = Math.max(0, lastLog.index - applied.index);
    return inLog * entryMs + Math.max(0, this.waiting - inLog) * writeMs;
  }

  /** The only reason to begin before a timeout. A renewal by `PUT /locks` waits in the queue, and would come too late. */
  private endangersLock(now: number, limitMs: number): boolean {
    if (limitMs > this.lockQueueMs || now - this.answeredThrough < limitMs / 2) return false;
    return this.overload === null && this.forecastMs(this.pace) > this.lockQueueMs;
  }

  /** A caller that leaves by its signal may have no patience at all. That counts only once the time limit has passed. */
  private isQueueAtFault(error: unknown, now: number, limitMs: number): boolean {
    const waitedMs = now - this.answeredThrough; // short if later writes are answered, as under `maxPendingProposals`
    if (error === null || Math.min(waitedMs, this.forecastMs(this.pace)) <= limitMs / 2) return false;
    const reason = error instanceof ProposalIndeterminateError ? error.reason : null;
    return error instanceof TimeoutError || reason === "timeout" || waitedMs >= limitMs;
  }

  private beginOverload(now: number, limitMs: number, canFailOver: boolean): void {
    const endsAt = now + limitMs + CALM_MS; // the writes that wait outside the log end within their limit
    const { overload: known, pace } = this;
    if (known !== null && (limitMs < known.limitMs || endsAt < known.endsAt + SAMPLE_MS)) return;
    const log = { end: this.stream.fold.current.lastLog.index, fewest: Infinity };
    this.overload = { limitMs, pace, log, clientLimitMs: known?.clientLimitMs ?? 0, endsAt, idleShare: 0 };
    if (this.hasKeptUp) this.peers.announce(limitMs);
    if (!canFailOver) this.problems.raise("overloaded");
  }

  /** A member that is far behind also goes by its forecast. Otherwise an overload has twice as many unknown outcomes. */
  private refusalIn(overload: Overload, now: number, limitMs: number): Promise<never> | null {
    if (limitMs > SIMILAR_LIMIT * overload.limitMs) return null;
    const entryMs = faster(this.pace.entryMs, overload.pace.entryMs);
    const waitMs = this.forecastMs({ entryMs, writeMs: faster(this.pace.writeMs, overload.pace.writeMs) });
    // The entries of a long slice count as waiting until its end. Without this allowance, the queue would run dry.
    const doneMs = this.meters.entries.underWayMs(now);
    if (waitMs - doneMs <= shortQueueMs(Math.min(limitMs, overload.limitMs))) return null;
    this.refused += 1;
    return (this.refusal ??= withoutContext(() => this.refuse(overload, waitMs)));
  }

  private async refuse(overload: Overload, waitMs: number): Promise<never> {
    await pause(this.pauseMs, this.clock, this.closed);
    const { refused, arrivals } = this;
    [this.refusal, this.refused] = [null, 0];
    this.pauseMs = Math.min(PAUSE_MS.max, PAUSE_MS.min + PAUSE_MS.each * refused);
    this.stream.outbox.gather({ type: "WritesShed", count: refused });
    this.problems.raise("overloaded");
    this.clock.yield(() => this.prolong(overload, waitMs, refused, this.arrivals - arrivals));
    const retryAfterMs = Math.ceil(Math.min(waitMs, overload.limitMs));
    const message = `${this.stream.fold.current.nodeId} gets more writes than it can answer in time, and has refused this one; retry in ${retryAfterMs} ms`;
    const error = Object.assign(new OverloadedError("the queue of writes", Infinity), { message, retryAfterMs });
    this.outcomes.noteFailure("write", error, overload.limitMs);
    throw error;
  }

  /**
   * Refusals don't always show that the overload goes on. A queue that stays long is that of writes which nobody
   * refuses. And callers that all retry at once are a fixed number, for which the queue may have room.
   */
  private prolong(overload: Overload, waitMs: number, refused: number, retried: number): void {
    const { limitMs, pace } = overload;
    const mayFit = retried >= refused && refused * (pace.entryMs || pace.writeMs) < limitMs;
    if (mayFit || waitMs > 4 * shortQueueMs(limitMs)) return;
    overload.endsAt = Math.max(overload.endsAt, this.clock.now() + CALM_MS);
    this.peers.announce(limitMs);
  }
}

function shortQueueMs(limitMs: number): number {
  return Math.min(SHORT_QUEUE_MS, limitMs / 2);
}

/** The shorter of two times, of which one may be unknown. */
function faster(aMs: number, bMs: number): number {
  return Math.min(aMs || bMs, bMs || aMs);
}
