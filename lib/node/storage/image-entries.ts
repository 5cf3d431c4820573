import { Entries } from "../../core/entries.js";
import { EntryList } from "../../core/entry-list.js";
import { entriesBytes, type Entry, type LogIndex } from "../../core/entry.js";

/** The entries of a memory disk. Tests of users can reach them, so they also take and give single entries. */
export class ImageEntries extends EntryList {
  append(entries: readonly Entry[]): void {
    this.add(Entries.of(entries));
  }

  /** See `range`. */
  slice(from: LogIndex, to: LogIndex, maxBytes: number): readonly Entry[] {
    return this.range(from, to, maxBytes).toArray();
  }

  /** @deprecated Use `entriesBytes` of `rxraft/core`. */
  bytesOf(entries: readonly Entry[]): number {
    return entriesBytes(entries);
  }

  /** @deprecated Use `firstRunBytes`. */
  get firstSegmentBytes(): number {
    return this.firstRunBytes;
  }

  /** @deprecated Use `dropRuns`. */
  dropSegments(through: LogIndex, keptBytes: number): void {
    this.dropRuns(through, keptBytes);
  }
}
