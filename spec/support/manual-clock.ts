import type { Clock } from "../../lib/base/ports.js";
import { settled, VirtualClock } from "../../lib/testing/virtual-clock.js";

/**
 * A `VirtualClock` that a test can block, and that counts its timers. Callbacks of `yield` run by themselves, so a test
 * can await a node without moving the clock.
 */
export class ManualClock extends VirtualClock {
  /** How far `advance` and `block` have moved the time. The base class has the time of the latest timer. */
  private movedToMs = 1_000;
  private readonly timers = new Set<() => void>();
  private pendingYields = 0;

  override now(): number {
    return Math.max(super.now(), this.movedToMs);
  }

  override wallTime(): number {
    return 1_700_000_000_000 + this.now();
  }

  override schedule(delayMs: number, callback: () => void): () => void {
    const cancel = super.schedule(this.now() - super.now() + Math.max(0, delayMs), () => {
      this.timers.delete(cancel);
      callback();
    });
    this.timers.add(cancel);
    return () => {
      this.timers.delete(cancel);
      cancel();
    };
  }

  override yield(callback: () => void): void {
    this.pendingYields += 1;
    setImmediate(() => {
      this.pendingYields -= 1;
      callback();
    });
  }

  /** The number of timers that have neither fired nor been cancelled. */
  get pendingTimers(): number {
    return this.timers.size;
  }

  /** Runs all callbacks that don't wait for a timer. */
  async settle(): Promise<void> {
    do await settled();
    while (this.pendingYields > 0);
  }

  /** Lets `ms` pass, and settles before and after each timer. */
  override async advance(ms: number): Promise<void> {
    const endMs = this.now() + ms;
    await this.settle();
    while (this.nextAt <= endMs && this.runNext()) await this.settle();
    this.movedToMs = Math.max(this.now(), endMs);
  }

  /** Moves the time without firing timers, as if a callback blocked the thread. */
  block(ms: number): void {
    this.movedToMs = this.now() + ms;
  }
}

/** The clock of one process. After `kill`, it calls no more callbacks. */
export class ProcessClock implements Clock {
  /** How far the wall clock of this machine is ahead. */
  wallOffsetMs = 0;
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
    return this.clock.wallTime() + this.wallOffsetMs;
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
