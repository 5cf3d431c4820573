/**
 * Membership changes (§6, thesis chapter 4). A configuration is in force as soon as it is in the log. A change that
 * alters the voters goes through a joint configuration, in which both the old and the new majority decide.
 */
import {
  type Configuration,
  encodeConfiguration,
  incarnationOf,
  isJoint,
  isVoter,
  majorityOf,
  membersOf,
} from "./configuration.js";
import { Entries } from "./entries.js";
import type { Entry, Incarnation, LogIndex, NodeId } from "./entry.js";
import type { Role } from "./events.js";
import { awaitedMembers, labelledIn, withLabels } from "./history-conflict.js";
import { isReplaced } from "./identity.js";
import { invariant } from "./invariant.js";
import { appendOwnEntries, syncPeers } from "./leader.js";
import { afterJoint, jointOf, type Plan, planChange } from "./membership.js";
import { isBeforeMove } from "./move.js";
import type { HeldBackReason, PeerProgress } from "./progress.js";
import { becomeFollower } from "./roles.js";
import { type LeaderState, type RaftState, visibleRole } from "./state.js";
import { bestSuccessor } from "./transfer.js";
import type { ChangeMembershipInput } from "./turn.js";
import { hasAgreedFormat, raisedVersions, versionsOf, withVersions } from "./versions.js";

/** After this many slow attempts to catch up (see `promoteCaughtUp`), the leader emits `LearnerHeldBack`. */
const SLOW_ROUNDS_BEFORE_REPORT = 10;

const MAX_WAITING_CHANGES = 100;

export const NOT_IN_TIME = "it was not completed in time";

/** A membership change whose caller is still waiting for an answer. */
export interface WaitingChange extends ChangeMembershipInput {
  /** The commit index when the change was requested, or the index of the leader's no-op entry if that is higher. */
  readonly committed: LogIndex;
  /**
   * The round of heartbeats that was current when the change was requested. A server counts as up only if it answers a
   * later round.
   */
  readonly round: number;
  /** The time by which the caller must get an answer, in monotonic ms. */
  readonly deadline: number;
  /** The final configuration of the change. Null until the first entry of the change is appended. */
  target: Configuration | null;
}

/**
 * Queues a membership change, which `advanceMembership` begins later. The caller gets an answer when the change is
 * refused or times out, when its final configuration is committed, or when this server loses its leadership.
 */
export function handleChangeMembership(raft: RaftState, input: ChangeMembershipInput): void {
  const { leadership } = raft;
  const { id, timeoutMs = Infinity } = input;
  if (leadership === null) return answerChange(raft, { id, target: null }, "notLeader");
  if (leadership.waitingChanges.length === MAX_WAITING_CHANGES)
    return answerChange(raft, { id, target: null }, `${MAX_WAITING_CHANGES} changes are waiting already; retry later`);
  leadership.waitingChanges.push({
    ...input,
    committed: Math.max(raft.commitIndex, leadership.noopIndex),
    round: leadership.rounds.current,
    deadline: raft.now + timeoutMs,
    target: null,
  });
}

/** Drops a waiting change whose caller has given up. */
export function handleWithdrawChange(raft: RaftState, id: number): void {
  const waiting = raft.leadership?.waitingChanges ?? [];
  const change = waiting.find((each) => each.id === id);
  if (change === undefined) return;
  waiting.splice(waiting.indexOf(change), 1);
  answerChange(raft, change, "the caller has given up");
}

/** Answers all membership changes, because this server's leadership ends. */
export function abandonChanges(raft: RaftState, { change, waitingChanges }: LeaderState): void {
  for (const each of change === null ? waitingChanges : [change, ...waitingChanges])
    answerChange(raft, each, each.target === null ? "notLeader" : "leadershipLost");
}

