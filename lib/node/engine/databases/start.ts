import { START_AFRESH } from "../../../base/development-advice.js";
import type { Mark, Owner } from "../../../base/database.js";
import { StorageError } from "../../../base/errors.js";
import type { RecoveredState } from "../../../base/ports.js";
import type { LogIndex, Term } from "../../../core/entry.js";
import { dueJump } from "../../../core/index-jump.js";

/** What the storage holds in place of the beginning of the log. */
export type Base = "nothing" | "checkpoint" | "copy";

export interface Start {
  /** The database includes the log through this entry, which is therefore committed. */
  readonly reached: LogIndex;
  /** What takes the database as far as the stored snapshot: the copy that replaces it, or the log from its start. */
  readonly needs: "nothing" | "copy" | "log";
}

export const REJOIN =
  "If the other voters have a leader (rxraft status), move this node's data directory and its database aside, and start the node without `peers`: the leader then sends it all data. If no other node has the data, restore a backup (rxraft help restore)";

/**
 * Decides how a node starts with the database that it has found.
 * @throws {StorageError} if database and log don't belong together. Neither is changed.
 */
export function judgeStart(mark: Mark | null, owner: Owner, state: RecoveredState, base: Base): Start {
  if (mark !== null) requireOwner(mark, owner);
  const reached = mark === null ? 0 : placeInLog(mark, state);
  const covered = base === "nothing" ? 0 : (state.snapshot?.last.index ?? 0);
  if (reached >= covered) return { reached, needs: "nothing" };
  if (base === "copy") return { reached, needs: "copy" };
  if (state.compacted.index === 0) return { reached, needs: "log" };
  throw new StorageError(
    "open",
    `the database ${mark === null ? "is empty" : `ends with entry ${mark.index}`}, but this node has already made it durable through entry ${covered}, and keeps no other copy of that state. ` +
      `So the database was deleted or replaced by an older one, or the state machine's sync() doesn't make it durable. Check the path of the database. ${REJOIN}. ${START_AFRESH}`,
  );
}

export function requireOwner(mark: Mark, { clusterId, nodeId, incarnation }: Owner): void {
  const isSameNode = mark.clusterId === clusterId && mark.nodeId === nodeId;
  if (isSameNode && mark.incarnation === incarnation) return;
  const whose = isSameNode
    ? `another data directory of node ${nodeId}: this one was emptied or restored since, or dataDir is wrong`
    : `node ${mark.nodeId} of cluster ${mark.clusterId}, not to node ${nodeId} of cluster ${clusterId}`;
  throw new StorageError(
    "open",
    `the database belongs to ${whose}. Check the paths of both; if they are right, move the database aside, and start again. Keep it in <dataDir>/state, so that both move together`,
  );
}

/** Only durable entries are applied. So a log without the entry of the mark has lost acknowledged writes. */
function placeInLog(mark: Mark, state: RecoveredState): LogIndex {
  const { compacted, lastLog } = state;
  if (hasJumpedFirst(mark, state)) return lastLog.index;
  if (mark.index < compacted.index || termAt(state, mark.index) === mark.term) return mark.index;
  throw new StorageError(
    "open",
    `the database has applied entry ${mark.index} of term ${mark.term}, but the log lacks that entry and ends with entry ${lastLog.index} of term ${lastLog.term}. ` +
      `So the data directory is an old copy, and has forgotten votes and writes. Put the current directory back. ${REJOIN}`,
  );
}

/**
 * After a recovery, the mark jumps before the log does (`core/index-jump.ts`). A crash may have come in between, and
 * even a second recovery. The mark then has the term of a marker, the only configuration that begins a later term.
 */
function hasJumpedFirst(mark: Mark, state: RecoveredState): boolean {
  const first = state.terms.find(({ term }) => term === mark.term)?.first ?? 0;
  const isMarker = first > 1 && state.configurations.some(({ index }) => index === first);
  return isMarker && mark.index > state.lastLog.index && dueJump(state) !== null;
}

function termAt({ compacted, lastLog, terms }: RecoveredState, index: LogIndex): Term | undefined {
  if (index > lastLog.index) return undefined;
  return index === compacted.index ? compacted.term : terms.filter(({ first }) => first <= index).at(-1)?.term;
}

/** The error for a state machine without `onDisk` that finds a checkpoint. */
export function needsDatabase(): StorageError {
  return new StorageError(
    "open",
    "this node has kept its state in a database, so its snapshot is only a checkpoint, but the state machine is not from onDisk(); pass onDisk(machine) again. " +
      `To change to a state machine in memory, move this node's data aside and let the leader send it all data, or restore a backup. ${START_AFRESH}`,
  );
}
