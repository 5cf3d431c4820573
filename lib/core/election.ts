import { lacksCommitted } from "./commit-hints.js";
import { type Configuration, isVoter, priorityOf, type VoteResult, voteResult } from "./configuration.js";
import { isAtLeastAsUpToDate, type LogId, type NodeId } from "./entry.js";
import type { RoleChangeReason, VoteRejection } from "./events.js";
import { askIfRemoved, introduce, isOutsider } from "./identity.js";
import { invariant } from "./invariant.js";
import { becomeLeader } from "./leader.js";
import type { PreVoteReply, PreVoteRequest, VoteReply, VoteRequest } from "./messages.js";
import {
  advanceTerm,
  becomeFollower,
  endCandidacy,
  enterRole,
  reportPreVote,
  resetElectionTimer,
  setLeader,
} from "./roles.js";
import { plainLogId, type RaftState, visibleRole } from "./state.js";
import { isTransferringTo } from "./transfer.js";

/**
 * At the end of a turn: starts an election if the election timer ran out and this server may campaign (§5.2). The
 * election begins with a pre-vote.
 */
export function checkElectionTimeout(raft: RaftState): void {
  if (raft.role.type === "leader" || raft.now < raft.electionDeadline) return;
  const lateMs = raft.now - raft.electionDeadline;
  const timeoutMs = raft.electionTimeoutMs;
  resetElectionTimer(raft);
  if (!isStillNeeded(raft)) askIfRemoved(raft);
  // Wait until this server's term and vote are on disk. `waitForSlowDisks` then extends the timer.
  if (raft.termsWithoutLeader > 0 && !raft.durability.isHardStateDurable) return;
  if (raft.electionsPaused) raft.pausedTimeouts += 1;
  if (!mayCampaign(raft)) return;
  // If the timer ran late, the process may have been paused, and a heartbeat may be waiting unread. So this server
  // waits for one more timeout, but only once.
  if (lateMs >= raft.options.heartbeatIntervalMs && !raft.hasExtendedTimeout) {
    raft.hasExtendedTimeout = true;
    raft.emit({ type: "ElectionTimeoutExtended", term: raft.term, lateMs });
    return;
  }
  raft.hasExtendedTimeout = false;
  raft.emit({ type: "ElectionTimeoutElapsed", term: raft.term, timeoutMs });
  if (raft.isFirstToCampaign) askAgainSoon(raft);
  startPreVote(raft, "timeout");
}

/** True if this server may start an election without a request from the application. */
function mayCampaign(raft: RaftState): boolean {
  return isElectable(raft) && (!raft.electionsPaused || isLastResort(raft));
}

/** A server whose elections are paused gives the other voters this many election timeouts to elect a leader. */
const PAUSED_TIMEOUTS = 5;

/**
 * True if this server's elections are paused, but it has waited so long for a leader that it campaigns anyway. It must
 * do so, because it may be the only running voter whose log is new enough to win (§5.4.1).
 *
 * This function still returns true after the server has become leader. Such a leader is unfit (see `fitness.ts`), so it
 * hands over as soon as possible.
 */
export function isLastResort(raft: RaftState): boolean {
  return raft.pausedTimeouts > PAUSED_TIMEOUTS;
}

/**
 * Extends the election timer, so that slow disks can't make every election time out. Called once this server's term and
 * vote are durable. An election needs two disk syncs in a row: first on the candidate, then on the voters. To leave
 * time for the voters' sync, this server restarts its timer and adds `syncMs`, the time that its own sync took.
 *
 * Other servers may have slower disks, so the wait also grows as elections keep failing. Not counting `syncMs`, the
 * wait is one timeout in the first two terms without a leader, two timeouts in the third term, three in the fourth, and
 * so on.
 */
export function waitForSlowDisks(raft: RaftState, syncMs: number): void {
  if (raft.termsWithoutLeader === 0) return;
  const waitMs = syncMs + raft.electionTimeoutMs * Math.max(1, raft.termsWithoutLeader - 1);
  raft.electionDeadline = Math.max(raft.electionDeadline, raft.now + waitMs);
}