/** Answers a membership change. `refusal` is null if the change succeeded. */
function answerChange(
  raft: RaftState,
  { id, target }: Pick<WaitingChange, "id" | "target">,
  refusal: string | null,
): void {
  const { index, configuration } = raft.membership.effective;
  const hasBegun = target !== null;
  if (refusal !== null && !hasBegun) raft.emit({ type: "MembershipRejected", term: raft.term, reason: refusal });
  raft.outbox.membershipOutcomes.push({ id, index, configuration, refusal, hasBegun });
}

function appendConfiguration(
  raft: RaftState,
  leadership: LeaderState,
  configuration: Configuration,
  versions = versionsOf(raft.configuration),
): void {
  // Otherwise two configurations could each have a majority that the other one does not overlap (thesis §4.1).
  invariant(
    raft.commitIndex >= Math.max(leadership.noopIndex, raft.membership.effective.index),
    () => "a configuration would be appended before the previous one and an entry of this term are committed",
  );
  const index = raft.log.last.index + 1;
  const labelled = withLabels(configuration, awaitsMembers(raft, leadership) ? labelledIn(raft.configuration) : []);
  const payload = encodeConfiguration(withIncarnations(raft, leadership, withVersions(labelled, versions)));
  const entry: Entry = { index, term: raft.term, kind: "configuration", payload };
  appendOwnEntries(raft, leadership, Entries.of([entry]), "membership");
  leadership.urgentCommitIndex = index;
  leadership.isCommitDue = true; // with the new voters, more entries may already be on a quorum
}

/** See `history-conflict.ts`. A learner that won't be promoted has joined once it holds an entry. */
function awaitsMembers({ configuration }: RaftState, { peers }: LeaderState): boolean {
  const hasJoined = (id: NodeId): boolean => !configuration.nodes[id]?.autoPromote && (peers.get(id)?.match ?? 0) > 0;
  return awaitedMembers(configuration, hasJoined).length > 0;
}

/**
 * Adds each voter's incarnation to the configuration. An incarnation is the random number that identifies a server's
 * data (see `identity.ts`). For a new voter, the leader takes the number from the replies that the server sent as a
 * learner.
 */
function withIncarnations(raft: RaftState, leadership: LeaderState, configuration: Configuration): Configuration {
  const { identity } = raft.configuration;
  if (identity === undefined) return configuration;
  const incarnations: Record<NodeId, Incarnation> = {};
  for (const id of [...configuration.voters, ...configuration.votersOutgoing]) {
    const current = id === raft.id ? raft.incarnation : (leadership.peers.get(id)?.incarnation ?? 0);
    const incarnation = incarnationOf(raft.configuration, id) || current;
    if (incarnation !== 0) incarnations[id] = incarnation;
  }
  const moves = Math.max(identity.moves ?? 0, raft.move?.number ?? 0);
  return { ...configuration, identity: { ...identity, incarnations, ...(moves === 0 ? {} : { moves }) } };
}

/**
 * At the end of a leader's turn: continues the membership change under way, or begins the next one. Once a joint
 * configuration is committed, appends the final configuration, even if an earlier leader began the change. The leader
 * also changes the membership by itself: it demotes a voter that has lost its data, and promotes a learner that has
 * caught up.
 *
 * Once the target of a transfer was told to campaign, the leader appends nothing (thesis §3.10). The target would lack
 * the new entry and lose its election, and the cluster would have no leader for an election timeout. The exception is
 * a requested change that removes or demotes the target, because such a change aborts the transfer.
 */
