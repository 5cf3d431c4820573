import { advanceCommit } from "./commit.js";
import type { LogId, LogIndex, NodeId } from "./entry.js";
import { checkLaterEntry, checkLeaderCompleteness, hearLeader } from "./follower.js";
import { invariant } from "./invariant.js";
import type { InstallSnapshot, InstallSnapshotReply, SnapshotMeta } from "./messages.js";
import { withMove } from "./move.js";
import { followConfiguration } from "./reconfiguration.js";
import { acceptReply, acknowledge, probe } from "./replication.js";
import { plainLogId, type RaftState, visibleRole } from "./state.js";
import type { SnapshotSavedInput, SnapshotSendEndedInput } from "./turn.js";

/**
 * Records a durable snapshot of this server's own state machine. The log may now be compacted through the snapshot's
 * last entry.
 */
export function handleSnapshotSaved(raft: RaftState, { snapshot, ms }: SnapshotSavedInput): void {
  if (raft.snapshot !== null && snapshot.last.index <= raft.snapshot.last.index) return;
  invariant(
    snapshot.last.index <= raft.commitIndex,
    () => `a snapshot covers entry ${snapshot.last.index}, but only ${raft.commitIndex} is committed`,
  );
  raft.snapshot = snapshot;
  raft.emit({ type: "SnapshotSaved", term: raft.term, last: plainLogId(snapshot.last), bytes: snapshot.bytes, ms });
}

/** Removes entries up to and including `through` from memory and storage, if the latest snapshot covers them. */
export function handleCompact(raft: RaftState, through: LogIndex): void {
  const covered = Math.min(through, raft.snapshot?.last.index ?? 0, raft.appliedIndex, raft.durability.persistedIndex);
  if (covered <= raft.log.compacted.index) return;
  raft.log.compact(covered);
  raft.outbox.compactThrough = covered;
  raft.emit({ type: "LogCompacted", term: raft.term, through: plainLogId(raft.log.compacted) });
}

/** `catchUpIndex` ignores a peer that has been silent for this many election timeouts. */
const MAX_SILENT_TIMEOUTS = 4;

/**
 * Returns the index through which the log can be compacted without harming a peer that is catching up after a snapshot.
 * Such a peer still needs the entries after its snapshot. If they were compacted away, it would need another snapshot,
 * and under load this could repeat forever. Returns Infinity if no peer is catching up.
 */
export function catchUpIndex({ leadership, log, now, options }: RaftState): LogIndex {
  let index = Infinity;
  for (const { sentSnapshot, match, lastContactAt } of leadership?.peers.values() ?? []) {
    const isInTouch = now - (lastContactAt ?? -Infinity) < MAX_SILENT_TIMEOUTS * options.electionTimeoutMaxMs;
    const reached = Math.max(sentSnapshot, match);
    if (sentSnapshot > 0 && isInTouch && reached >= log.compacted.index) index = Math.min(index, reached);
  }
  return index;
}

/**
 * Handles InstallSnapshot (§7, figure 13). If this server already has the snapshot's last entry, it needs no snapshot:
 * it commits this entry, keeps its log, and replies that the snapshot is installed. If it lacks that entry, the chunk
 * goes into the turn's output, and the node stores it.
 */
export function handleInstallSnapshot(raft: RaftState, from: NodeId, chunk: InstallSnapshot): void {
  if (!hearLeader(raft, from, chunk.term, chunk.round)) return;
  const { last } = chunk.snapshot;
  if (last.index <= raft.commitIndex) checkLeaderCompleteness(raft, from, last.index, last.term);
  else checkLaterEntry(raft, from, last);
  if (raft.restoring === null && raft.log.termAt(last.index) === last.term) advanceCommit(raft, last.index);
  if (!lacksSnapshot(raft, last))
    replyInstalled(raft, from, chunk.snapshot, Math.min(raft.commitIndex, raft.durability.persistedIndex));
  else raft.outbox.snapshotChunks.push({ from, chunk });
}

/**
 * True if this server would install the snapshot. One that wants the leader's state takes it in place of entries that it
 * has. That loses no acknowledged entry as long as the snapshot covers the whole log.
 */
