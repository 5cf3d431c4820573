import type { Progress } from "../coordination/pipes/commands.js";
import { isBefore } from "../coordination/pipes/rows.js";

/** One call of a consumer. */
export interface BatchAttempt {
  readonly after: Progress;
  readonly size: number;
  readonly attempt: number;
}

/**
 * Sizes the batches of one process. A batch fails as a whole, so a large one may never get past a flaky receiver, and it
 * hides which of its values is bad.
 */
export class BatchSizer {
  /** The latest call, unless it has succeeded. */
  unfinished: BatchAttempt | null = null;
  private limit: number;
  private wasHalved = false;
  private singles: Pick<Progress, "startIndex" | "count"> | null = null;

  constructor(private readonly maxBatch: number) {
    this.limit = maxBatch;
  }

  /** Plans the next call, with at most `available` values. */
  begin(after: Progress, available: number): BatchAttempt {
    const { unfinished, singles } = this;
    const retried = unfinished !== null && !isBefore(unfinished.after, after) ? unfinished : null;
    if (retried !== null && retried.attempt > 1) {
      this.limit = Math.ceil(retried.size / 2);
      this.wasHalved = true;
    }
    const isSingle = singles?.startIndex === after.startIndex && after.count < singles.count;
    const size = isSingle ? 1 : Math.min(available, this.limit, retried?.size ?? Infinity);
    return (this.unfinished = { after, size, attempt: (retried?.attempt ?? 0) + 1 });
  }

  /** The success of a first half doesn't raise the limit, because the bad value may be in the second. */
  succeed(): void {
    if (!this.wasHalved) this.limit = Math.min(2 * this.limit, this.maxBatch);
    this.wasHalved = false;
    this.unfinished = null;
  }

  /** The values of the batch after `cursor` come one at a time. @param backlog bounds the size that it can have had. */
  split({ startIndex, count }: Progress, backlog: number): void {
    this.singles = { startIndex, count: count + Math.min(backlog, this.maxBatch) };
  }
}
