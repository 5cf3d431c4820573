import type { Clock } from "../../base/ports.js";

/** The count is for a virtual clock, which stands still during a loop. */
const SLICE = { ms: 1, calls: 256 };

/** Keeps a loop of calls that wait for nothing from starving the event loop, on which the state is applied too. */
export class TimeSlice {
  private startedAt = 0;
  private calls = 0;
  /** Resolves once the event loop has had its turn. Null between two slices. */
  private ended: Promise<void> | null = null;

  constructor(private readonly clock: Pick<Clock, "now" | "yield">) {}

  /** Returns null if the caller may go on at once. */
  whenFree(): Promise<void> | null {
    const now = this.clock.now();
    if (this.ended === null) this.begin(now);
    this.calls += 1;
    return this.calls <= SLICE.calls && now - this.startedAt < SLICE.ms ? null : this.ended;
  }

  private begin(now: number): void {
    this.startedAt = now;
    this.calls = 0;
    this.ended = new Promise((resolve) =>
      this.clock.yield(() => {
        this.ended = null;
        resolve();
      }),
    );
  }
}
