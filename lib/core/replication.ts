import { membersOf } from "./configuration.js";
import { Entries, withEntries } from "./entries.js";
import type { LogIndex, NodeId } from "./entry.js";
import { rejectMessage } from "./follower.js";
import { isReplaced, progressOf, startOver } from "./identity.js";
import { invariant } from "./invariant.js";
import { recordEcho, recordPromise } from "./lease.js";
import type { AppendRejected, AppendReply, HeartbeatReply, MessageHeader } from "./messages.js";
import { Inflight, type PeerProgress, type PeerState, type Probing, type Replicating } from "./progress.js";
import { becomeFollower } from "./roles.js";
import { type LeaderState, plainLogId, type RaftState } from "./state.js";
import { abortTransferTo } from "./transfer.js";
import type { ConnectionInput, EntriesReadInput } from "./turn.js";

/**
 * A peer that is behind usually gets at most this many bytes in one turn (see `turnBytes` for the exceptions). With a
 * larger limit, catching up would slow down new proposals.
 */
const CATCH_UP_BYTES = 64 << 10;
/** A peer that is behind gets its next entries after this delay, or earlier if an input causes a turn. */
const CATCH_UP_INTERVAL_MS = 1;

/**
 * At the end of a leader's turn: sends every peer the entries that it lacks, within the peer's window (§5.3). The
 * window limits the number and the total size of unacknowledged appends.
 */
export function replicateToAll(raft: RaftState, leadership: LeaderState): void {
  const noticesDueAt = Math.min(leadership.commitNoticesDueAt, raft.now + raft.options.commitNoticeDelayMs);
  leadership.commitNoticesDueAt = Infinity; // `tellCommit` sets it if it postpones announcing a commit
  leadership.catchUpDueAt = Infinity; // `sendWindow` sets it if a peer has reached its limit for this turn
  for (const peer of leadership.peers.values()) {
    replicateTo(raft, leadership, peer, noticesDueAt);
    reportProgress(raft, peer);
  }
  leadership.previousLast = raft.log.last.index;
  leadership.appendedBytes = 0;
}

function replicateTo(raft: RaftState, leadership: LeaderState, peer: PeerProgress, noticesDueAt: number): void {
  const { state } = peer;
  if (peer.isReading) return; // storage is still reading the peer's next entries
  switch (state.type) {
    case "probe":
      return sendProbe(raft, leadership, peer, state);
    case "replicate":
      return streamTo(raft, leadership, peer, state, noticesDueAt);
    case "snapshot":
      return;
    default:
      return state satisfies never;
  }
}

/**
 * Sends a probe: an append that tests where the peer's log matches the leader's. Does nothing while the leader is still
 * waiting to hear from the peer.
 */
function sendProbe(raft: RaftState, leadership: LeaderState, peer: PeerProgress, { waitsFor }: Probing): void {
  if (waitsFor === "contact") return;
  // A voter that has lost its data gets no entries until `demoteEmptied` has made it a learner.
  if (isReplaced(raft.configuration, peer.id, peer.incarnation)) return;
  // The last probe is overdue if the peer has answered a later heartbeat, but not the probe. Either the probe was lost,
  // or the peer's disk is slow.
  const isOverdue = waitsFor !== null && peer.ackedRound > waitsFor.round;
  if (waitsFor !== null && !isOverdue) return;
  if (needsSnapshot(raft, peer)) sendSnapshot(raft, peer);
  else if (isOverdue)
    sendAppend(raft, leadership, peer, Entries.NONE); // don't resend the entries: the peer may already have them
  else sendNext(raft, leadership, peer, CATCH_UP_BYTES); // keep it small, because the peer may reject it
}

/**
 * Sends new entries within the peer's window. Then, if earlier appends may have been lost, sends an empty append, whose
 * reply shows whether they arrived. Otherwise, tells the peer of any new commit.
 */
function streamTo(
  raft: RaftState,
  leadership: LeaderState,
  peer: PeerProgress,
  state: Replicating,
  noticesDueAt: number,
): void {
  if (needsSnapshot(raft, peer)) return sendSnapshot(raft, peer);
  if (!sendWindow(raft, leadership, peer, state.inflight)) return;
  if (state.mayHaveLostAppends) sendAppend(raft, leadership, peer, Entries.NONE);
  else tellCommit(raft, leadership, peer, noticesDueAt);
}

/**
 * Sends entries until none are left, the peer's window is full, or `turnBytes` is used up. Returns false if the next
 * entries are not in memory and must first be read from storage.
 */