export function advanceMembership(raft: RaftState, leadership: LeaderState): void {
  const { effective } = raft.membership;
  const isCommitted = raft.commitIndex >= leadership.noopIndex && effective.index <= raft.commitIndex;
  const mayAppend = raft.transfer?.isSent !== true;
  const isWaitOver = awaitedMembers(effective.configuration).length > 0 && !awaitsMembers(raft, leadership);
  if (isCommitted && isJoint(effective.configuration)) {
    if (mayAppend) appendConfiguration(raft, leadership, afterJoint(effective.configuration));
  } else if (isCommitted && isBeforeMove(effective.configuration, raft.move)) {
    // An operator has set new addresses that are not in the log yet (see `move.ts`).
    if (mayAppend) appendConfiguration(raft, leadership, effective.configuration);
  } else if (isCommitted && mayAppend && !leadership.change && (isWaitOver || hasUnlistedVoter(raft, leadership))) {
    appendConfiguration(raft, leadership, effective.configuration);
  } else if (isCommitted) {
    if (leadership.change !== null) answerChange(raft, leadership.change, null);
    leadership.change = null;
    if (!isVoter(effective.configuration, raft.id)) return; // `stepDownWhenRemoved` follows in this turn
    const hasDemoted = mayAppend && demoteEmptied(raft, leadership);
    if (!hasDemoted && !beginNextChange(raft, leadership) && !raiseVersions(raft, leadership))
      promoteCaughtUp(raft, leadership);
  }
  if (raft.now >= changeDeadline(leadership)) expireChanges(raft, leadership);
}

/**
 * True if the leader knows the incarnation of a voter, but the configuration lacks it, as after a migration. Until it is
 * listed, nobody would notice if that voter lost its data.
 */
function hasUnlistedVoter({ configuration, id, incarnation }: RaftState, { peers }: LeaderState): boolean {
  if (configuration.identity === undefined) return false;
  for (const voter of configuration.voters) {
    if (incarnationOf(configuration, voter) !== 0) continue;
    if ((voter === id ? incarnation : (peers.get(voter)?.incarnation ?? 0)) !== 0) return true;
  }
  return false;
}

/** The earliest deadline of the running change and the queued changes, monotonic ms. */
export function changeDeadline({ change, waitingChanges }: LeaderState): number {
  return waitingChanges.reduce((earliest, { deadline }) => Math.min(earliest, deadline), change?.deadline ?? Infinity);
}

function expireChanges(raft: RaftState, leadership: LeaderState): void {
  const { change } = leadership;
  if (change !== null && raft.now >= change.deadline) {
    answerChange(raft, change, NOT_IN_TIME);
    leadership.change = null;
  }
  const late = leadership.waitingChanges.filter(({ deadline }) => raft.now >= deadline);
  leadership.waitingChanges = leadership.waitingChanges.filter(({ deadline }) => raft.now < deadline);
  for (const each of late)
    answerChange(
      raft,
      each,
      each.target === null
        ? "an earlier change or a change of the leader is still under way; retry later"
        : NOT_IN_TIME,
    );
}

/**
 * Begins the oldest queued change. If this change must be refused, tries the next change. Servers that are not members
 * yet join as learners first, and the change stays queued until they are ready to become voters (see `obstacleOf`).
 * Returns true if the change has appended a configuration, in this turn or an earlier one.
 */
