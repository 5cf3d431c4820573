import { performance } from "node:perf_hooks";
import timers from "node:timers";
import type { Clock } from "../base/ports.js";
import { VirtualClock } from "./virtual-clock.js";

// Capture the real timer functions at import time, before a test can install fake timers.
const { setImmediate, setInterval, clearInterval } = timers;
const realNow = performance.now.bind(performance);

/** The interval, in real time, at which the clock checks for due timers. */
const TICK_MS = 2;

/**
 * The clock advances by at most this much per call of `now()`. If more real time has passed since the last call, the
 * process is taken to have stalled, and the excess is ignored.
 */
const MAX_GAP_MS = 4;

/**
 * The clock of a test cluster. It follows real time, with two exceptions:
 * - It stands still while the process is stalled, so a busy machine or a breakpoint causes no election.
 * - `skip` moves it ahead to the next timer while all nodes are idle.
 */
export class TestClock implements Clock {
  /** Used only as a timer queue. `#timers.now()` lags behind `now()`, because it advances only when a timer fires. */
  readonly #timers = new VirtualClock();
  readonly #wallTimeAtStart = Date.now();
  readonly #ticker = setInterval(() => this.#runTimers(), TICK_MS);
  #readAt = realNow();
  #now = 0;
  #pendingYields = 0;

  now(): number {
    const readAt = realNow();
    this.#now += Math.min(readAt - this.#readAt, MAX_GAP_MS);
    this.#readAt = readAt;
    return this.#now;
  }

  wallTime(): number {
    return this.#wallTimeAtStart + Math.floor(this.#now);
  }

  schedule(delayMs: number, callback: () => void): () => void {
    return this.#timers.schedule(this.now() + Math.max(0, delayMs) - this.#timers.now(), callback);
  }

  yield(callback: () => void): void {
    this.#pendingYields += 1;
    setImmediate(() => {
      this.#pendingYields -= 1;
      callback();
    });
  }

  /** Resolves after one round of the event loop. */
  nextRound(): Promise<void> {
    return new Promise((resolve) => void setImmediate(resolve));
  }

  /**
   * Jumps to the next timer, but not beyond the time `limit`. Does nothing while a callback of `yield` is pending,
   * because some node then still has work to do.
   */
  skip(limit: number): void {
    if (this.#pendingYields > 0) return;
    this.#now = Math.max(this.#now, Math.min(this.#timers.nextAt, limit));
    this.#runTimers();
  }

  /** Stops the timers, so that the process can end. */
  close(): void {
    clearInterval(this.#ticker);
  }

  #runTimers(): void {
    const now = this.now();
    while (this.#timers.nextAt <= now) this.#timers.runNext();
  }
}
