import type { LogIndex } from "../../core/entry.js";

/** `SkippedEntries` grows to `2 * REMEMBERED` indexes, then drops the older half. */
const REMEMBERED = 4096;

/**
 * The log indexes of commands that were skipped because they were retries or were refused.
 * `ReplicatedStore.actions` leaves these commands out when it replays the log. The list is part of the replicated
 * state. To limit its size, the oldest indexes are deleted.
 */
export class SkippedEntries {
  private readonly indexes: LogIndex[];
  private readonly known: Set<LogIndex>;

  /**
   * @param knownFrom every skipped entry at or after this index is listed in `indexes`.
   * @param indexes in ascending order.
   */
  constructor(
    public knownFrom: LogIndex = 0,
    indexes: readonly LogIndex[] = [],
  ) {
    this.indexes = [...indexes];
    this.known = new Set(indexes);
  }

  has(index: LogIndex): boolean {
    return this.known.has(index);
  }

  add(index: LogIndex): void {
    this.indexes.push(index);
    this.known.add(index);
    if (this.indexes.length < 2 * REMEMBERED) return;
    for (const forgotten of this.indexes.splice(0, REMEMBERED)) {
      this.known.delete(forgotten);
      this.knownFrom = forgotten + 1;
    }
  }

  toArray(): readonly LogIndex[] {
    return [...this.indexes];
  }
}