function sendWindow(raft: RaftState, leadership: LeaderState, peer: PeerProgress, inflight: Inflight): boolean {
  const { maxAppendBytes, maxInflightBytes, maxInflightMessages } = raft.options;
  let budget = turnBytes(raft, leadership, peer);
  while (peer.next <= raft.log.last.index) {
    const isFull = inflight.count >= maxInflightMessages || inflight.bytes >= maxInflightBytes;
    if (isFull && inflight.count > 0) break;
    if (budget < Math.min(CATCH_UP_BYTES, maxAppendBytes)) {
      leadership.catchUpDueAt = raft.now + CATCH_UP_INTERVAL_MS;
      break;
    }
    const bytes = inflight.bytes;
    if (!sendNext(raft, leadership, peer, budget)) return false;
    budget -= inflight.bytes - bytes;
  }
  return true;
}

/**
 * How many bytes a peer may get in this turn. Only a peer that is behind has a limit. A peer is behind if it lacks
 * committed entries, and the next entry to send to it was already in the log before this turn. The limit is at least
 * twice the size of this turn's new entries, so that the peer catches up even if the log grows fast.
 */
function turnBytes(raft: RaftState, leadership: LeaderState, peer: PeerProgress): number {
  const isBehind = peer.match < raft.commitIndex && peer.next <= leadership.previousLast;
  if (!isBehind) return Infinity;
  // Raise the limit if this peer may be holding up a new leader's first commit, a membership change or a transfer.
  const isBlockingProgress =
    raft.commitIndex < Math.max(leadership.noopIndex, raft.membership.effective.index) || raft.transfer?.to === peer.id;
  const bytes = isBlockingProgress ? Math.max(CATCH_UP_BYTES, raft.options.maxAppendBytes) : CATCH_UP_BYTES;
  return Math.max(bytes, 2 * leadership.appendedBytes);
}

/**
 * Sends one append with the peer's next entries, at most `maxBytes`. If the entries are not in memory, asks storage to
 * read them and returns false.
 */
function sendNext(raft: RaftState, leadership: LeaderState, peer: PeerProgress, maxBytes: number): boolean {
  const last = raft.log.last.index;
  const { maxAppendBytes } = raft.options;
  const entries = peer.next > last ? Entries.NONE : raft.log.slice(peer.next, last, Math.min(maxBytes, maxAppendBytes));
  if (entries !== null) {
    sendAppend(raft, leadership, peer, entries);
    return true;
  }
  peer.isReading = true;
  // Read only durable entries, because a read of later entries would have to wait for their write. Read up to
  // `maxAppendBytes` even if `maxBytes` is smaller: the log keeps growing during each read, so with small reads the
  // peer might never catch up.
  const to = raft.durability.persistedIndex;
  raft.outbox.logReads.push({ peer: peer.id, from: peer.next, to, maxBytes: maxAppendBytes });
  return false;
}

/** Sends one AppendEntries. An append without entries asks whether the peer has the entry before `next`. */
function sendAppend(raft: RaftState, leadership: LeaderState, peer: PeerProgress, entries: Entries): void {
  invariant(
    peer.next > peer.match,
    () => `${peer.id} would get entry ${peer.next}, but has acknowledged ${peer.match}`,
  );
  const previous = plainLogId(raft.log.idAt(peer.next - 1));
  const round = leadership.rounds.current;
  const { term, commitIndex: commit } = raft;
  // `send` fills in `history` and `incarnation`.
  raft.send(
    peer.id,
    withEntries({ type: "append", term, round, previous, commit, history: 0, incarnation: 0 }, entries),
  );
  const through = previous.index + entries.length;
  const { bytes } = entries;
  peer.sentCommit = Math.min(raft.commitIndex, through);
  if (peer.state.type === "probe") {
    peer.state.waitsFor = { round, through, bytes };
  } else if (peer.state.type === "replicate") {
    peer.state.mayHaveLostAppends = false;
    if (entries.length === 0) return;
    peer.next = through + 1;
    peer.state.inflight.add(through, bytes);
  }
}

/**
 * Sends a new commit index to a peer in a heartbeat. Postpones the heartbeat by up to `commitNoticeDelayMs`, because an
 * append may carry the commit index in the meantime and make the heartbeat unnecessary. If the commit is urgent (see
 * `urgentCommitIndex`), sends the heartbeat at once.
 */
function tellCommit(raft: RaftState, leadership: LeaderState, peer: PeerProgress, noticesDueAt: number): void {
  const commit = Math.min(peer.match, raft.commitIndex);
  if (peer.sentCommit >= commit) return;
  if (raft.now < noticesDueAt && peer.sentCommit >= leadership.urgentCommitIndex) {
    leadership.commitNoticesDueAt = noticesDueAt;
    return;
  }
  peer.sentCommit = commit;
  raft.send(peer.id, { type: "heartbeat", term: raft.term, round: leadership.rounds.current, commit });
}

/**
 * True if the log no longer knows the term of the entry before `next`. Every append must contain this term, so the
 * leader must send a snapshot instead. The node may also ask for that if the peer has nothing.
 */
