import type { LogId, LogIndex } from "../core/entry.js";
import type { RecoveredState, StoredCommit } from "./ports.js";

export function storedCommit(last: LogId, isFinal: boolean, note?: string, applied?: LogIndex): StoredCommit {
  return { last, isFinal, ...(note !== undefined && { note }), ...(applied !== undefined && { applied }) };
}

/** True if the stored log has this entry, or if the snapshot covers its index. */
export function holdsEntry({ snapshot, lastLog, terms }: RecoveredState, { index, term }: LogId): boolean {
  if (index <= (snapshot?.last.index ?? 0)) return true;
  return index <= lastLog.index && terms.filter(({ first }) => first <= index).at(-1)?.term === term;
}
