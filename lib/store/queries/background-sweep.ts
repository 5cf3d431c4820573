import type { Clock } from "../../base/ports.js";

/** A pass begins this long after its request, or after the previous pass. */
const DELAY_MS = 50;
const SLICE_MS = 2;
/** The share of the thread that the visits may take. */
const SHARE = 1 / 20;
/** A visit that seems to need a longer rest was likely hit by a pause of the process. */
const MAX_REST_MS = 10_000;

/** Visits all items after each request, in short slices. A request never restarts a pass, so no item starves. */
export class BackgroundSweep<T> {
  /** What is left of the current pass, with the next item last. */
  private left: T[] = [];
  private isRequested = false;
  private restsUntil = -Infinity;
  private cancelTimer: (() => void) | null = null;

  /** @param visit must not throw. */
  constructor(
    private readonly clock: Pick<Clock, "now" | "schedule">,
    private readonly items: () => readonly T[],
    private readonly visit: (item: T) => void,
  ) {}

  request(): void {
    this.isRequested = true;
    if (this.cancelTimer === null) this.schedule(DELAY_MS);
  }

  /** Drops the current pass, and the requested one. */
  cancel(): void {
    this.cancelTimer?.();
    this.cancelTimer = null;
    this.left = [];
    this.isRequested = false;
  }

  private schedule(leastMs: number): void {
    const { clock } = this;
    this.cancelTimer ??= clock.schedule(Math.max(leastMs, this.restsUntil - clock.now()), () => this.runSlice());
  }

  private runSlice(): void {
    const { clock } = this;
    const startedAt = clock.now();
    this.cancelTimer = null;
    if (this.left.length === 0) {
      this.left = [...this.items()].reverse();
      this.isRequested = false;
    }
    while (this.left.length > 0 && clock.now() - startedAt < SLICE_MS) this.visit(this.left.pop() as T);
    const now = clock.now();
    this.restsUntil = now + Math.min(MAX_REST_MS, (now - startedAt) * (1 / SHARE - 1));
    if (this.left.length > 0) this.schedule(0);
    else if (this.isRequested) this.schedule(DELAY_MS);
  }
}
