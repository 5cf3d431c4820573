import { StorageFullError } from "../../base/errors.js";
import type { Clock } from "../../base/ports.js";
import { backoffMs } from "../../base/waits.js";
import { isRoomier, type Leeway } from "../disk/admission.js";

/** Unless there is more room, a timer is tried again after a pause that doubles. Its trial may fill the disk. */
const PAUSE_MS = { first: 30_000, max: 600_000 };
/** Each batch looks at all waiting timers. So it tries at least this share of their number. */
const BATCH_SHARE = 1 / 16;

interface Refusal {
  readonly leeway: Leeway;
  readonly at: number;
  readonly retries: number;
}

/**
 * The due timers that wait for room on the disks. Later timers pass them, because those may be the ones that delete rows.
 * They are a part of the table of timers, so its bound is theirs.
 */
export class WaitingTimers {
  /** By the rowid of the timer. */
  private readonly refusals = new Map<number, Refusal>();
  private latestError: StorageFullError | null = null;

  constructor(
    private readonly clock: Pick<Clock, "now">,
    private readonly leeway: () => Leeway,
  ) {}

  /**
   * The first due timers that don't wait: `limit` of them, or more if many wait. Those that will probably be refused
   * again come last.
   * @param due returns the rowids of the first so many due timers.
   * @throws {StorageFullError} if all wait.
   */
  next(due: (count: number) => number[], limit: number): number[] {
    const { refusals } = this;
    if (refusals.size === 0) return due(limit);
    const count = Math.max(limit, Math.floor(BATCH_SHARE * refusals.size));
    const rowids = new Set(due(count + refusals.size));
    for (const rowid of refusals.keys()) if (!rowids.has(rowid)) refusals.delete(rowid);
    const [now, leeway] = [this.clock.now(), this.leeway()];
    const ready: number[] = [];
    const retries: number[] = [];
    for (const rowid of rowids) {
      const refusal = refusals.get(rowid);
      if (refusal === undefined || isRoomier(leeway, refusal.leeway)) ready.push(rowid);
      else if (now >= refusal.at + backoffMs(PAUSE_MS.first, PAUSE_MS.max, refusal.retries)) retries.push(rowid);
    }
    const batch = ready.concat(retries).slice(0, count);
    if (batch.length === 0 && rowids.size > 0 && this.latestError !== null) throw this.latestError;
    return batch;
  }

  forget(rowid: number): void {
    this.refusals.delete(rowid);
  }

  /** Runs the trial of a timer. Returns null if the timer must wait. */
  attempt<T>(rowid: number, trial: () => T): T | null {
    const earlier = this.refusals.get(rowid);
    this.refusals.delete(rowid);
    try {
      return trial();
    } catch (error) {
      if (!(error instanceof StorageFullError)) throw error;
      const retries = earlier === undefined ? 0 : earlier.retries + 1;
      this.latestError = error;
      this.refusals.set(rowid, { leeway: this.leeway(), at: this.clock.now(), retries });
      return null;
    }
  }
}