export function lacksSnapshot(raft: RaftState, last: LogId): boolean {
  if (last.index > raft.commitIndex) return true;
  return raft.wantsState && raft.role.type === "follower" && last.index === raft.log.last.index;
}

/**
 * Prepares to restore a snapshot after its last chunk has arrived. If this server already has the snapshot's last
 * entry, the snapshot is no longer needed.
 */
export function handleSnapshotStaged(raft: RaftState, last: LogId): void {
  // While the chunks arrived, appends may have extended the log to the snapshot's last entry or beyond. This server may
  // have acknowledged these entries, so the snapshot must not replace the log. Commit through the snapshot's last entry
  // instead, which is safe because a snapshot covers only committed entries.
  if (raft.log.termAt(last.index) === last.term) advanceCommit(raft, last.index);
  if (lacksSnapshot(raft, last)) raft.restoring = last;
}

/**
 * Replaces the log with the leader's snapshot. Called once the snapshot is durable and the state machine has restored
 * it.
 */
export function handleSnapshotInstalled(raft: RaftState, snapshot: SnapshotMeta): void {
  const { configurationIndex } = snapshot;
  const configuration = withMove(snapshot.configuration, raft.move);
  const last = plainLogId(snapshot.last);
  const wasAwaited = raft.restoring?.index === last.index;
  // Leave `restoring` set if it already refers to a newer snapshot.
  if (raft.restoring !== null && raft.restoring.index <= last.index) raft.restoring = null;
  if (last.index <= raft.commitIndex && !wasAwaited) return;
  raft.wantsState = false;
  const role = visibleRole(raft);
  raft.snapshot = snapshot;
  raft.log.restart(last);
  raft.durability.restart(last.index);
  raft.commitIndex = last.index;
  raft.appliedIndex = last.index;
  raft.applyingThrough = last.index;
  raft.membership.restore({ index: configurationIndex, configuration });
  const end = { last, lastLog: last, persisted: last };
  raft.emit({ type: "SnapshotInstalled", term: raft.term, ...end, configuration, configurationIndex });
  followConfiguration(raft, role);
  raft.following.matched = Math.max(raft.following.matched, last.index);
  raft.following.isReplyOwed = true;
  if (raft.role.type === "follower" && raft.leaderId !== null)
    replyInstalled(raft, raft.leaderId, snapshot, last.index);
}

function replyInstalled(raft: RaftState, to: NodeId, snapshot: SnapshotMeta, matched: LogIndex): void {
  const { round } = raft.following;
  raft.sendWhenDurable(to, {
    type: "installSnapshotReply",
    term: raft.term,
    round,
    last: plainLogId(snapshot.last),
    attempt: 0,
    received: snapshot.bytes,
    gap: false,
    installed: true,
    matched,
  });
  raft.following.echoedRound = round;
}

/**
 * Handles a peer's reply to a snapshot chunk. If the peer reports the snapshot as installed, the leader records that
 * the peer has all entries through `reply.matched`.
 */
export function handleInstallSnapshotReply(raft: RaftState, from: NodeId, reply: InstallSnapshotReply): void {
  const sender = acceptReply(raft, from, reply);
  if (sender !== null && reply.installed) acknowledge(raft, sender.leadership, sender.peer, reply.matched);
}

/**
 * Handles the end of sending a snapshot to a peer. The leader then searches again for the last entry that both logs
 * share.
 */
export function handleSnapshotSendEnded(raft: RaftState, { peer: id, outcome, ms }: SnapshotSendEndedInput): void {
  raft.emit({ type: "SnapshotSent", term: raft.term, peer: id, outcome, ms });
  const peer = raft.leadership?.peers.get(id);
  if (peer?.state.type !== "snapshot") return;
  if (outcome === "acknowledged") probe(raft, peer, peer.state.through + 1);
  // After `failed`, the leader first waits until the peer is in contact again. After `superseded`, it can send the
  // newer snapshot at once.
  else probe(raft, peer, peer.match + 1, outcome === "failed" ? "contact" : null);
}