/** True if this server may become leader: `isStillNeeded` holds, and the server is not restoring a snapshot. */
function isElectable(raft: RaftState): boolean {
  return isStillNeeded(raft) && raft.restoring === null;
}

/**
 * True for a voter, and for a server whose removal from the voters is not committed yet. Thesis §4.2.2: "a server that
 * is not part of its own latest configuration should still start new elections, as it might still be needed until the
 * C_new entry is committed". Such a server has no vote in the latest configuration. If it wins, it leads until this
 * configuration is committed.
 *
 * For example, the voters change from a, b, c to c, d, e. The last entries of the logs are:
 *
 *     a, b:      joint configuration, final configuration
 *     c, d, e:   joint configuration
 *
 * The servers c, d and e still use the joint configuration. To win, they also need the votes of a majority of a, b and
 * c. But a and b refuse, because their own logs are longer. So only a or b can win.
 */
function isStillNeeded({ id, incarnation, isRemoved, configuration, membership: { preceding } }: RaftState): boolean {
  const isNeededIn = (each: Configuration): boolean => isVoter(each, id, incarnation);
  return !isRemoved && (isNeededIn(configuration) || (preceding !== null && isNeededIn(preceding.configuration)));
}

/**
 * When the connection to the leader breaks, one follower campaigns early (see `rescheduleElection`). It waits for the
 * shortest election timeout plus a margin. Without the margin, voters that heard from the leader slightly later would
 * still refuse to vote. This constant gives the margin as a fraction of `electionTimeoutMaxMs - electionTimeoutMinMs`.
 */
const FIRST_CANDIDATE_DELAY_SHARE = 1 / 8;

/**
 * Reschedules the election after the connection to the leader broke. If the leader's process died, all followers notice
 * at about the same time. So one of them can campaign early without splitting the vote:
 *
 * - The follower with the highest priority goes first. At equal priorities, the id that sorts first decides. This
 *   follower campaigns soon after the shortest election timeout, because the others would refuse to vote any sooner.
 * - The other followers move their random timeouts (§5.2) into the upper half of the range.
 *
 * If the leader is still alive, its next message starts an ordinary timeout again.
 */
export function rescheduleElection(raft: RaftState, lost: NodeId): void {
  const isFollowing = raft.role.type === "follower" && raft.leaderId === lost;
  if (!isFollowing || !mayCampaign(raft) || !raft.acceptsLeadership || raft.now >= raft.electionDeadline) return;
  const { electionTimeoutMinMs, electionTimeoutMaxMs } = raft.options;
  const startedAt = raft.electionDeadline - raft.electionTimeoutMs;
  raft.isFirstToCampaign = otherVoters(raft).every((id) => id === lost || !campaignsBefore(raft, id));
  if (raft.isFirstToCampaign) {
    const earliestDeadline = Math.max(startedAt + electionTimeoutMinMs, raft.now);
    const margin = FIRST_CANDIDATE_DELAY_SHARE * (electionTimeoutMaxMs - electionTimeoutMinMs);
    raft.electionDeadline = Math.min(earliestDeadline + margin, raft.electionDeadline);
  } else {
    raft.electionDeadline = (raft.electionDeadline + startedAt + electionTimeoutMaxMs) / 2;
  }
  raft.electionTimeoutMs = raft.electionDeadline - startedAt;
}

/** True if `other` has a higher priority than this server or, at equal priorities, the earlier id. */
function campaignsBefore({ id, configuration }: RaftState, other: NodeId): boolean {
  const difference = priorityOf(configuration, other) - priorityOf(configuration, id);
  return difference === 0 ? other < id : difference > 0;
}

/**
 * Schedules a second pre-vote after one heartbeat interval. The first pre-vote is early (see `rescheduleElection`), so
 * voters that heard from the leader a little later than this server may still refuse it.
 */