function needsSnapshot(raft: RaftState, peer: PeerProgress): boolean {
  if (peer.next === 1 && raft.doEmptyPeersNeedSnapshots) return raft.appliedIndex > 0;
  return raft.log.termAt(peer.next - 1) === undefined;
}

/** Sends the latest snapshot, because the next entry that the peer needs is compacted away (§7). */
function sendSnapshot(raft: RaftState, peer: PeerProgress): void {
  if (raft.snapshot === null && !raft.doEmptyPeersNeedSnapshots) return;
  // A database must be copied first. That is only worth it for a peer that has just answered, and so said who it is.
  if (raft.options.isStateOnDisk === true && peer.lastContactAt !== raft.now)
    return probe(raft, peer, peer.next, "contact");
  peer.sentSnapshot = raft.snapshot?.last.index ?? raft.appliedIndex;
  enterState(raft, peer, { type: "snapshot", through: peer.sentSnapshot });
  raft.outbox.snapshotSends.push({ peer: peer.id });
}

/** See `ReplaceStateInput`. */
export function handleReplaceState(raft: RaftState, id: NodeId): void {
  const peer = raft.leadership?.peers.get(id);
  if (peer?.state.type !== "replicate") return;
  peer.sentSnapshot = raft.appliedIndex;
  enterState(raft, peer, { type: "snapshot", through: peer.match, replacesState: true });
  raft.outbox.snapshotSends.push({ peer: id, atLeast: peer.next - 1 });
}

export function reportProgress(raft: RaftState, peer: PeerProgress): void {
  const { match, next, inFlight, reported } = peer;
  if (reported.match === match && reported.next === next && reported.inFlight === inFlight) return;
  reported.match = match;
  reported.next = next;
  reported.inFlight = inFlight;
  raft.emit({ type: "ReplicationProgressed", term: raft.term, peer: peer.id, matched: match, next, inFlight });
}

/**
 * Records that a peer still follows this leader, and whether it is willing to become leader. The reply to an append also
 * says which entries the peer holds durably (§5.3).
 */
export function handleReply(raft: RaftState, from: NodeId, reply: AppendReply | HeartbeatReply): void {
  const sender = acceptReply(raft, from, reply);
  if (sender === null) return;
  sender.peer.recordFitness(reply, raft.now);
  recordPromise(raft, sender.leadership, sender.peer, reply);
  if (reply.type === "appendReply") acknowledge(raft, sender.leadership, sender.peer, reply.matched);
}

/**
 * The peer has refused an append, because its log lacks the preceding entry (§5.3). The leader tries again from an
 * earlier entry that both logs may share.
 *
 * The reply may also show that the peer lacks entries that it had acknowledged. The peer has then lost data, perhaps
 * because its disk was replaced by an older copy. In that case the leader forgets all of the peer's acknowledgements.
 */
export function handleAppendRejected(raft: RaftState, from: NodeId, reply: AppendRejected): void {
  const sender = acceptReply(raft, from, reply);
  if (sender === null) return;
  const { leadership, peer } = sender;
  if (reply.rejected > 0 && reply.hint.index < peer.match && reply.round > peer.matchRound) {
    const message =
      `${from} had acknowledged entry ${peer.match}, but now has only ${reply.hint.index}; it gets the entries again. ` +
      "Its data directory is an old copy, or its disk ignores fsync. Either can lose acknowledged writes: replace such a disk, and start with an empty directory instead of a copy";
    raft.emit({ type: "MemberLostData", term: raft.term, member: from, lost: "newestEntries", message });
    startOver(raft, leadership, from, peer.incarnation);
  } else if (reply.rejected <= peer.match) {
    // The peer has acknowledged this entry, so the rejection is probably an old message. If the peer has really lost
    // the entry, it will reject an append again in a later round of heartbeats, and the branch above will apply.
    return;
  } else if (peer.state.type === "replicate") {
    probe(raft, peer, peer.match + 1);
  } else if (peer.state.type === "probe" && reply.rejected === peer.next - 1) {
    const common = raft.log.findConflictByTerm(reply.hint.index, reply.hint.term);
    probe(raft, peer, Math.min(reply.rejected, common.index + 1));
  }
}

/**
 * Records which round of heartbeats a reply answers, and returns the peer that sent the reply. Returns null if the
 * reply must be ignored:
 *
 * - The reply does not belong to this leader's term. A later term also ends this leadership (§5.1).
 * - The sender is not a member.
 * - The sender's data seems to have been replaced, but the leader can't be sure yet (see `progressOf`).
 */
