import type { Configuration } from "./configuration.js";
import type { LogIndex, NodeId } from "./entry.js";

/**
 * A restore or a recovery goes on at the number of microseconds since 2020 (`ops/recovery/history-start.ts`), which
 * passed this index in 2023. A log would need 30 years at 100,000 entries a second.
 */
const FIRST_RESTORED_INDEX = 1e14;

/** True if the entry belongs to a history that began with a restore or a recovery. */
export function isRestoredIndex(index: LogIndex): boolean {
  return index >= FIRST_RESTORED_INDEX;
}

/** True if `id` is the only voter of such a history, and every other member has still to join and become a voter. */
export function isRestoredAlone(id: NodeId, configuration: Configuration, lastIndex: LogIndex): boolean {
  const { voters, votersOutgoing, learners, nodes } = configuration;
  if (!isRestoredIndex(lastIndex) || voters.length !== 1 || voters[0] !== id || votersOutgoing.length > 0) return false;
  return learners.every((learner) => nodes[learner]?.autoPromote === true);
}
