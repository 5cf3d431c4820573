import type { LogIndex } from "../core/entry.js";

/** A subscriber of `committed()`, or all those of another thread. */
export interface LogReader {
  /** The first entry that the reader has yet to get. */
  readonly next: LogIndex;
}

/** The last entry that every reader has got; Infinity without readers. */
export function readThrough(readers: Iterable<LogReader>): LogIndex {
  let next = Infinity;
  for (const reader of readers) next = Math.min(next, reader.next);
  return next - 1;
}
