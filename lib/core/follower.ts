import { AnotherPastError } from "./another-past.js";
import { advanceCommit, appendEntries, reportAppended, truncateLog } from "./commit.js";
import { decodeConfiguration } from "./configuration.js";
import { type Entries, entriesOf } from "./entries.js";
import { type Entry, type LogId, type LogIndex, type NodeId, ORIGIN, type Term } from "./entry.js";
import { setRemoved } from "./identity.js";
import { invariant } from "./invariant.js";
import { promiseOf, storePromise } from "./lease.js";
import type { Append, AppendReply, Heartbeat, MessageHeader } from "./messages.js";
import { becomeFollower, resetElectionTimer, setLeader } from "./roles.js";
import type { Run } from "./run.js";
import { plainLogId, type RaftState } from "./state.js";
import { isTransferringTo } from "./transfer.js";

/**
 * Handles AppendEntries (figure 2, receiver implementation). `replyToLeader` acknowledges the entries once they are
 * durable.
 */
export function handleAppend(raft: RaftState, from: NodeId, message: Append): void {
  const { previous } = message;
  const entries = entriesOf(message);
  if (!hearLeader(raft, from, message.term, message.round)) return;
  if (raft.restoring !== null) return;
  if (previous.index <= raft.commitIndex) checkCommittedPart(raft, from, previous, entries);
  const end = previous.index + entries.length;
  if (end <= raft.commitIndex) {
    // This server has already committed all these entries. The leader's log holds every committed entry too, so both
    // logs match through the commit index.
    acknowledgeThrough(raft, raft.commitIndex);
    return;
  }
  if (previous.index > raft.commitIndex && raft.log.termAt(previous.index) !== previous.term) {
    refuseAppend(raft, from, message);
    return;
  }
  const accepted = appendNewEntries(raft, from, message.term, entries);
  acknowledgeThrough(raft, Math.min(end, accepted));
  advanceCommit(raft, Math.min(message.commit, raft.following.matched));
}

/**
 * Handles a heartbeat (§5.2). The leader has capped `message.commit` at the last entry that this server acknowledged.
 */
export function handleHeartbeat(raft: RaftState, from: NodeId, message: Heartbeat): void {
  if (!hearLeader(raft, from, message.term, message.round)) return;
  if (message.commit > raft.log.last.index) {
    rejectMessage(
      raft,
      from,
      `heartbeat has commit index ${message.commit}, but this node's log ends at ${raft.log.last.index}`,
    );
    return;
  }
  // This server has acknowledged the entry at `message.commit`. But if its disk lost writes in a restart, a stale entry
  // may now be at that index. So commit only if this server's entry is certainly the same as the leader's:
  // - the current leader's messages have shown that both logs match through `message.commit`, or
  // - the entry is from the current term, so the current leader created it.
  if (message.commit > raft.following.matched && raft.log.termAt(message.commit) !== message.term) return;
  // While a snapshot is being restored, the commit index stays unchanged. `handleSnapshotInstalled` sets it afterwards.
  if (raft.restoring === null) advanceCommit(raft, message.commit);
}

/**
 * Checks the term of an append, heartbeat or snapshot chunk, and records its sender as the leader. Each such message
 * from the current leader restarts the election timer (§5.2). If the message's term is old, replies with the current
 * term and returns false.
 */