function beginNextChange(raft: RaftState, leadership: LeaderState): boolean {
  for (let next = leadership.waitingChanges[0]; next !== undefined; next = leadership.waitingChanges[0]) {
    const plan = next.target === null ? planNext(raft, next) : { target: next.target };
    if ("refusal" in plan) {
      leadership.waitingChanges.shift();
      answerChange(raft, next, plan.refusal);
      continue;
    }
    const { target } = plan;
    const { learners, nodes } = raft.configuration;
    const newcomers = target.voters.filter((id) => !Object.hasOwn(nodes, id));
    // While a successor campaigns, a new entry would make it lose. So the change waits, unless its next entry takes the
    // successor's vote away and thereby aborts the transfer. An entry that only adds newcomers does not.
    const successor = raft.transfer?.isSent === true ? raft.transfer.to : null;
    if (successor !== null && (target.voters.includes(successor) || newcomers.length > 0)) return next.target !== null;
    if (newcomers.length > 0) {
      next.target = target;
      const added = { learners: [...learners, ...newcomers].sort(), nodes: { ...nodes } };
      // Turn off automatic promotion. With it, the newcomers would become voters even if the change timed out, and the
      // change would be half applied.
      for (const id of newcomers) added.nodes[id] = { address: "", ...target.nodes[id], autoPromote: false };
      appendConfiguration(raft, leadership, { ...raft.configuration, ...added });
      return true;
    }
    const obstacle = obstacleOf(raft, leadership, next, target);
    if (obstacle !== null && raft.now < next.deadline) {
      // Only an answer to a new round of heartbeats shows that a server is up, so begin such a round at once.
      if (leadership.rounds.current === next.round) leadership.heartbeatDeadline = raft.now;
      return next.target !== null;
    }
    leadership.waitingChanges.shift();
    if (obstacle === null) {
      leadership.change = { ...next, target };
      appendConfiguration(raft, leadership, jointOf(raft.configuration, target));
      return true;
    }
    answerChange(
      raft,
      next,
      next.target === null ? obstacle : `the new servers stay learners, and nothing else has changed; ${obstacle}`,
    );
  }
  return false;
}

function planNext({ membership }: RaftState, { change, expected }: WaitingChange): Plan {
  const { configuration, index } = membership.effective;
  if (expected !== null && expected !== index)
    return { refusal: `the configuration is at index ${index}, not ${expected}` };
  return planChange(configuration, change);
}

/**
 * Returns why a change can't begin yet; null if it can. The check keeps a change from leaving the cluster unable to
 * commit. A server is "ready" if it answers and holds the committed entries. These servers must be ready:
 *
 * - every added voter,
 * - a majority of the old voters,
 * - a majority of the new voters.
 *
 * A voter whose address is being changed counts toward neither majority, because the new address may be wrong.
 */
function obstacleOf(
  raft: RaftState,
  leadership: LeaderState,
  { committed, round, force = false }: WaitingChange,
  { voters, nodes }: Configuration,
): string | null {
  const current = raft.configuration;
  const added = voters.filter((id) => !current.voters.includes(id));
  // The configuration must list each new voter's incarnation (see `withIncarnations`), and the leader learns this
  // number only from the voter's replies. So even a change with `force` must wait for a reply.
  const unknown = added.filter((id) => leadership.peers.get(id)?.incarnation === 0);
  if (current.identity !== undefined && unknown.length > 0)
    return `no answer from ${unknown.join(", ")}; check that each runs at its address and belongs to no other cluster`;
  const older = added.filter((id) => !hasAgreedFormat(raft, id));
  if (older.length > 0)
    return `${older.join(", ")} did not report format ${versionsOf(current).format}, which the cluster uses; check that each runs, and upgrade its rxraft`;
  const isMoved = (id: NodeId): boolean =>
    Object.hasOwn(nodes, id) && nodes[id]?.address !== current.nodes[id]?.address;
  const hasSameVoters = added.length === 0 && voters.length === current.voters.length;
  if (force || (hasSameVoters && (voters.length === 1 || !voters.some(isMoved)))) return null;

  const isReady = (id: NodeId): boolean => {
    const peer = leadership.peers.get(id);
    return (
      id === raft.id ||
      (peer !== undefined && isInTouch(raft, peer) && peer.ackedRound > round && peer.match >= committed)
    );
  };
  const counts = (id: NodeId): boolean => isReady(id) && !isMoved(id);
  if (added.every(isReady) && isMajority(voters, counts) && isMajority(current.voters, counts)) return null;
  const reasons = [...current.voters, ...added]
    .filter((id) => !counts(id))
    .map((id) => `${id} ${isMoved(id) ? "gets an untested address" : "is down or lacks committed entries"}`);
  return (
    `with the voters ${voters.join(", ")}, the cluster might lose its majority: ${reasons.join(", ")}. ` +
    "Start or remove servers that are down first, and move less than half of the voters at a time; `force` skips this check"
  );
}

