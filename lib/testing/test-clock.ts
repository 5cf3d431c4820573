import { performance } from "node:perf_hooks";
import { bindContext } from "../base/async-context.js";
import type { Calendar } from "../base/calendar.js";
import type { Clock } from "../base/ports.js";
import { realTimers } from "../base/real-clock.js";
import { VirtualClock } from "./virtual-clock.js";

const realNow = performance.now.bind(performance);

/** The interval, in real time, at which the clock checks for due timers. */
const TICK_MS = 2;

/**
 * The clock advances by at most this much per call of `now()`. If more real time has passed since the last call, the
 * process is taken to have stalled, and the excess is ignored.
 */
const MAX_GAP_MS = 4;

/**
 * The clock of a test cluster. It follows real time, with three exceptions:
 * - It stands still while the process is stalled, so a busy machine or a breakpoint causes no election.
 * - `skip` moves it ahead to the next timer while all nodes are idle.
 * - `jump` moves it ahead to its own next timer, and leaves `steady` behind. See `base/calendar.ts`.
 */
export class TestClock implements Calendar {
  readonly testCalendar = this;
  /** The clock of the members and clients. */
  readonly steady: Clock & { readonly testCalendar: Calendar } = {
    testCalendar: this,
    now: () => this.#steadyNow(),
    wallTime: () => this.wallTime(),
    schedule: (delayMs, callback) => enqueue(this.#steadyTimers, this.#steadyNow() + Math.max(0, delayMs), callback),
    yield: (callback) => this.yield(callback),
  };
  jumpedMs = 0;
  /** When a timer of this clock, and not of `steady`, has fired last. */
  firedAt = -Infinity;
  /** Both are used only as queues. Their `now()` lags behind, because it advances only when a timer fires. */
  readonly #timers = new VirtualClock();
  readonly #steadyTimers = new VirtualClock();
  /** The pending timers of this clock. */
  readonly #sleepers = new Set<object>();
  #sleepersBefore = 0;
  readonly #holds = new Set<object>();
  readonly #ticker = realTimers().setInterval(() => this.#tick(), TICK_MS);
  #readAt = realNow();
  #steadyMs = 0;
  #pendingYields = 0;
  /** Each rejects a pending `nextRound`. */
  readonly #rounds = new Set<(error: unknown) => void>();

  constructor(readonly startTime = Date.now()) {}

  now(): number {
    return this.#steadyNow() + this.jumpedMs;
  }

  wallTime(): number {
    return this.startTime + Math.floor(this.#steadyMs) + this.jumpedMs;
  }

  schedule(delayMs: number, callback: () => void): () => void {
    return this.scheduleAt(this.now() + Math.max(0, delayMs), callback);
  }

  scheduleAt(dueAt: number, callback: () => void): () => void {
    const cancel = enqueue(this.#timers, dueAt, () => {
      this.firedAt = this.now();
      this.#sleepersBefore = Math.max(this.#sleepersBefore, this.#sleepers.size);
      this.#sleepers.delete(cancel);
      callback();
    });
    this.#sleepers.add(cancel);
    return () => {
      this.#sleepers.delete(cancel);
      cancel();
    };
  }

  /** When the next timer of this clock, and not of `steady`, is due. */
  get nextAt(): number {
    return this.#timers.nextAt;
  }

  /** True if a timer has fired since the last jump, and no new one has taken its place. */
  get isCallerAwake(): boolean {
    return this.#sleepers.size < this.#sleepersBefore;
  }

  yield(callback: () => void): void {
    this.#pendingYields += 1;
    realTimers().setImmediate(() => {
      this.#pendingYields -= 1;
      callback();
    });
  }

  hold(): () => void {
    const hold = {};
    this.#holds.add(hold);
    return () => this.#holds.delete(hold);
  }

  /** True while a callback of `yield` is pending, because some node then still has work to do. */
  get isBusy(): boolean {
    return this.#pendingYields > 0;
  }

  /** Resolves after one round of the event loop. Rejects if a timer throws meanwhile, as `skip` would. */
  nextRound(): Promise<void> {
    return new Promise<void>((resolve, reject) => {
      this.#rounds.add(reject);
      realTimers().setImmediate(() => {
        this.#rounds.delete(reject);
        resolve();
      });
    });
  }

  /** Moves both clocks to the next timer of either, but not beyond the time `limit`. */
  skip(limit: number): void {
    this.#steadyMs = Math.max(this.#steadyMs, Math.min(this.#nextSteadyMs, limit - this.jumpedMs));
    this.#runTimers();
  }

  /** Moves this clock alone to just before its next timer, but not beyond the time `limit`. */
  jump(limit: number): void {
    if (this.#holds.size > 0) return;
    this.#sleepersBefore = 0;
    this.jumpedMs += Math.max(0, Math.floor(Math.min(this.#timers.nextAt, limit) - this.now()));
  }

  /** Stops the timers, so that the process can end. */
  close(): void {
    realTimers().clearInterval(this.#ticker);
  }

  get #nextSteadyMs(): number {
    return Math.min(this.#steadyTimers.nextAt, this.#timers.nextAt - this.jumpedMs);
  }

  #steadyNow(): number {
    const readAt = realNow();
    this.#steadyMs += Math.min(readAt - this.#readAt, MAX_GAP_MS);
    this.#readAt = readAt;
    return this.#steadyMs;
  }

  #tick(): void {
    try {
      this.#runTimers();
    } catch (error) {
      if (this.#rounds.size === 0) throw error;
      for (const reject of this.#rounds) reject(error);
    }
  }

  #runTimers(): void {
    const now = this.#steadyNow();
    for (let at = this.#nextSteadyMs; at <= now; at = this.#nextSteadyMs)
      (at === this.#steadyTimers.nextAt ? this.#steadyTimers : this.#timers).runNext();
  }
}

/** Like a real timer, the callback keeps its async context. */
function enqueue(queue: VirtualClock, dueAt: number, callback: () => void): () => void {
  return queue.schedule(dueAt - queue.now(), bindContext(callback));
}