function askAgainSoon(raft: RaftState): void {
  raft.isFirstToCampaign = false;
  raft.electionTimeoutMs = raft.options.heartbeatIntervalMs;
  raft.electionDeadline = raft.now + raft.electionTimeoutMs;
}

export function handlePauseElections(raft: RaftState, paused: boolean): void {
  if (raft.electionsPaused === paused) return;
  raft.electionsPaused = paused;
  raft.pausedTimeouts = 0;
  raft.emit({ type: paused ? "ElectionsPaused" : "ElectionsResumed", term: raft.term, role: visibleRole(raft) });
}

/**
 * Starts an election because the application asks for one. Refuses if this server has recently heard from a leader.
 * That leader's lease relies on this server not voting, even for itself (thesis §6.4.1).
 */
export function handleCampaign(raft: RaftState): void {
  if (raft.role.type === "leader" || !isElectable(raft)) return;
  if (hearsALeader(raft)) {
    reportRejection(raft, raft.id, raft.term + 1, true, "leaderAlive");
    return;
  }
  resetElectionTimer(raft);
  startPreVote(raft, "requested");
}

/**
 * Starts an election because the leader transfers leadership to this server (thesis §3.10). No pre-vote is needed,
 * because the leader itself asked for the election.
 */
export function handleTimeoutNow(raft: RaftState, from: NodeId, term: number): void {
  const isFollowing = raft.role.type === "follower" && raft.leaderId === from && raft.term === term;
  if (isFollowing && mayCampaign(raft) && raft.acceptsLeadership) startElection(raft, "transfer", "transferred");
}

/**
 * At the end of a leader's turn: starts a new election if a transfer of leadership has failed after `timeoutNow` was
 * sent. That message may still arrive and let the target win at any moment, so this leader can't hold a lease for the
 * rest of its term. In a new term, the target ignores the message, and a lease is possible again.
 *
 * The vote requests are marked as a transfer, so that voters grant them despite having just heard from a leader. This
 * is safe because that leader is this server, which has given up its lease.
 */
export function campaignAfterFailedTransfer(raft: RaftState): void {
  if (raft.transfer !== null || raft.leadership?.isLeaseVoid !== true || raft.isStopping) return;
  // First finish the membership change under way, or its caller would get `leadershipLost`.
  if (raft.leadership.change !== null) return;
  becomeFollower(raft, raft.term, "transferFailed");
  startElection(raft, "transfer", "transferFailed");
}

/**
 * Steps down if this server leads. The server then declines leadership for a while, because a successor with a lower
 * priority would hand leadership straight back.
 */
export function handleStepDown(raft: RaftState): void {
  if (raft.role.type !== "leader") return;
  becomeFollower(raft, raft.term, "requested");
  const restMs = 2 * raft.options.electionTimeoutMaxMs;
  raft.electionDeadline += restMs;
  raft.noLeadershipBefore = raft.now + restMs;
}

/**
 * Asks all voters whether they would vote for this server. A pre-vote does not change their terms (thesis §9.6).
 */
function startPreVote(raft: RaftState, trigger: "timeout" | "requested"): void {
  const reason = trigger === "requested" ? "requested" : "electionTimeout";
  endCandidacy(raft, reason);
  setLeader(raft, null);
  const votes = new Map([[raft.id, true]]);
  enterRole(raft, { type: "preCandidate", votes, trigger }, reason);
  const term = raft.term + 1;
  const lastLog = plainLogId(raft.persistedLast);
  raft.emit({ type: "PreVoteStarted", term: raft.term, forTerm: term, lastLog });
  for (const peer of otherVoters(raft)) raft.send(peer, { type: "preVoteRequest", term, lastLog });
  concludePreVote(raft, votes, trigger);
}