/**
 * If a voter has lost its data, demotes it to a learner, so that it can receive the log again. Does nothing until
 * enough other voters answer to form a majority. Without that majority, the demotion could not be committed. Returns
 * true if the demotion has begun.
 */
function demoteEmptied(raft: RaftState, leadership: LeaderState): boolean {
  const { configuration } = raft;
  const { voters, learners, nodes } = configuration;
  let emptied: NodeId | undefined;
  for (const { id, match, incarnation } of leadership.peers.values())
    if (match === 0 && isReplaced(configuration, id, incarnation)) emptied ??= id;
  if (emptied === undefined || !hasMajority(raft, leadership, voters)) return false;
  const target = {
    ...configuration,
    voters: voters.filter((id) => id !== emptied),
    learners: [...learners, emptied].sort(),
    nodes: { ...nodes, [emptied]: { address: "", ...nodes[emptied], autoPromote: true } },
  };
  appendConfiguration(raft, leadership, jointOf(configuration, target));
  return true;
}

/** Appends higher versions, if a member asks for them and all members read them. Returns true if it has. */
function raiseVersions(raft: RaftState, leadership: LeaderState): boolean {
  const raised = raft.transfer === null ? raisedVersions(raft) : null;
  if (raised !== null) appendConfiguration(raft, leadership, raft.configuration, raised);
  return raised !== null;
}

/**
 * Promotes a learner that has caught up. Progress is measured in rounds (thesis §4.2.1), which are unrelated to the
 * rounds of heartbeats. At the start of a round, the leader notes its own last entry. The round ends when the learner
 * has this entry. If a round takes less than the shortest election timeout, the learner has caught up.
 *
 * In the thesis, the leader gives up after a fixed number of slow rounds. This leader keeps trying, because no caller
 * waits for the promotion. It only reports why the learner is not promoted yet.
 */
function promoteCaughtUp(raft: RaftState, leadership: LeaderState): void {
  if (raft.transfer !== null) return; // a new entry would delay the transfer
  for (const learner of raft.configuration.learners) {
    const peer = leadership.peers.get(learner);
    if (peer === undefined || raft.configuration.nodes[learner]?.autoPromote !== true) continue;
    if (peer.catchUp === null) {
      peer.catchUp = { target: raft.log.last.index, startedAt: raft.now, rounds: 1 };
    } else if (peer.match >= peer.catchUp.target) {
      const isClose = raft.now - peer.catchUp.startedAt < raft.options.electionTimeoutMinMs;
      const isReadable = hasAgreedFormat(raft, learner);
      if (
        isClose &&
        isReadable &&
        peer.match > 0 &&
        hasMajority(raft, leadership, [...raft.configuration.voters, learner])
      ) {
        promote(raft, leadership, learner);
        return;
      }
      const { rounds } = peer.catchUp;
      if (isClose)
        reportHeldBack(raft, peer, isReadable || peer.match === 0 ? "quorumOutOfTouch" : "olderFormat", rounds);
      else if (rounds >= SLOW_ROUNDS_BEFORE_REPORT) reportHeldBack(raft, peer, "slow", rounds);
      peer.catchUp = { target: raft.log.last.index, startedAt: raft.now, rounds: isClose ? rounds : rounds + 1 };
    }
  }
}

/** True if a majority of these voters answers. */
function hasMajority(raft: RaftState, leadership: LeaderState, voters: readonly NodeId[]): boolean {
  return isMajority(voters, (id) => id === raft.id || isInTouch(raft, leadership.peers.get(id)));
}

function isMajority(voters: readonly NodeId[], holds: (id: NodeId) => boolean): boolean {
  return voters.filter(holds).length >= majorityOf(voters.length);
}

/**
 * True if the peer has answered within the shortest election timeout, and its address works. An answer alone does not
 * prove that the address works, because the answer may have come over a connection that the peer opened.
 */
