import type { LogId } from "../core/entry.js";
import type { RecoveredState } from "./ports.js";

/** True if the stored log has this entry, or if the snapshot covers its index. */
export function holdsEntry({ snapshot, lastLog, terms }: RecoveredState, { index, term }: LogId): boolean {
  if (index <= (snapshot?.last.index ?? 0)) return true;
  return index <= lastLog.index && terms.filter(({ first }) => first <= index).at(-1)?.term === term;
}
