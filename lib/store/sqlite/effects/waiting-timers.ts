import { StorageFullError } from "../../../base/errors.js";
import type { Clock } from "../../../base/ports.js";
import { isRoomier, type Leeway } from "../disk/admission.js";

/** Unless there is more room, a timer is tried again after a pause that doubles. Its trial may fill the disk. */
const PAUSE_MS = { first: 30_000, max: 600_000 };

interface Refusal {
  readonly error: StorageFullError;
  readonly leeway: Leeway;
  readonly at: number;
  readonly pauseMs: number;
}

/**
 * The due timers that wait for room on the disks. Later timers pass them, because those may be the ones that delete rows.
 * They are a part of the table of timers, so its bound is theirs.
 */
export class WaitingTimers {
  private readonly refusals = new Map<string, Refusal>();

  constructor(
    private readonly clock: Pick<Clock, "now">,
    private readonly leeway: () => Leeway,
  ) {}

  /**
   * The first `limit` due timers that don't wait.
   * @param due returns the names of the first so many due timers.
   * @throws {StorageFullError} if all wait.
   */
  next(due: (count: number) => string[], limit: number): string[] {
    const { refusals } = this;
    if (refusals.size === 0) return due(limit);
    const names = new Set(due(limit + refusals.size));
    for (const name of refusals.keys()) if (!names.has(name)) refusals.delete(name);
    const ready = [...names].filter((name) => this.isReady(refusals.get(name)));
    const [first] = refusals.values();
    if (ready.length === 0 && first !== undefined) throw first.error;
    return ready.slice(0, limit);
  }

  /** Runs the trial of a timer. Returns null if the timer must wait. */
  attempt<T>(name: string, trial: () => T): T | null {
    const earlier = this.refusals.get(name);
    this.refusals.delete(name);
    try {
      return trial();
    } catch (error) {
      if (!(error instanceof StorageFullError)) throw error;
      const pauseMs = earlier === undefined ? PAUSE_MS.first : Math.min(2 * earlier.pauseMs, PAUSE_MS.max);
      this.refusals.set(name, { error, leeway: this.leeway(), at: this.clock.now(), pauseMs });
      return null;
    }
  }

  private isReady(refusal: Refusal | undefined): boolean {
    return (
      refusal === undefined ||
      this.clock.now() >= refusal.at + refusal.pauseMs ||
      isRoomier(this.leeway(), refusal.leeway)
    );
  }
}