function isInTouch(raft: RaftState, peer: PeerProgress | undefined): boolean {
  if (peer === undefined || raft.unreachable.has(peer.id)) return false;
  return (peer.lastContactAt ?? -Infinity) >= raft.now - raft.options.electionTimeoutMinMs;
}

function promote(raft: RaftState, leadership: LeaderState, learner: NodeId): void {
  const plan = planChange(raft.configuration, { promote: [learner] });
  if ("refusal" in plan) return;
  appendConfiguration(raft, leadership, jointOf(raft.configuration, plan.target));
  raft.emit({ type: "LearnerPromoted", term: raft.term, learner, index: raft.log.last.index });
}

function reportHeldBack(raft: RaftState, peer: PeerProgress, reason: HeldBackReason, rounds: number): void {
  if (peer.heldBack === reason) return;
  peer.heldBack = reason;
  raft.emit({ type: "LearnerHeldBack", term: raft.term, learner: peer.id, reason, rounds });
}

/**
 * Makes a leader step down if it is not a voter in the committed configuration (§6). It first tells the best successor
 * to campaign.
 */
export function stepDownWhenRemoved(raft: RaftState): void {
  const { effective } = raft.membership;
  if (raft.leadership === null || effective.index > raft.commitIndex || isVoter(effective.configuration, raft.id))
    return;
  const successor = bestSuccessor(raft, raft.leadership);
  if (successor !== null) raft.send(successor.id, { type: "timeoutNow", term: raft.term });
  becomeFollower(raft, raft.term, "membership");
}

/**
 * True if a change of the voters is under way and may be unable to end without this server. A joint configuration needs
 * two majorities, so it may not survive a stop that both the old and the new voters would survive.
 *
 * A leader is needed until the final configuration is committed. A follower is needed until it has stored the last
 * configuration in which it votes. It must not wait for more: the leader tells a removed server nothing further.
 */
export function isNeededForChange(raft: RaftState): boolean {
  const { effective, committed } = raft.membership;
  const { configuration } = effective;
  if (!isJoint(configuration) && !isJoint(committed.configuration)) return false;
  if (raft.leadership !== null) return true;
  if (raft.isRemoved || !isVoter(configuration, raft.id, raft.incarnation)) return false;
  const awaitsFinal = isJoint(configuration) && configuration.voters.includes(raft.id);
  return awaitsFinal || raft.durability.persistedIndex < effective.index;
}

/** Puts a configuration in force as soon as its entry is appended (thesis §4.1). */
export function adoptConfiguration(raft: RaftState, index: LogIndex, configuration: Configuration): void {
  const role = visibleRole(raft);
  raft.membership.append(index, configuration);
  const entryTerm = raft.log.idAt(index).term;
  const joint = isJoint(configuration);
  raft.emit({ type: "MembershipAppended", term: raft.term, configuration, index, entryTerm, joint });
  followConfiguration(raft, role);
}

/** Falls back to an earlier configuration if truncating the log has removed the one in force. */
export function revertConfigurations(raft: RaftState, after: LogIndex): void {
  const role = visibleRole(raft);
  if (!raft.membership.truncateAfter(after)) return;
  const { index, configuration } = raft.membership.effective;
  raft.emit({ type: "MembershipReverted", term: raft.term, configuration, index });
  followConfiguration(raft, role);
}

/**
 * Called after another configuration came into force. Reports a change between follower and learner, and updates the
 * leader's peers and the list of unreachable members.
 */
export function followConfiguration(raft: RaftState, previousRole: Role): void {
  const members = membersOf(raft.configuration);
  for (const id of raft.unreachable.keys()) if (!members.includes(id)) raft.unreachable.delete(id);
  const role = visibleRole(raft);
  if (role !== previousRole)
    raft.emit({ type: "RoleChanged", term: raft.term, from: previousRole, to: role, reason: "membership" });
  if (raft.leadership !== null) syncPeers(raft, raft.leadership);
}
