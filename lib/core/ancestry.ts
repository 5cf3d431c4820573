/** Which history has written an entry. Backups and configurations carry that across restores, for the keys of pipes. */
import type { ClusterIdentity } from "./configuration.js";
import type { Incarnation, LogIndex } from "./entry.js";

/** Earlier histories, the oldest first, each with the last entry that its successor has taken over. */
export type Ancestry = readonly (readonly [history: Incarnation, lastIndex: LogIndex])[];

/** So many fit into the 1,024 bytes that earlier releases read of a backup's header. */
const MAX_ANCESTORS = 16;

/** The ancestry of a history that takes over the entries through `lastIndex`. */
export function ancestryAfter({ history, ancestry = [] }: ClusterIdentity, lastIndex: LogIndex): Ancestry {
  const all: Ancestry = [...ancestry, [history, lastIndex]];
  // A member that was still catching up lacks some entries of the earlier histories.
  return all.slice(-MAX_ANCESTORS).map(([each, index]) => [each, Math.min(index, lastIndex)]);
}

export function historyAt({ history, ancestry }: ClusterIdentity, index: LogIndex): Incarnation {
  return ancestry?.find(([, lastIndex]) => index <= lastIndex)?.[0] ?? history;
}

export function isAncestry(value: unknown): value is Ancestry {
  const isPair = (each: unknown): boolean =>
    Array.isArray(each) && each.length === 2 && each.every(Number.isSafeInteger);
  return Array.isArray(value) && value.every(isPair);
}