/** Counts the reply to a pre-vote request. A refusal with a later term ends the pre-vote. */
export function handlePreVoteReply(raft: RaftState, from: NodeId, reply: PreVoteReply): void {
  if (!reply.granted && reply.term > raft.term) {
    becomeFollower(raft, reply.term, "higherTerm");
    return;
  }
  if (raft.role.type !== "preCandidate" || (reply.granted && reply.term !== raft.term + 1)) return;
  raft.role.votes.set(from, reply.granted);
  raft.emit({ type: "VoteReceived", term: raft.term, from, granted: reply.granted, preVote: true });
  concludePreVote(raft, raft.role.votes, raft.role.trigger);
}

function concludePreVote(raft: RaftState, votes: ReadonlyMap<NodeId, boolean>, trigger: "timeout" | "requested"): void {
  const result = resultOf(raft, votes);
  if (result === "lost") becomeFollower(raft, raft.term, "electionLost");
  if (result !== "won") return;
  reportPreVote(raft, votes, true);
  startElection(raft, trigger, "preVoteWon");
}

/**
 * No quorum elects a server that knows its own log to lack a committed entry. The server still asks for pre-votes,
 * because the answers tell it the current term, and whether it was removed.
 */
function resultOf(raft: RaftState, votes: ReadonlyMap<NodeId, boolean>): VoteResult {
  const result = voteResult(raft.configuration, (id) => votes.get(id));
  return result === "won" && lacksCommitted(raft, raft.persistedLast) ? "lost" : result;
}

/**
 * "Increment currentTerm, vote for self, reset election timer, send RequestVote RPCs to all other servers" (figure 2).
 * This server sends the requests and counts its own vote only once term and vote are durable.
 */
function startElection(raft: RaftState, trigger: "timeout" | "requested" | "transfer", reason: RoleChangeReason): void {
  invariant(raft.leadership === null, () => `this server would campaign while it leads term ${raft.term}`);
  setLeader(raft, null);
  advanceTerm(raft, raft.term + 1, raft.id, "election");
  const isTransfer = trigger === "transfer";
  enterRole(raft, { type: "candidate", votes: new Map(), startedAt: raft.now }, reason);
  resetElectionTimer(raft);
  const lastLog = plainLogId(raft.persistedLast);
  raft.emit({ type: "ElectionStarted", term: raft.term, trigger, lastLog });
  for (const peer of otherVoters(raft))
    raft.sendWhenDurable(peer, { type: "voteRequest", term: raft.term, lastLog, transfer: isTransfer });
}

/** Counts a candidate's vote for itself, once term and vote are on disk. */
export function countOwnVote(raft: RaftState): void {
  const { persistedTerm, persistedVote } = raft.durability;
  if (persistedTerm === raft.term && persistedVote === raft.id) countVote(raft, raft.id, true);
}

/** Counts a vote (§5.2). A reply with a later term ends the candidacy. */
export function handleVoteReply(raft: RaftState, from: NodeId, reply: VoteReply): void {
  if (reply.term > raft.term) {
    becomeFollower(raft, reply.term, "higherTerm");
    return;
  }
  if (raft.role.type !== "candidate" || reply.term !== raft.term) return;
  raft.emit({ type: "VoteReceived", term: raft.term, from, granted: reply.granted, preVote: false });
  countVote(raft, from, reply.granted);
}

function countVote(raft: RaftState, from: NodeId, granted: boolean): void {
  if (raft.role.type !== "candidate") return;
  const { votes, startedAt } = raft.role;
  if (!votes.has(from)) votes.set(from, granted);
  const result = resultOf(raft, votes);
  if (result === "lost") becomeFollower(raft, raft.term, "electionLost");
  if (result !== "won") return;
  raft.emit({ type: "ElectionWon", term: raft.term, durationMs: raft.now - startedAt });
  becomeLeader(raft);
}

function otherVoters(raft: RaftState): NodeId[] {
  const { voters, votersOutgoing } = raft.configuration;
  return [...new Set([...voters, ...votersOutgoing])].filter((id) => id !== raft.id);
}

/**
 * Replies whether this server would vote for the sender in the requested term. Changes no state. Refusals are sent too,
 * so that a sender with an old term learns the current term.
 */