export function acceptReply(
  raft: RaftState,
  from: NodeId,
  { term, round, incarnation = 0 }: { readonly term: number; readonly round: number } & MessageHeader,
): { readonly leadership: LeaderState; readonly peer: PeerProgress } | null {
  if (term > raft.term) {
    becomeFollower(raft, term, "higherTerm");
    return null;
  }
  const { leadership } = raft;
  const known = leadership?.peers.get(from);
  if (term < raft.term || leadership === null || known === undefined) return null;
  const peer = progressOf(raft, leadership, known, incarnation);
  if (peer === null) return null;
  recordEcho(raft, leadership, peer, round);
  return { leadership, peer };
}

/**
 * Records that a peer has every entry through `matched` on disk. Begins to stream entries once the leader knows that
 * both logs agree.
 */
export function acknowledge(raft: RaftState, leadership: LeaderState, peer: PeerProgress, matched: LogIndex): void {
  if (matched > raft.log.last.index) {
    rejectMessage(raft, peer.id, `acknowledges entry ${matched}, but the leader's log ends at ${raft.log.last.index}`);
    return denyEntry(raft, leadership, peer, matched);
  }
  if (matched > peer.match) peer.matchRound = leadership.rounds.current;
  if (peer.acknowledge(matched)) leadership.isCommitDue = true;
  const { state } = peer;
  if (state.type === "probe" && matched === peer.match) replicate(raft, peer, state.waitsFor);
  else if (state.type === "snapshot" && peer.match >= state.through && state.replacesState !== true)
    replicate(raft, peer, null);
}

/**
 * Tells a peer that this log has no entry at `index`, with an append whose previous entry has term 0. If the peer has
 * committed that entry, this leader has lost data, and the peer stops (see `checkLeaderCompleteness`). The peer can't
 * tell by itself if both have used the same term. Any other peer just refuses the append.
 */
function denyEntry(raft: RaftState, leadership: LeaderState, peer: PeerProgress, index: LogIndex): void {
  const append = { type: "append", term: raft.term, round: leadership.rounds.current, commit: 0 } as const;
  raft.send(peer.id, { ...append, previous: { index, term: 0 }, entries: [] });
}

/** Sends a peer the old entries that storage has read for it. */
export function handleEntriesRead(raft: RaftState, { peer: id, entries }: EntriesReadInput): void {
  const { leadership } = raft;
  const peer = leadership?.peers.get(id);
  if (leadership === null || peer?.isReading !== true) return;
  peer.isReading = false;
  const first = entries[0];
  const last = entries[entries.length - 1];
  const isStillNext =
    peer.state.type !== "snapshot" &&
    first?.index === peer.next &&
    last !== undefined &&
    raft.log.termAt(last.index) === last.term;
  // If the entries were compacted away during the read, `replicateToAll` sends a snapshot at the end of this turn.
  if (isStillNext && !needsSnapshot(raft, peer)) sendAppend(raft, leadership, peer, Entries.of(entries));
}

export function handleConnection(raft: RaftState, { peer: id, up, error }: ConnectionInput): void {
  reportConnection(raft, id, up, error);
  const peer = raft.leadership?.peers.get(id);
  if (peer === undefined) return;
  if (!up) abortTransferTo(raft, id);
  if (!up && peer.state.type === "replicate") probe(raft, peer, peer.match + 1);
  if (peer.state.type === "probe") peer.state.waitsFor = up ? null : "contact";
}

/** Emits one event when the connection to a member is lost, and one when it is restored. */
function reportConnection(raft: RaftState, id: NodeId, up: boolean, error: string): void {
  if (up) {
    if (raft.unreachable.delete(id)) raft.emit({ type: "PeerRecovered", term: raft.term, peer: id });
  } else if (!raft.unreachable.has(id) && membersOf(raft.configuration).includes(id)) {
    raft.unreachable.set(id, error);
    raft.emit({ type: "PeerUnreachable", term: raft.term, peer: id, error, atStart: raft.lastLeaderId === null });
  }
}

/** Begins to search for the last common entry, starting with the entry before `next`. */
export function probe(raft: RaftState, peer: PeerProgress, next: LogIndex, waitsFor: "contact" | null = null): void {
  peer.next = Math.max(next, peer.match + 1);
  enterState(raft, peer, { type: "probe", waitsFor });
}

/** Begins to stream entries, starting with `next`. Does not send the entries of the last probe again. */
function replicate(raft: RaftState, peer: PeerProgress, probed: Probing["waitsFor"]): void {
  const inflight = new Inflight();
  if (probed !== null && probed !== "contact" && peer.match === peer.next - 1 && probed.through >= peer.next) {
    inflight.add(probed.through, probed.bytes);
    peer.next = probed.through + 1;
  }
  enterState(raft, peer, { type: "replicate", inflight, hasMoved: true, mayHaveLostAppends: false });
}

function enterState(raft: RaftState, peer: PeerProgress, state: PeerState): void {
  const isChange = peer.state.type !== state.type;
  peer.state = state;
  if (isChange) raft.emit({ type: "ReplicationStateChanged", term: raft.term, peer: peer.id, state: state.type });
}
