import type { Observable } from "rxjs";
import { Ring } from "../../base/ring.js";
import type { LogIndex } from "../../core/entry.js";
import type { StoreEntry } from "../reducer/replicated-machine.js";
import type { Shown } from "../reducer/shown-state.js";

/** About 64 KiB. */
const MAX_GAPS = 1_024;
/** A recovery skips this many indexes for each second of the old history (`ops/recovery/history-start.ts`). */
const MIN_RECOVERY_JUMP = 1_000_000;

/** No action lies between these two entries. */
interface Gap {
  readonly after: LogIndex;
  readonly before: LogIndex;
}

/**
 * The latest stretches of the log that have no action, but only entries such as the renewals of locks. A reader of
 * actions misses nothing if they are compacted. They are no part of the replicated state.
 */
export class ActionGaps {
  private readonly gaps = new Ring<Gap>(MAX_GAPS);
  /** If `isKnown`, no later action is applied. */
  private last: LogIndex = 0;
  private isKnown = false;

  /** @param current of the machine. Of a state that it has loaded, it knows only the last change of any kind. */
  constructor(
    current: Observable<Shown<unknown>>,
    private readonly isAction: (entry: StoreEntry<unknown>) => boolean,
  ) {
    current.subscribe(({ index, isRestored, hasNewRows }) => {
      if (!this.isKnown || isRestored === true || hasNewRows === true) this.last = Math.max(this.last, index);
      this.isKnown = index > 0;
    });
  }

  noteBatch(entries: readonly StoreEntry<unknown>[]): void {
    for (const entry of entries) {
      const { index } = entry;
      if (index <= this.last || !this.isAction(entry)) continue;
      if (this.isKnown && index > this.last + 1) this.gaps.push({ after: this.last, before: index });
      this.last = index;
    }
  }

  /** The first entry, from `from` on, that may be an action. */
  skipFrom(from: LogIndex, appliedIndex: LogIndex): LogIndex {
    const gap = this.isKnown && from > this.last ? { after: this.last, before: appliedIndex + 1 } : this.gapAt(from);
    if (gap === null) return from;
    // Such a reader may have seen actions that a recovery has lost, and must not go on as if they were there.
    const mayBeOfOldHistory = from > gap.after + 1 && gap.before - from >= MIN_RECOVERY_JUMP;
    return mayBeOfOldHistory ? from : Math.max(from, gap.before);
  }

  private gapAt(index: LogIndex): Gap | null {
    for (let at = 0; at < this.gaps.length; at += 1) {
      const gap = this.gaps.at(at) as Gap;
      if (gap.after < index && index < gap.before) return gap;
    }
    return null;
  }
}
