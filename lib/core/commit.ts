import { decodeConfiguration, quorumReached } from "./configuration.js";
import { type Entries, withEntries } from "./entries.js";
import type { LogIndex } from "./entry.js";
import type { EventBodies } from "./events.js";
import { invariant } from "./invariant.js";
import { withMove } from "./move.js";
import { adoptConfiguration, revertConfigurations } from "./reconfiguration.js";
import { reportProgress } from "./replication.js";
import { type LeaderState, plainLogId, type RaftState } from "./state.js";
import type { AppliedInput } from "./turn.js";

/**
 * Applies the commit rule (§5.3, §5.4.2). An entry of the current term is committed once a quorum holds it durably.
 * Entries of older terms are committed only together with an entry of the current term (figure 8 shows why). The leader
 * counts itself only for entries that are on its own disk.
 */
export function commitByCounting(raft: RaftState, leadership: LeaderState): void {
  leadership.isCommitDue = false;
  const index = quorumReached(raft.configuration, (id) =>
    id === raft.id ? raft.durability.persistedIndex : (leadership.peers.get(id)?.match ?? 0),
  );
  invariant(
    index <= raft.log.last.index,
    () => `a quorum has entry ${index}, but the log ends at ${raft.log.last.index}`,
  );
  if (index > raft.commitIndex && raft.log.termAt(index) === raft.term) {
    // Report the peers' acknowledgements first, so that subscribers see them before the resulting commit.
    for (const peer of leadership.peers.values()) if (peer.match >= index) reportProgress(raft, peer);
    advanceCommit(raft, index);
  }
  // A quorum of followers can commit an entry before the leader has written it to its own disk. The entry must stay in
  // memory until that write completes, so it keeps counting towards `maxUncommittedBytes`.
  leadership.uncommitted.release(Math.min(raft.commitIndex, raft.durability.persistedIndex));
}

/** Raises the commit index; never lowers it. */
export function advanceCommit(raft: RaftState, index: LogIndex): void {
  if (index <= raft.commitIndex) return;
  const from = raft.commitIndex;
  raft.commitIndex = index;
  raft.emit({ type: "CommitAdvanced", term: raft.term, from, to: plainLogId(raft.log.idAt(index)) });
  const membership = raft.membership.commit(index);
  if (membership !== null) raft.emit({ type: "MembershipCommitted", term: raft.term, ...membership });
}

/**
 * At the end of a turn: gives the state machine its next batch of committed entries, unless it is still applying the
 * previous batch.
 */
export function applyCommitted(raft: RaftState): void {
  const isBusy = raft.applyingThrough > raft.appliedIndex;
  const through = applicableIndex(raft);
  if (isBusy || raft.appliedIndex >= through || raft.restoring !== null) return;
  const from = raft.appliedIndex + 1;
  const entries = raft.log.slice(from, through, raft.options.maxApplyBytes);
  const to = entries === null ? through : from + entries.length - 1;
  raft.applyingThrough = to;
  raft.outbox.apply = entries === null ? { from, to, entries } : withEntries({ from, to }, entries);
}

/** The last entry that the state machine may get. A database must never be ahead of the log on disk (thesis §5.2). */
export function applicableIndex(raft: RaftState): LogIndex {
  const { commitIndex, durability } = raft;
  return raft.options.isStateOnDisk === true ? Math.min(commitIndex, durability.persistedIndex) : commitIndex;
}

/** Records that the state machine has applied every entry through `through`. */
export function handleApplied(raft: RaftState, { through, applyMs }: AppliedInput): void {
  if (through <= raft.appliedIndex) return;
  invariant(
    through <= raft.commitIndex,
    () => `entry ${through} was applied, but only ${raft.commitIndex} is committed`,
  );
  const from = raft.appliedIndex + 1;
  raft.appliedIndex = through;
  raft.applyingThrough = Math.max(raft.applyingThrough, through);
  raft.emit({ type: "EntriesApplied", term: raft.term, from, to: plainLogId(raft.log.idAt(through)), applyMs });
}

/**
 * Appends entries to the log in memory. A new configuration is in force as soon as its entry is appended (thesis §4.1).
 */
export function appendEntries(raft: RaftState, entries: Entries): void {
  raft.log.append(entries);
  for (const run of entries.runs)
    if (run.kind === "configuration")
      adoptConfiguration(raft, run.index, withMove(decodeConfiguration(run.payloadAt(0)), raft.move));
}

/** Reports the entries that `appendEntries` has just added. */
export function reportAppended(raft: RaftState, entries: Entries, origin: EventBodies["LatestLog"]["origin"]): void {
  const { firstIndex: first, length: count, payloadBytes: bytes } = entries;
  const logId = plainLogId(raft.log.last);
  raft.emit({ type: "LatestLog", term: raft.term, logId, first, count, bytes, checksum: entries.checksum(), origin });
}

/**
 * Removes the entries after index `after`, because they conflict with the leader's log (§5.3). If that removes the
 * configuration in force, an earlier configuration is in force again.
 */
export function truncateLog(raft: RaftState, after: LogIndex): void {
  invariant(
    after >= raft.commitIndex,
    () => `can't truncate the log after index ${after}: index ${raft.commitIndex} is committed`,
  );
  const removed = raft.log.last.index - after;
  raft.log.truncateAfter(after);
  raft.durability.stageTruncate(after);
  raft.following.matched = Math.min(raft.following.matched, after);
  raft.emit({
    type: "LogTruncated",
    term: raft.term,
    after: plainLogId(raft.log.last),
    removed,
    persisted: plainLogId(raft.persistedLast),
  });
  revertConfigurations(raft, after);
}
