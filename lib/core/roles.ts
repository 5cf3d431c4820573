import type { NodeId, Term } from "./entry.js";
import type { EventBodies, LeadershipLossReason, RoleChangeReason } from "./events.js";
import { invariant } from "./invariant.js";
import { setLease, storePromise } from "./lease.js";
import { abandonChanges } from "./reconfiguration.js";
import { Following, type LeaderState, type RaftState, type RoleState, visibleRole } from "./state.js";
import { concludeTransfer, leaveTransferToNextLeader } from "./transfer.js";

/**
 * "If RPC request or response contains term T > currentTerm: set currentTerm = T, convert to follower" (figure 2). A
 * candidate also becomes a follower when it gets a message from the leader of its own term.
 */
export function becomeFollower(raft: RaftState, term: Term, reason: RoleChangeReason): void {
  invariant(term >= raft.term, () => `term would go back from ${raft.term} to ${term}`);
  endCandidacy(raft, reason);
  if (raft.role.type !== "follower") enterRole(raft, { type: "follower" }, reason);
  if (term > raft.term) {
    setLeader(raft, null);
    advanceTerm(raft, term, null, "message");
  }
}

/**
 * Enters a role and reports the change. An outgoing leader first refuses its pending reads, gives up its lease and
 * stops replicating.
 */
export function enterRole(raft: RaftState, role: RoleState, reason: RoleChangeReason): void {
  const from = visibleRole(raft);
  if (raft.leadership !== null && role.type !== "leader") endLeadership(raft, raft.leadership, reason);
  raft.role = role;
  const to = visibleRole(raft);
  if (from !== to) raft.emit({ type: "RoleChanged", term: raft.term, from, to, reason });
}

/** Enters a later term. `votedFor` is this server's vote in the new term; null if it has not voted. */
export function advanceTerm(raft: RaftState, term: Term, votedFor: NodeId | null, cause: "election" | "message"): void {
  const from = raft.term;
  raft.term = term;
  raft.votedFor = votedFor;
  raft.following = new Following();
  raft.termsWithoutLeader += 1;
  raft.durability.stageHardState(true);
  // `promiseMs` must be on disk before the first reply to a leader (see `lease.ts`). Writing it together with the term
  // saves a disk sync.
  storePromise(raft);
  raft.emit({ type: "TermAdvanced", term, from, to: term, cause });
}

/** Records who leads; null if no leader is known. */
export function setLeader(raft: RaftState, leaderId: NodeId | null): void {
  const previousLeaderId = raft.leaderId;
  if (previousLeaderId === leaderId) return;
  raft.leaderId = leaderId;
  if (leaderId !== null) {
    raft.termsWithoutLeader = 0;
    const { lastLeaderId } = raft;
    raft.lastLeaderId = leaderId;
    raft.emit({ type: "NewLeader", term: raft.term, leaderId, previousLeaderId: lastLeaderId });
    concludeTransfer(raft, leaderId);
  } else if (previousLeaderId !== null) {
    raft.emit({ type: "LeaderLost", term: raft.term, previousLeaderId });
  }
}

/**
 * Starts a new, random election timeout (§5.2). The timeout never ends before `noVoteBefore`, because the server would
 * then campaign and vote for itself. A restarted server must not vote that early: a leader's lease may still be valid.
 *
 * The timeout of an unfit server ends just after the longest timeout of a fit one. So it campaigns only if no fit voter
 * has won, and a cluster of unfit servers still elects a leader soon. Paused elections have a longer wait of their own.
 */
export function resetElectionTimer(raft: RaftState): void {
  const { electionTimeoutMinMs, electionTimeoutMaxMs } = raft.options;
  const randomMs = raft.random.between(electionTimeoutMinMs, electionTimeoutMaxMs);
  const goesLast = raft.fitness.reason !== null && !raft.electionsPaused;
  raft.electionTimeoutMs = goesLast ? electionTimeoutMaxMs + (randomMs - electionTimeoutMinMs) / 2 : randomMs;
  raft.electionDeadline = Math.max(raft.now, raft.noVoteBefore - electionTimeoutMinMs) + raft.electionTimeoutMs;
}

/** Reports that this server's candidacy or pre-vote ended without success. Does nothing in other roles. */
export function endCandidacy(raft: RaftState, reason: RoleChangeReason): void {
  if (raft.role.type === "candidate")
    raft.emit({ type: "ElectionLost", term: raft.term, reason: electionLossReason(reason) });
  else if (raft.role.type === "preCandidate") reportPreVote(raft, raft.role.votes, false);
}

export function reportPreVote(raft: RaftState, votes: ReadonlyMap<NodeId, boolean>, granted: boolean): void {
  const by = [...votes.keys()].filter((id) => votes.get(id) === true);
  const against = [...votes.keys()].filter((id) => votes.get(id) === false);
  raft.emit({ type: "PreVoteConcluded", term: raft.term, granted, by, against });
}

function endLeadership(raft: RaftState, leadership: LeaderState, reason: RoleChangeReason): void {
  for (const { id } of [...leadership.waitingReads, ...leadership.confirmingReads])
    raft.outbox.reads.push({ id, index: 0, refusal: "leadershipLost" });
  abandonChanges(raft, leadership);
  leaveTransferToNextLeader(raft);
  setLease(raft, leadership, false);
  for (const peer of leadership.peers.keys())
    raft.emit({ type: "ReplicationStopped", term: raft.term, peer, reason: "leadershipLost" });
  raft.emit({ type: "LeadershipLost", term: raft.term, reason: leadershipLossReason(reason) });
  setLeader(raft, null);
  resetElectionTimer(raft);
}

function leadershipLossReason(reason: RoleChangeReason): LeadershipLossReason {
  switch (reason) {
    case "quorumLost":
    case "transferred":
    case "transferFailed":
    case "requested":
    case "stopped":
    case "fatalError":
      return reason;
    case "membership":
      return "removed";
    default:
      return "higherTerm";
  }
}

function electionLossReason(reason: RoleChangeReason): EventBodies["ElectionLost"]["reason"] {
  switch (reason) {
    case "electionTimeout":
      return "timeout";
    case "electionLost":
      return "rejected";
    case "leaderDiscovered":
      return "otherLeader";
    case "requested":
      return "requested";
    case "stopped":
    case "fatalError":
      return "stopped";
    default:
      return "higherTerm";
  }
}
