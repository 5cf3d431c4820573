/**
 * Detects servers that have lost their data, and servers of other clusters. A server that has lost its data is a new
 * server with an old id: it has forgotten its votes and its log, so its votes and acknowledgements must not count any
 * more. And two clusters that reach each other through a wrong address must not mix their logs.
 *
 * Every message therefore carries two numbers:
 *
 * - `incarnation` is a random number that identifies a server's data. A request carries the receiver's incarnation, or
 *   0 if the sender does not know it. A reply carries the incarnation of the server that replies.
 * - `history` identifies the sender's cluster. It is the incarnation of the server that wrote the cluster's first
 *   entry, or a new random number after `rxraft recover --lost-majority` or `rxraft restore`.
 *
 * If the numbers in a request don't match the receiver's, the receiver answers with an `introduction` that has its own
 * numbers. This is how a leader learns that a follower has lost its data.
 */
import { type Configuration, incarnationOf, isMember, isOnlyVoter, membersOf } from "./configuration.js";
import { type Incarnation, isAtLeastAsUpToDate, type LogId, type NodeId, ORIGIN } from "./entry.js";
import { rejectMessage } from "./follower.js";
import { postponeFounding } from "./founding.js";
import { noteForeignPeer } from "./history-conflict.js";
import { invariant } from "./invariant.js";
import { startReplication, stopReplication } from "./leader.js";
import type { Introduction, MessageHeader, RaftMessage } from "./messages.js";
import type { PeerProgress } from "./progress.js";
import { becomeFollower, setLeader } from "./roles.js";
import { type LeaderState, plainLogId, type RaftState, visibleRole } from "./state.js";

/** Any message between two nodes. */
export type Addressable = MessageHeader & { readonly type: string };

/** True if this type of message carries the sender's incarnation, false if it carries the receiver's. */
function namesSender(type: string): boolean {
  switch (type) {
    case "appendReply":
    case "appendRejected":
    case "heartbeatReply":
    case "installSnapshotReply":
    case "preVoteReply":
    case "voteReply":
    case "introduction":
      return true;
    default:
      return false;
  }
}

/** Messages that only leaders send. */
const FROM_LEADER: ReadonlySet<string> = new Set<RaftMessage["type"]>(["append", "heartbeat", "installSnapshot"]);

const MAX_REPORTED_SERVERS = 256;

/** The reason why a message or a connection from another cluster is refused. */
export const ANOTHER_CLUSTER =
  "the two servers belong to different clusters. Either an address is wrong, or one side has lost its data and bootstrapped a new cluster. " +
  "Check the addresses, and keep both data directories until you know which one has your data";

/** The reason why a message from a server outside the configuration is refused. */
export const NOT_A_MEMBER =
  "the sender is not a member as far as this node knows, so it can't replace a working leader; " +
  "if the sender was removed, stop it";

/**
 * Writes the header of a message. For speed, changes the message in place.
 *
 * Appends and their replies are created with a header of zeros, because V8 overwrites a field faster than it adds one.
 * This raises the throughput by about 5 % in a benchmark with one client and in-memory nodes.
 */
export function address<T extends Addressable>(raft: RaftState, to: NodeId, message: T): T {
  const header: { -readonly [K in keyof MessageHeader]: MessageHeader[K] } = message;
  header.history = historyOf(raft);
  header.incarnation = namesSender(message.type)
    ? raft.incarnation
    : incarnationOf(raft.configuration, to) || (raft.leadership?.peers.get(to)?.incarnation ?? 0);
  return message;
}

/** Identifies this server's cluster; 0 if it belongs to none. */
export function historyOf({ configuration, joinedHistory }: RaftState): Incarnation {
  return configuration.identity?.history ?? joinedHistory;
}

/** True if this server belongs to a cluster, and `history` identifies another one. */
export function isForeign(raft: RaftState, history: Incarnation): boolean {
  const own = historyOf(raft);
  return history !== 0 && own !== 0 && history !== own;
}

/** Checks the sender and the header of a message. Returns false if the message must be ignored. */
export function admit(raft: RaftState, from: NodeId, message: RaftMessage): boolean {
  const { type, history = 0, incarnation = 0 } = message;
  if (type === "introduction") return true;
  const isOurCluster = checkHistory(raft, from, history);
  if (namesSender(type)) {
    // A server that belongs to no cluster sends no requests. If it still gets a reply from a member of a cluster, the
    // reply answers an old request, for example one sent before this server lost its data. Such a reply is ignored.
    const isUnasked = history !== 0 && historyOf(raft) === 0;
    if (!isOurCluster || isUnasked || isReplaced(raft.configuration, from, incarnation)) return false;
    return checkMembership(raft, from, message);
  }
  const isOurData = incarnation === 0 || incarnation === raft.incarnation;
  if (!isOurData && !isOurCluster) checkFoundedAlone(raft, from);
  if (!isOurData && raft.founding !== null) postponeFounding(raft, raft.founding, from);
  if (!isOurCluster || !isOurData) {
    introduce(raft, from, false);
    return false;
  }
  if (historyOf(raft) === 0 && FROM_LEADER.has(type)) raft.joinedHistory = history;
  return checkMembership(raft, from, message);
}

