import { Queue } from "../core/queue.js";

/** Detects slow writes before they complete. */
export class WriteWatch {
  /** The start times of all writes that are not complete, oldest first. Writes complete in order. */
  private readonly starts = new Queue<number>();
  /** True from the time `check` finds a stalled write until that write completes. */
  isStalled = false;

  constructor(private readonly stallMs: number) {}

  begin(now: number): void {
    this.starts.push(now);
  }

  complete(): void {
    this.starts.shift();
    this.isStalled = false;
  }

  /** How long the oldest incomplete write has been running, in ms; 0 if there is none. */
  waitedMs(now: number): number {
    return now - (this.starts.first ?? now);
  }

  /**
   * Returns how long the oldest incomplete write has been running, in ms. Returns 0 if that is less than `stallMs`, or
   * if this stall was already reported.
   */
  check(now: number): number {
    const started = this.starts.first;
    if (started === undefined || this.isStalled || now - started < this.stallMs) return 0;
    this.isStalled = true;
    return now - started;
  }
}
