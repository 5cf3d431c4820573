import type { Clock } from "../../lib/base/ports.js";

interface Timer {
  readonly at: number;
  readonly order: number;
  readonly callback: () => void;
}

/** Resolves after all pending callbacks of promises have run. */
const microtasksDone = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));

/**
 * A clock that moves only when a test moves it. Timers fire in order, and all promises are settled between two timers.
 */
export class ManualClock implements Clock {
  private nowMs = 1_000;
  private order = 0;
  private timers: Timer[] = [];
  private pendingYields = 0;

  now(): number {
    return this.nowMs;
  }

  wallTime(): number {
    return 1_700_000_000_000 + this.nowMs;
  }

  schedule(delayMs: number, callback: () => void): () => void {
    const timer: Timer = { at: this.nowMs + Math.max(0, delayMs), order: this.order++, callback };
    this.timers.push(timer);
    return () => {
      this.timers = this.timers.filter((other) => other !== timer);
    };
  }

  yield(callback: () => void): void {
    this.pendingYields += 1;
    setImmediate(() => {
      this.pendingYields -= 1;
      callback();
    });
  }

  /** The number of timers that were not cancelled. */
  get pendingTimers(): number {
    return this.timers.length;
  }

  /** Runs all callbacks that don't wait for a timer. */
  async settle(): Promise<void> {
    do await microtasksDone();
    while (this.pendingYields > 0);
  }

  /** Lets `ms` pass. */
  async advance(ms: number): Promise<void> {
    const until = this.nowMs + ms;
    await this.settle();
    for (let next = this.nextDue(until); next !== null; next = this.nextDue(until)) {
      this.nowMs = Math.max(this.nowMs, next.at);
      this.timers = this.timers.filter((other) => other !== next);
      next.callback();
      await this.settle();
    }
    this.nowMs = Math.max(this.nowMs, until);
  }

  /** Moves the time without firing timers, as if a callback blocked the thread. */
  block(ms: number): void {
    this.nowMs += ms;
  }

  private nextDue(until: number): Timer | null {
    let next: Timer | null = null;
    for (const timer of this.timers) {
      if (
        timer.at <= until &&
        (next === null || timer.at < next.at || (timer.at === next.at && timer.order < next.order))
      )
        next = timer;
    }
    return next;
  }
}

/** The clock of one process. After `kill`, it calls no more callbacks. */
export class ProcessClock implements Clock {
  private isDead = false;
  private suspendedMs = 0;
  /** Callbacks that were due while the process was paused; null while it runs. */
  private missed: (() => void)[] | null = null;

  constructor(private readonly clock: ManualClock) {}

  kill(): void {
    this.isDead = true;
  }

  /** Pauses the process: no timer fires. Returns a function that resumes it and fires all missed timers at once. */
  pause(): () => void {
    const missed: (() => void)[] = [];
    this.missed = missed;
    return () => {
      this.missed = null;
      for (const callback of missed) callback();
    };
  }

  /** Like `pause`, but the monotonic clock does not count the time until the process is resumed. */
  suspend(): () => void {
    const since = this.clock.now();
    const resume = this.pause();
    return () => {
      this.suspendedMs += this.clock.now() - since;
      resume();
    };
  }

  now(): number {
    return this.clock.now() - this.suspendedMs;
  }

  wallTime(): number {
    return this.clock.wallTime();
  }

  schedule(delayMs: number, callback: () => void): () => void {
    return this.clock.schedule(delayMs, () => this.ifAlive(callback));
  }

  yield(callback: () => void): void {
    this.clock.yield(() => this.ifAlive(callback));
  }

  private ifAlive(callback: () => void): void {
    if (this.isDead) return;
    if (this.missed !== null) this.missed.push(callback);
    else callback();
  }
}