/** Returns false, and reports the sender, if the two servers belong to different clusters. */
function checkHistory(raft: RaftState, from: NodeId, history: Incarnation): boolean {
  if (!isForeign(raft, history)) return true;
  noteForeignPeer(raft, from);
  if (isNews(raft, from, `history ${history}`)) rejectMessage(raft, from, ANOTHER_CLUSTER);
  return false;
}

/**
 * Returns false, and reports the sender, if a server outside the configuration tries to replace a working leader. A
 * server without a leader accepts unknown senders, because its own configuration may be out of date (thesis §4.1).
 */
function checkMembership(raft: RaftState, from: NodeId, message: RaftMessage): boolean {
  const { type, term } = message;
  const isChallenge = term > raft.term || (term === raft.term && from !== raft.leaderId && FROM_LEADER.has(type));
  if (!isChallenge || isKnown(raft, from) || !isKnown(raft, raft.id) || !hasWorkingLeader(raft)) return true;
  // These requests are harmless: this server has a working leader, so the handlers in `election.ts` refuse them.
  if (type === "preVoteRequest" || (type === "voteRequest" && !message.transfer)) return true;
  if (isNews(raft, from, "not a member")) rejectMessage(raft, from, NOT_A_MEMBER);
  return false;
}

function isKnown({ membership: { effective, committed } }: RaftState, id: NodeId): boolean {
  return isMember(effective.configuration, id) || isMember(committed.configuration, id);
}

function hasWorkingLeader({ leadership, leaderId, now, lastLeaderContactAt, options }: RaftState): boolean {
  return leadership !== null || (leaderId !== null && now - lastLeaderContactAt < options.electionTimeoutMinMs);
}

/**
 * Remembers a problem with another server, such as "not a member". Returns false if the last problem with that server
 * was the same, so that the caller reports it only once.
 */
function isNews({ reported }: RaftState, about: NodeId, finding: string): boolean {
  if (reported.get(about) === finding) return false;
  if (reported.size >= MAX_REPORTED_SERVERS) reported.clear();
  reported.set(about, finding);
  return true;
}

/** True if this server has founded its cluster without other servers, and the membership has never changed. */
export function isFoundedAlone({ membership: { effective }, id, incarnation }: RaftState): boolean {
  // `rxraft recover --lost-majority` and `rxraft restore` also leave a sole voter, but with a new, random `history`.
  const isOwnHistory = effective.configuration.identity?.history === incarnation;
  return isOwnHistory && effective.index === 1 && isOnlyVoter(effective.configuration, id);
}

/**
 * Stops this server if it seems to have founded a second cluster by accident. The accident goes like this: a member of
 * a cluster loses its data, and restarts with only itself in the option `peers`. It founds a new cluster, while the old
 * cluster (here `from`) keeps sending it requests.
 */
function checkFoundedAlone(raft: RaftState, from: NodeId): void {
  const { id } = raft;
  invariant(
    !isFoundedAlone(raft),
    () =>
      `${from} belongs to another cluster. That cluster lists a member ${id} at this server's address. ` +
      "If this server is that member, it has lost its data and bootstrapped a second cluster: " +
      `move its data directory aside, and start it without \`peers\`. Otherwise correct the address of ${id} in the cluster of ${from}`,
  );
}

/** Sends this server's history and incarnation to a peer. Also tells the peer if it is no longer a member. */
export function introduce(raft: RaftState, to: NodeId, wantsReply: boolean): void {
  const founders = raft.founding?.hash ?? 0;
  const removedAt = isOutsider(raft, to) ? plainLogId(raft.log.idAt(raft.commitIndex)) : ORIGIN;
  raft.send(to, { type: "introduction", term: raft.durability.persistedTerm, wantsReply, founders, removedAt });
}

/**
 * True if this server is confident that `id` is not a member. That requires a working leader, because without a leader
 * this server's configuration may be out of date.
 */
export function isOutsider(raft: RaftState, id: NodeId): boolean {
  return !isKnown(raft, id) && hasWorkingLeader(raft);
}