export function hearLeader(raft: RaftState, from: NodeId, term: Term, round: number): boolean {
  if (term < raft.term) {
    raft.emit({ type: "AppendRejected", term: raft.term, from, reason: "staleTerm", conflict: ORIGIN });
    // Reply with round 0 instead of echoing `round`. Heartbeat rounds are numbered anew in each term, and the sender
    // may have been re-elected since. It would then mistake the old number for a round of its new term.
    raft.sendWhenDurable(from, { type: "appendRejected", term: raft.term, round: 0, rejected: 0, hint: ORIGIN });
    return false;
  }
  invariant(term > raft.term || raft.role.type !== "leader", () => `${from} and this server both lead term ${term}`);
  if (term > raft.term || raft.role.type !== "follower")
    becomeFollower(raft, term, isTransferringTo(raft, from) ? "transferred" : "leaderDiscovered");
  invariant(
    raft.leaderId === null || raft.leaderId === from,
    () => `${from} and ${String(raft.leaderId)} both lead term ${term}`,
  );
  setLeader(raft, from);
  if (raft.isRemoved) setRemoved(raft, false);
  raft.lastLeaderContactAt = raft.now;
  if (raft.promiseMs < promiseOf(raft.options)) storePromise(raft);
  raft.pausedTimeouts = 0;
  raft.hasExtendedTimeout = false;
  raft.isFirstToCampaign = false;
  raft.following.round = Math.max(raft.following.round, round);
  resetElectionTimer(raft);
  return true;
}

/**
 * Checks the part of an append that this server has committed. Among correct servers, its last entry would vouch for
 * the others (Log Matching, §5.3). But servers that have lost data may have used a term for a second time, and then
 * only the index at which that term begins can differ.
 */
function checkCommittedPart(raft: RaftState, leader: NodeId, previous: LogId, entries: Entries): void {
  for (const { index, lastIndex, term } of entries.runs) {
    if (index > raft.commitIndex) break;
    checkLeaderCompleteness(raft, leader, Math.min(lastIndex, raft.commitIndex), term);
    checkLeaderCompleteness(raft, leader, index, term);
  }
  checkLeaderCompleteness(raft, leader, previous.index, previous.term);
}

/**
 * Checks Leader Completeness (§5.4.3): a leader's log contains every committed entry. This server has committed its
 * entry at `index`. The leader's entry at `index` has the term `term`, or the leader has no such entry and `term` is 0.
 * If the terms differ, one of the two servers has lost data or belongs to another cluster.
 */
export function checkLeaderCompleteness(raft: RaftState, leader: NodeId, index: LogIndex, term: Term): void {
  const committed = raft.log.termAt(index);
  // Terms never decrease along a log, so a compacted entry had at most the term of the last compacted entry.
  const highest = committed ?? raft.log.compacted.term;
  if (committed === undefined ? term <= highest : term === committed) return;
  const theirs = term === 0 ? "no entry" : `term ${term}`;
  const ours = committed === undefined ? `at most term ${highest}` : `term ${committed}`;
  const finding = `has ${theirs} at index ${index}, but this server has committed ${ours} at this index`;
  throw new AnotherPastError(raft, leader, finding);
}

/** Checks Leader Completeness with an entry of the leader after the commit index, which can't have an earlier term. */
export function checkLaterEntry(raft: RaftState, leader: NodeId, { index, term }: LogId): void {
  const committed = raft.log.idAt(raft.commitIndex);
  if (term >= committed.term) return;
  const finding = `has term ${term} at index ${index}, but this server has committed term ${committed.term} at index ${committed.index}`;
  throw new AnotherPastError(raft, leader, finding);
}

function acknowledgeThrough(raft: RaftState, index: LogIndex): void {
  raft.following.matched = Math.max(raft.following.matched, index);
  raft.following.isReplyOwed = true;
}

/**
 * Skips entries that this log already contains, removes conflicting entries, and appends the rest. Returns the index of
 * the last accepted entry. If no entry was new, returns the last index of this log. That index may be higher than the
 * last index in `entries`, so the caller must cap it.
 */
