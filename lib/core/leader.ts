import { appendEntries, commitByCounting, reportAppended } from "./commit.js";
import { incarnationOf, membersOf } from "./configuration.js";
import { campaignAfterFailedTransfer } from "./election.js";
import { Entries } from "./entries.js";
import { EMPTY_PAYLOAD, type Entry, type NodeId } from "./entry.js";
import type { EventBodies } from "./events.js";
import { fullStorageRefusal } from "./full-storage.js";
import { invariant } from "./invariant.js";
import { beginRound, checkQuorumDeadline, confirmReads, updateLease } from "./lease.js";
import { PeerProgress } from "./progress.js";
import { advanceMembership, changeDeadline, stepDownWhenRemoved } from "./reconfiguration.js";
import { replicateToAll } from "./replication.js";
import { enterRole, setLeader } from "./roles.js";
import { Run } from "./run.js";
import { LeaderState, type RaftState } from "./state.js";
import { advanceTransfer } from "./transfer.js";
import type { ProposalOutcome, ProposeInput } from "./turn.js";

/**
 * Begins leadership after a won election (§5.2). Starts replicating to every peer from the end of the log. Appends a
 * no-op entry, because entries of older terms are committed only together with an entry of the new term (§5.4.2, §8).
 */
export function becomeLeader(raft: RaftState): void {
  invariant(raft.votedFor === raft.id, () => `this server would lead term ${raft.term} without its own vote`);
  const leadership = new LeaderState(raft.log.last.index + 1, raft.now, raft.options.electionTimeoutMinMs);
  enterRole(raft, { type: "leader", leadership }, "electionWon");
  setLeader(raft, raft.id);
  raft.electionDeadline = Infinity;
  raft.emit({ type: "LeadershipAcquired", term: raft.term, noopIndex: leadership.noopIndex });
  syncPeers(raft, leadership);
  const noop: Entry = { index: leadership.noopIndex, term: raft.term, kind: "noop", payload: EMPTY_PAYLOAD };
  appendOwnEntries(raft, leadership, Entries.of([noop]), "noop");
}

/** Brings the peers in line with the configuration: starts replicating to new members, and drops removed ones. */
export function syncPeers(raft: RaftState, leadership: LeaderState): void {
  const members = membersOf(raft.configuration).filter((id) => id !== raft.id);
  for (const id of leadership.peers.keys()) if (!members.includes(id)) stopReplication(raft, leadership, id, "removed");
  for (const id of members) if (!leadership.peers.has(id)) startReplication(raft, leadership, id);
  updateLease(raft, leadership); // the lease depends on the set of voters, so it may now end earlier
}

export function stopReplication(
  raft: RaftState,
  leadership: LeaderState,
  peer: NodeId,
  reason: "removed" | "dataLost",
): void {
  leadership.peers.delete(peer);
  raft.emit({ type: "ReplicationStopped", term: raft.term, peer, reason });
}

export function startReplication(raft: RaftState, leadership: LeaderState, id: NodeId): PeerProgress {
  const next = raft.log.last.index + 1;
  const peer = new PeerProgress(id, next);
  peer.incarnation = incarnationOf(raft.configuration, id);
  leadership.peers.set(id, peer);
  raft.emit({ type: "ReplicationStarted", term: raft.term, peer: id, next });
  return peer;
}

/** Appends new entries to the leader's log. `replicateToAll` sends them to the peers. */
export function appendOwnEntries(
  raft: RaftState,
  leadership: LeaderState,
  entries: Entries,
  origin: EventBodies["LatestLog"]["origin"],
): void {
  invariant(
    raft.leadership === leadership,
    () => `this server would create entries in term ${raft.term} without leading it`,
  );
  appendEntries(raft, entries);
  leadership.uncommitted.add(raft.log.last.index, entries.bytes);
  leadership.appendedBytes += entries.bytes;
  reportAppended(raft, entries, origin);
}