export function handlePreVoteRequest(raft: RaftState, from: NodeId, request: PreVoteRequest): void {
  if (isOutsider(raft, from)) introduce(raft, from, false); // tells `from` that it was removed
  const rejection = preVoteRejection(raft, request);
  if (rejection === null) {
    raft.emit({ type: "VoteGranted", term: raft.term, to: from, forTerm: request.term, preVote: true });
    raft.sendWhenDurable(from, { type: "preVoteReply", term: request.term, granted: true });
  } else {
    reportRejection(raft, from, request.term, true, rejection);
    raft.sendWhenDurable(from, { type: "preVoteReply", term: raft.term, granted: false });
  }
}

function preVoteRejection(raft: RaftState, request: PreVoteRequest): VoteRejection | null {
  if (request.term <= raft.term) return "staleTerm";
  if (hearsALeader(raft)) return "leaderAlive";
  return logRejection(raft, request.lastLog);
}

/** The election restriction (§5.4.1), and its extension to what other members have committed. */
function logRejection(raft: RaftState, lastLog: LogId): VoteRejection | null {
  if (!isAtLeastAsUpToDate(lastLog, raft.persistedLast)) return "logBehind";
  return lacksCommitted(raft, lastLog) ? "lacksCommitted" : null;
}

/**
 * Answers RequestVote (figure 2, §5.4.1). Does not check whether the candidate is a member, or whether this server is a
 * voter, because this server may not have received the latest configuration yet (thesis §4.1).
 */
export function handleVoteRequest(raft: RaftState, from: NodeId, request: VoteRequest): void {
  if (request.term >= raft.term && !request.transfer && hearsALeader(raft)) {
    refuseVote(raft, from, request, "leaderAlive");
    return;
  }
  if (request.term > raft.term)
    becomeFollower(raft, request.term, isTransferringTo(raft, from) ? "transferred" : "higherTerm");
  const rejection = voteRejection(raft, from, request);
  if (rejection !== null) {
    refuseVote(raft, from, request, rejection);
    return;
  }
  if (raft.role.type === "preCandidate") becomeFollower(raft, raft.term, "votedForOther");
  if (raft.votedFor !== from) {
    raft.votedFor = from;
    raft.durability.stageHardState(false);
  }
  resetElectionTimer(raft);
  raft.emit({ type: "VoteGranted", term: raft.term, to: from, forTerm: request.term, preVote: false });
  raft.sendWhenDurable(from, { type: "voteReply", term: raft.term, granted: true });
}

function voteRejection(raft: RaftState, from: NodeId, request: VoteRequest): VoteRejection | null {
  if (request.term < raft.term) return "staleTerm";
  if (raft.votedFor !== null && raft.votedFor !== from) return "alreadyVoted";
  if (raft.leaderId !== null) return "leaderAlive";
  return logRejection(raft, request.lastLog);
}

function refuseVote(raft: RaftState, from: NodeId, request: VoteRequest, reason: VoteRejection): void {
  reportRejection(raft, from, request.term, false, reason);
  raft.sendWhenDurable(from, { type: "voteReply", term: raft.term, granted: false });
}

function reportRejection(raft: RaftState, to: NodeId, forTerm: number, preVote: boolean, reason: VoteRejection): void {
  raft.emit({ type: "VoteRejected", term: raft.term, to, forTerm, preVote, reason });
}

/**
 * True if this server heard from a leader less than the shortest election timeout ago (thesis §4.2.3, §6.4.1). The
 * leader's lease relies on this server refusing all vote requests during that time, even those with a later term. The
 * only exception is an election for a transfer of leadership. After a restart, this function returns true until
 * `noVoteBefore`, because the server may have heard from a leader just before it went down. On a leader, it always
 * returns true.
 */
function hearsALeader(raft: RaftState): boolean {
  if (raft.role.type === "leader" || raft.now < raft.noVoteBefore) return true;
  return raft.now - raft.lastLeaderContactAt < raft.options.electionTimeoutMinMs;
}