function appendNewEntries(raft: RaftState, from: NodeId, term: Term, entries: Entries): LogIndex {
  const first = firstNewIndex(raft, entries);
  if (first === null) return raft.log.last.index;
  const fresh = entries.slice(first - entries.firstIndex);
  let previous: LogId = raft.log.idAt(first - 1);
  let fault: string | null = null;
  for (const run of fresh.runs) {
    fault = faultOf(term, previous, run);
    if (fault !== null) break;
    previous = { index: run.lastIndex, term: run.term };
  }
  const added = fault === null ? fresh : fresh.slice(0, previous.index + 1 - first);
  if (added.length > 0) {
    if (first <= raft.log.last.index) truncateLog(raft, first - 1);
    appendEntries(raft, added);
  }
  if (fault !== null) rejectMessage(raft, from, fault);
  if (added.length > 0) reportAppended(raft, added, "leader");
  // Don't return the last index of this log: any entries after the accepted ones may differ from the leader's.
  return previous.index;
}

/** The first of the entries that this log lacks, or has with another term; null if there is none. */
function firstNewIndex(raft: RaftState, entries: Entries): LogIndex | null {
  for (const { index: first, lastIndex, term: theirs } of entries.runs)
    for (let index = Math.max(first, raft.commitIndex + 1); index <= lastIndex; index += 1)
      if (raft.log.termAt(index) !== theirs) return index;
  return null;
}

/** Returns why `run` can't follow `previous`; null if it can. */
function faultOf(term: Term, previous: LogId, run: Run): string | null {
  if (run.term > term || run.term < previous.term)
    return `entry ${run.index} has term ${run.term}; allowed: ${previous.term} to ${term}`;
  if (run.kind === "configuration" && !isReadable(run.entryAt(0)))
    return `entry ${run.index} is a configuration that this build can't read`;
  return null;
}

export function isReadable(entry: Entry): boolean {
  try {
    decodeConfiguration(entry.payload);
    return true;
  } catch {
    return false;
  }
}

/**
 * Refuses an append. The reply names the last entry that both logs may share. The search for this entry skips whole
 * terms (§5.3).
 */
function refuseAppend(raft: RaftState, from: NodeId, message: Append): void {
  const { previous } = message;
  const common = raft.log.findConflictByTerm(previous.index, previous.term);
  const hint: LogId = plainLogId(common.index < raft.commitIndex ? raft.log.idAt(raft.commitIndex) : common);
  raft.emit({ type: "AppendRejected", term: raft.term, from, reason: "logMismatch", conflict: hint });
  const { round } = raft.following;
  raft.sendWhenDurable(from, { type: "appendRejected", term: raft.term, round, rejected: previous.index, hint });
  raft.following.echoedRound = round;
}

/** Reports a message that no correct peer sends. The caller ignores the rest of the message. */
export function rejectMessage(raft: RaftState, from: NodeId, reason: string): void {
  raft.emit({ type: "MessageRejected", term: raft.term, from, reason });
}

/**
 * At the end of a follower's turn: sends a single reply that covers all unanswered appends and heartbeats. Sends
 * nothing until term and vote are durable (figure 2). The reply acknowledges only durable entries, and repeats the
 * number of the leader's newest round of heartbeats.
 */
export function replyToLeader(raft: RaftState): void {
  const { following, leaderId, durability } = raft;
  if (raft.role.type !== "follower" || leaderId === null || !durability.isHardStateDurable) return;
  const matched = Math.min(following.matched, durability.persistedIndex);
  const isNews = matched > following.acknowledged || matched === following.matched;
  const { term, acceptsLeadership: willing } = raft;
  const { round } = following;
  const promiseMs = promiseOf(raft.options);
  const space = raft.isStorageFull ? ({ full: true } as const) : null;
  if (following.isReplyOwed && isNews) {
    // `send` fills in `history` and `incarnation`.
    const reply: AppendReply & MessageHeader = {
      type: "appendReply",
      term,
      round,
      matched,
      willing,
      promiseMs,
      history: 0,
      incarnation: 0,
    };
    raft.send(leaderId, space === null ? reply : { ...reply, ...space });
    following.acknowledged = matched;
    following.isReplyOwed = matched < following.matched;
  } else if (round > following.echoedRound) {
    raft.send(leaderId, { type: "heartbeatReply", term, round, willing, promiseMs, ...space });
  }
  following.echoedRound = round;
}
