import { performance } from "node:perf_hooks";
import timers from "node:timers";
import type { Clock } from "../ports.js";
import { VirtualClock } from "./virtual-clock.js";

// The real functions are kept here, before a test can install fake timers.
const { setImmediate, setInterval, clearInterval } = timers;
const realNow = performance.now.bind(performance);

/** The clock looks for due timers this often. */
const TICK_MS = 2;

/** At most this much real time counts between two readings of the clock. */
const MAX_GAP_MS = 4;

/**
 * The clock of a test cluster. It follows real time, with two exceptions. It stands still while the process is stalled,
 * so a busy machine or a breakpoint causes no election. And it can skip the time in which the nodes only wait.
 */
export class TestClock implements Clock {
  /** Keeps the timers in order. Its own time is the time of the last timer that ran. */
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

  /** Jumps to the next timer, but not beyond the time `limit`. Does nothing while a node has work. */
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
