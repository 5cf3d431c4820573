import type { LogId, LogIndex } from "./entry.js";

/**
 * A restore or a recovery goes on at the number of microseconds since 2020 (`ops/recovery/history-start.ts`), which
 * passed this index in 2023. A log would need 30 years at 100,000 entries a second.
 */
const FIRST_RESTORED_INDEX = 1e14;
const FIRST_RESTORED_TERM = 1e11;

/** True if the entry belongs to a history that began with a restore or a recovery. */
export function isRestoredIndex(index: LogIndex): boolean {
  return index >= FIRST_RESTORED_INDEX;
}

/**
 * True if a restore or a recovery lies between two entries. It raises the term by one for each ms that the earlier
 * history has lasted, and the index by a thousand, unless it keeps the whole log. The answer is wrongly true if a restored
 * cluster has had as many elections and entries between the two. Logged entries depend on these numbers.
 */
export function isOfLaterHistory(entry: LogId, earlier: LogId): boolean {
  const terms = entry.term - earlier.term;
  return entry.term >= FIRST_RESTORED_TERM && terms >= (entry.index - earlier.index >= 100_000 ? 100 : 10_000);
}
