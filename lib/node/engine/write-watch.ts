import { Queue } from "../../core/queue.js";

/**
 * A burst queues writes faster than a healthy disk and a busy thread can finish them. That is no stall, and must not
 * cost the leadership. So a write may take `stallMs` longer for each `bytes` that are unwritten when it begins.
 */
const GRACE = { bytes: 128 << 10, maxSteps: 9 } as const;

interface Write {
  readonly startedAt: number;
  readonly bytes: number;
  readonly limitMs: number;
}

/** Detects slow writes before they complete. */
export class WriteWatch {
  /** All writes that are not complete, oldest first. Writes complete in order. */
  private readonly writes = new Queue<Write>();
  private unwrittenBytes = 0;
  /** True from the time `check` finds that a write has taken `stallMs`, until that write completes. */
  isSlow = false;
  /** The same for `limitMs`. */
  isStalled = false;

  constructor(private readonly stallMs: number) {}

  begin(now: number, bytes = 0): void {
    this.unwrittenBytes += bytes;
    const steps = Math.min(Math.floor(this.unwrittenBytes / GRACE.bytes), GRACE.maxSteps);
    this.writes.push({ startedAt: now, bytes, limitMs: (1 + steps) * this.stallMs });
  }

  complete(): void {
    this.unwrittenBytes -= this.writes.shift()?.bytes ?? 0;
    this.isSlow = this.isStalled = false;
  }

  /** How long the oldest incomplete write may run before it is stalled. */
  get limitMs(): number {
    return this.writes.first?.limitMs ?? this.stallMs;
  }

  /** How long the oldest incomplete write has been running, in ms; 0 if there is none. */
  waitedMs(now: number): number {
    return now - (this.writes.first?.startedAt ?? now);
  }

  /**
   * Returns how long the oldest incomplete write has been running, in ms. Returns 0 if that is less than `stallMs`, or
   * if this write was already reported.
   */
  check(now: number): number {
    const waitedMs = this.waitedMs(now);
    this.isStalled = waitedMs >= this.limitMs;
    if (this.isSlow || waitedMs < this.stallMs) return 0;
    this.isSlow = true;
    return waitedMs;
  }
}