export function handleIntroduction(raft: RaftState, from: NodeId, message: Introduction & MessageHeader): void {
  const { history = 0, incarnation = 0, founders, wantsReply, removedAt } = message;
  // A learner never campaigns, so without a leader this question is its only call (see `askIfRemoved`).
  const isFromMember = wantsReply && history !== 0 && founders === 0;
  if (isFromMember && raft.founding?.configuration.voters.length === 1) postponeFounding(raft, raft.founding, from);
  if (wantsReply && raft.now >= (raft.founding?.listenUntil ?? -Infinity)) introduce(raft, from, false);
  if (raft.founding !== null && incarnation !== 0 && isMember(raft.founding.configuration, from))
    raft.founding.answers.set(from, { at: raft.now, history, incarnation, founders });
  if (!checkHistory(raft, from, history)) return;
  if (removedAt.index > 0) noteRemoval(raft, from, removedAt);
  const peer = raft.leadership?.peers.get(from);
  if (raft.leadership !== null && peer !== undefined) progressOf(raft, raft.leadership, peer, incarnation);
  else if (raft.role.type !== "follower" && isReplaced(raft.configuration, from, incarnation))
    reportEmptied(raft, from, incarnation);
}

/**
 * Checks the incarnation in a message from `peer`. Returns the peer's replication progress, or null if the message must
 * be ignored.
 *
 * If the message carries a different incarnation than before, the peer's data has been lost or replaced, and
 * replication starts over. The leader accepts the new incarnation at once if the configuration lists it. An unlisted
 * incarnation could come from a delayed reply, or from a second server with the same id. So the leader accepts it only
 * after the previous incarnation has been silent for an election timeout.
 */
export function progressOf(
  raft: RaftState,
  leadership: LeaderState,
  peer: PeerProgress,
  incarnation: Incarnation,
): PeerProgress | null {
  if (peer.incarnation === 0) peer.incarnation = incarnation;
  if (peer.incarnation === incarnation || incarnation === 0) return peer;
  const isListed = incarnation === incarnationOf(raft.configuration, peer.id); // the peer has its original data
  if (!isListed) {
    if (raft.now - (peer.lastContactAt ?? leadership.sinceAt) < raft.options.electionTimeoutMinMs) return null;
    reportEmptied(raft, peer.id, incarnation);
  }
  return startOver(raft, leadership, peer.id, incarnation);
}

function reportEmptied(raft: RaftState, member: NodeId, incarnation: Incarnation): void {
  if (!isNews(raft, member, `incarnation ${incarnation}`)) return;
  const message =
    raft.leadership === null
      ? `${member} has lost its data, so it can't vote. Start the other voters: once a majority with data is up, ${member} rejoins by itself. ` +
        "If a majority has lost its data for good, use `rxraft recover --lost-majority`"
      : `${member} has lost its data. It rejoins by itself, and has no vote until it has caught up; keep the other voters running until then`;
  raft.emit({ type: "MemberLostData", term: raft.term, member, lost: "everything", message });
}

/** True if a voter has lost its data: its `incarnation` differs from the one that the configuration lists. */
export function isReplaced(configuration: Configuration, id: NodeId, incarnation: Incarnation): boolean {
  const listed = incarnationOf(configuration, id);
  return listed !== 0 && incarnation !== 0 && incarnation !== listed;
}

/** Forgets everything that a peer has acknowledged. */
export function startOver(
  raft: RaftState,
  leadership: LeaderState,
  id: NodeId,
  incarnation: Incarnation,
): PeerProgress {
  stopReplication(raft, leadership, id, "dataLost");
  const peer = startReplication(raft, leadership, id);
  peer.incarnation = incarnation;
  return peer;
}

/**
 * Asks the members whether this server still belongs to the cluster. Does nothing once the server knows that it was
 * removed.
 */
export function askIfRemoved(raft: RaftState): void {
  if (raft.isRemoved) return;
  for (const id of membersOf(raft.configuration)) if (id !== raft.id) introduce(raft, id, true);
}

/**
 * Handles a peer's report that the cluster has removed this server. The server then stops campaigning. `removedAt` is
 * the peer's last committed entry. Ignores the report if this server's log is newer than `removedAt`, because a later
 * entry may have added the server again.
 */
function noteRemoval(raft: RaftState, from: NodeId, removedAt: LogId): void {
  const { last } = raft.log;
  if (raft.isRemoved || last.index === 0 || hasWorkingLeader(raft) || !isAtLeastAsUpToDate(removedAt, last)) return;
  becomeFollower(raft, raft.term, "membership");
  setLeader(raft, null);
  setRemoved(raft, true);
  const message = `${from} says that the cluster has removed ${raft.id}; stop this node, or add it to the cluster again`;
  raft.emit({ type: "RemovedFromCluster", term: raft.term, message });
}

/** Sets `isRemoved`. A removed server reports its role as learner until a leader contacts it again. */
export function setRemoved(raft: RaftState, isRemoved: boolean): void {
  const from = visibleRole(raft);
  raft.isRemoved = isRemoved;
  const to = visibleRole(raft);
  if (from !== to) raft.emit({ type: "RoleChanged", term: raft.term, from, to, reason: "membership" });
}

/** The 32-bit FNV-1a hash of a text, plus 1 so that the result is never 0. */
export function hashOf(text: string): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < text.length; i += 1) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  return (hash >>> 0) + 1;
}