/**
 * Appends commands in order until `maxUncommittedBytes` is reached, and refuses the rest. If nothing is uncommitted,
 * the first command may have any size.
 */
export function handlePropose(raft: RaftState, input: ProposeInput): void {
  const { payloads, hasRemoteCaller = false, canForward = false } = input;
  const { leadership, term } = raft;
  const refusal = fullStorageRefusal(raft);
  if (refusal !== null) {
    refuseProposals(raft, payloads.length, 0, refusal);
    return;
  }
  if (leadership === null) {
    const refusal = raft.halted ? "stopping" : "notLeader";
    if (raft.halted || !canForward) refuseProposals(raft, payloads.length, 0, refusal);
    else raft.outbox.proposals.push({ term, firstIndex: raft.log.last.index + 1, accepted: 0, refusal });
    return;
  }
  if (raft.transfer !== null) {
    refuseProposals(raft, payloads.length, 0, "transferring");
    return;
  }
  const first = raft.log.last.index + 1;
  const offered = Run.of(first, term, "command", payloads);
  const uncommittedBytes = leadership.uncommitted.bytes;
  const fitting = offered.countWithin(Math.max(0, raft.options.maxUncommittedBytes - uncommittedBytes));
  const accepted = uncommittedBytes === 0 ? Math.max(fitting, Math.min(1, offered.count)) : fitting;
  if (accepted > 0) {
    // Not `offered.slice`, which would keep the refused commands in memory too.
    const appended = Run.of(first, term, "command", payloads.slice(0, accepted));
    appendOwnEntries(raft, leadership, new Entries([appended]), "proposal");
    if (hasRemoteCaller || input.isUrgent === true) leadership.urgentCommitIndex = raft.log.last.index;
    if (!hasRemoteCaller) raft.emit({ type: "ProposalsAccepted", term, count: accepted, first });
  }
  if (accepted < payloads.length) refuseProposals(raft, payloads.length - accepted, accepted, "overloaded");
  else raft.outbox.proposals.push({ term, firstIndex: first, accepted, refusal: null });
}

function refuseProposals(
  raft: RaftState,
  count: number,
  accepted: number,
  refusal: NonNullable<ProposalOutcome["refusal"]>,
): void {
  raft.emit({ type: "ProposalRejected", term: raft.term, count, reason: refusal, leaderHint: raft.leaderId });
  raft.outbox.proposals.push({ term: raft.term, firstIndex: raft.log.last.index + 1 - accepted, accepted, refusal });
}

/**
 * Ends a leader's turn: moves the commit index, advances membership changes and reads, sends heartbeats and entries to
 * the peers, then advances a transfer of leadership.
 */
export function finishLeaderTurn(raft: RaftState, leadership: LeaderState): void {
  if (leadership.isCommitDue) commitByCounting(raft, leadership);
  advanceMembership(raft, leadership);
  confirmReads(raft, leadership);
  if (raft.now >= leadership.heartbeatDeadline) beginRound(raft, leadership); // not due if `confirmReads` began a round
  replicateToAll(raft, leadership);
  advanceTransfer(raft, leadership);
  if (!leadership.established && leadership.rounds.quorum > 0 && raft.commitIndex >= leadership.noopIndex) {
    leadership.established = true;
    raft.emit({ type: "LeadershipEstablished", term: raft.term, commitIndex: raft.commitIndex });
  }
  stepDownWhenRemoved(raft);
  campaignAfterFailedTransfer(raft);
}

/** The next time at which a leader must act even if no input arrives, monotonic ms. */
export function leaderWakeAt(raft: RaftState, leadership: LeaderState): number {
  return Math.min(
    leadership.heartbeatDeadline,
    leadership.commitNoticesDueAt,
    leadership.catchUpDueAt,
    leadership.leaseValid ? leadership.leaseDeadline : Infinity,
    checkQuorumDeadline(raft, leadership),
    changeDeadline(leadership),
  );
}
