/**
 * A leader regularly checks that it still leads, by sending a numbered round of heartbeats. Every heartbeat and append
 * carries the number of the newest round. A follower's reply repeats ("echoes") the newest number that the follower has
 * received. Once a quorum has echoed a round, the leader knows that no later leader had been elected when this round
 * began. The lease (thesis §6.4.1), check-quorum (thesis §6.2) and linearizable reads (thesis §6.4) depend on this
 * knowledge.
 *
 * A reply also contains a promise: the follower will not vote until `promiseMs` have passed since it received the
 * round. `promiseMs` is the follower's own shortest election timeout. Because the reply states this value, servers can
 * safely use different timeouts. The lease is valid as long as a quorum is bound by such promises. A follower writes
 * `promiseMs` to disk before it replies, so it keeps the promise even if it restarts with a shorter timeout.
 */
import { isOnlyVoter, quorumReached } from "./configuration.js";
import type { NodeId } from "./entry.js";
import { isReplaced } from "./identity.js";
import type { AppendReply, HeartbeatReply } from "./messages.js";
import type { CoreOptions } from "./options.js";
import type { PeerProgress } from "./progress.js";
import { becomeFollower } from "./roles.js";
import type { LeaderState, RaftState } from "./state.js";
import type { ReadInput, ReadOrigin } from "./turn.js";

/**
 * Begins a round: sends a heartbeat to every peer. The heartbeat's commit index is capped at the last entry that the
 * peer has acknowledged.
 */
export function beginRound(raft: RaftState, leadership: LeaderState): void {
  leadership.rounds.start(raft.now);
  leadership.heartbeatDeadline = raft.now + raft.options.heartbeatIntervalMs;
  const { term } = raft;
  const round = leadership.rounds.current;
  for (const peer of leadership.peers.values()) {
    leadership.heartbeatDeadline = Math.min(leadership.heartbeatDeadline, raft.now + peer.heartbeatIntervalMs);
    peer.sentCommit = Math.min(peer.match, raft.commitIndex);
    raft.send(peer.id, { type: "heartbeat", term, round, commit: peer.sentCommit });
  }
  countEchoes(raft, leadership); // a sole voter is a quorum by itself
  if (leadership.rounds.quorum === round) updateLease(raft, leadership);
}

/** Records that a peer echoed a round: the peer still followed this leader after the round had begun. */
export function recordEcho(raft: RaftState, leadership: LeaderState, peer: PeerProgress, round: number): void {
  if (round <= peer.ackedRound || round > leadership.rounds.current) return;
  const since = leadership.rounds.startOf(round);
  peer.recordRound(round);
  peer.lastContactAt = raft.now;
  if (since !== undefined) peer.rttMs = raft.now - since;
  raft.emit({ type: "PeerContacted", term: raft.term, peer: peer.id, rttMs: peer.rttMs });
  countEchoes(raft, leadership);
}

/** Finds the newest round that a quorum of the current voters has echoed. A leader that is a voter counts itself. */
function countEchoes(raft: RaftState, leadership: LeaderState): void {
  const { rounds } = leadership;
  const echoed = (id: NodeId): number =>
    id === raft.id ? rounds.current : (leadership.peers.get(id)?.ackedRound ?? 0);
  if (!rounds.acknowledge(quorumReached(raft.configuration, echoed))) return;
  raft.emit({ type: "QuorumAcknowledged", term: raft.term, round: rounds.quorum, since: rounds.quorumSince });
}

/**
 * The longest promise. Promises survive a restart. Without this limit, a timeout that was set far too high would block
 * elections long after an operator has corrected it.
 */
const MAX_PROMISE_MS = 60_000;

/** The promise that a server with these options gives in its replies, in whole ms. */
export function promiseOf({ electionTimeoutMinMs }: CoreOptions): number {
  return Math.min(Math.floor(electionTimeoutMinMs), MAX_PROMISE_MS);
}

/**
 * Adds `promiseMs` to the next write. If the server was restarted with a shorter timeout, its earlier, longer promise
 * may still be in effect. In that case the longer value is written, so that it survives another restart.
 */
export function storePromise(raft: RaftState): void {
  raft.promiseMs = Math.max(promiseOf(raft.options), raft.now < raft.noVoteBefore ? raft.promiseMs : 0);
  raft.durability.stageHardState(false);
}

/**
 * Records a peer's promise, and renews the lease. The leader does not know when the peer received the round. To be
 * safe, it measures the promised time from the start of the round.
 */
export function recordPromise(
  raft: RaftState,
  leadership: LeaderState,
  peer: PeerProgress,
  { round, promiseMs = raft.options.electionTimeoutMinMs }: AppendReply | HeartbeatReply,
): void {
  if (round <= peer.promisedRound) return;
  const since = leadership.rounds.startOf(round);
  if (since === undefined) return;
  const leaseMs = leaseFor(raft.options, promiseMs);
  peer.promisedRound = round;
  peer.promisedUntil = Math.max(peer.promisedUntil, since + leaseMs);
  const isShorter = promiseMs < Math.floor(raft.options.electionTimeoutMinMs);
  peer.heartbeatIntervalMs = isShorter ? Math.max(1, leaseMs / 3) : Infinity;
  leadership.heartbeatDeadline = Math.min(leadership.heartbeatDeadline, raft.now + peer.heartbeatIntervalMs);
  if (peer.promisedUntil > leadership.leaseDeadline) updateLease(raft, leadership);
}

/**
 * Returns how long a leader may rely on a promise. The time is capped at the leader's shortest election timeout,
 * because check-quorum would make the leader step down after that anyway. The leader subtracts the fraction
 * `leaseDriftMargin`, because clocks may run at different rates.
 */
function leaseFor({ electionTimeoutMinMs, leaseDriftMargin }: CoreOptions, promiseMs: number): number {
  return Math.min(promiseMs, electionTimeoutMinMs) * (1 - leaseDriftMargin);
}

/**
 * Computes the lease from the promises of the current voters. The leader's own promise counts as unlimited, because it
 * never votes while it leads.
 */
export function updateLease(raft: RaftState, leadership: LeaderState): void {
  const { rounds, peers } = leadership;
  const promisedUntil = quorumReached(raft.configuration, (id) =>
    id === raft.id ? Infinity : (peers.get(id)?.promisedUntil ?? -Infinity),
  );
  // The lease must end before check-quorum makes the leader step down.
  leadership.leaseDeadline = Math.min(promisedUntil, rounds.quorumSince + leaseFor(raft.options, Infinity));
  setLease(raft, leadership, !leadership.isLeaseVoid && raft.now < leadership.leaseDeadline);
}

/**
 * Shortens the lease by `ms`, the time for which the machine may have been suspended. This server's clock stood still
 * during that time, but the voters' promises kept running out. Replies to rounds from before the suspension may still
 * arrive, and their promises may have expired. So the leader ignores those promises and begins a new round.
 */
export function handleSuspended(raft: RaftState, ms: number): void {
  const { leadership } = raft;
  if (leadership === null) return;
  for (const peer of leadership.peers.values()) {
    peer.promisedUntil -= ms;
    peer.promisedRound = leadership.rounds.current;
  }
  updateLease(raft, leadership);
  beginRound(raft, leadership);
}

/**
 * The rounds of one leadership, numbered from 1. Stores when each round began, because a peer's promise is measured
 * from that time. Keeps a round for a while even after a quorum has echoed a newer round, because a slow peer may
 * still echo the older round.
 */
export class Rounds {
  /** The newest round. */
  current = 0;
  /** The newest round that a quorum has echoed; 0 for none. */
  quorum = 0;
  /** When the `quorum` round began, monotonic ms. */
  quorumSince = -Infinity;
  /** The start times of rounds `#first`, `#first + 1`, … */
  #starts: number[] = [];
  #first = 1;

  /** @param keepMs a round is kept if it began at most this long before the `quorum` round. */
  constructor(private readonly keepMs: number) {}

  start(now: number): void {
    this.current += 1;
    this.#starts.push(now);
  }

  /** When a round began. Undefined if the round has not begun, or is no longer kept. */
  startOf(round: number): number | undefined {
    return this.#starts[round - this.#first];
  }

  /** Records that a quorum has echoed `round`. Returns false if `round` is not newer than `quorum`. */
  acknowledge(round: number): boolean {
    const since = this.startOf(round);
    if (round <= this.quorum || since === undefined) return false;
    this.quorum = round;
    this.quorumSince = since;
    // With many reads, there can be thousands of rounds a second. So old rounds are removed in bulk.
    const half = this.#starts.length >> 1;
    if ((this.#starts[half] ?? since) < since - this.keepMs) {
      this.#starts = this.#starts.slice(half);
      this.#first += half;
    }
    return true;
  }
}

/**
 * At the beginning of a leader's turn, before any read is served: ends a lease that ran out, and gives a leader that has
 * overslept more time for `checkQuorum`.
 */
export function checkLease(raft: RaftState, leadership: LeaderState): void {
  const sleptMs = raft.now - leadership.lastTurnAt;
  leadership.lastTurnAt = raft.now;
  if (raft.now < leadership.leaseDeadline) return;
  if (isOnlyVoter(raft.configuration, raft.id)) return beginRound(raft, leadership); // a sole voter renews its lease
  setLease(raft, leadership, false);
  if (raft.now < checkQuorumDeadline(raft, leadership) || !mayHaveOverslept(raft, leadership, sleptMs)) return;
  leadership.awakeSince = raft.now;
  raft.emit({ type: "QuorumCheckExtended", term: raft.term, sleptMs });
}

/** Steps down if no quorum has answered within the shortest election timeout (check-quorum, thesis §6.2). */
export function checkQuorum(raft: RaftState, leadership: LeaderState): void {
  if (raft.now >= checkQuorumDeadline(raft, leadership)) becomeFollower(raft, raft.term, "quorumLost");
}

/**
 * True if this leader has not run for two heartbeat intervals, because its process was paused or its thread was busy.
 * Replies from its peers may be waiting unread, so it gets one more election timeout to hear from a quorum. It gets no
 * second extension unless a quorum has answered in between. The lease is never extended.
 */
function mayHaveOverslept(raft: RaftState, leadership: LeaderState, sleptMs: number): boolean {
  return (
    sleptMs >= 2 * raft.options.heartbeatIntervalMs &&
    leadership.awakeSince <= Math.max(leadership.rounds.quorumSince, leadership.sinceAt)
  );
}

/** The time at which a leader steps down if no quorum has answered by then (thesis §6.2). */
export function checkQuorumDeadline(raft: RaftState, leadership: LeaderState): number {
  const since = Math.max(leadership.rounds.quorumSince, leadership.sinceAt, leadership.awakeSince);
  return since + raft.options.electionTimeoutMinMs;
}

export function setLease(raft: RaftState, leadership: LeaderState, valid: boolean): void {
  if (leadership.leaseValid === valid) return;
  leadership.leaseValid = valid;
  raft.emit({ type: "LeaseChanged", term: raft.term, valid });
}

/**
 * Handles a read by the ReadIndex method (thesis §6.4). The read index is the commit index when the read arrives, or
 * the index of the leader's no-op entry if that is higher. The read waits for a new round, which confirms that this
 * server still leads. A lease read needs no round while the lease is valid (thesis §6.4.1). Nor does a forwarded read
 * whose request is confirmation enough (see `isConfirmedBy`).
 *
 * All reads also wait until an entry of the leader's own term is committed. Until then, the leader's commit
 * index may be lower than the previous leader's.
 */
export function handleRead(raft: RaftState, { id, lease, origin }: ReadInput): void {
  const { leadership, commitIndex } = raft;
  if (leadership === null) {
    raft.outbox.reads.push({ id, index: 0, refusal: "notLeader" });
  } else if (lease && leadership.leaseValid && commitIndex >= leadership.noopIndex) {
    raft.outbox.reads.push({ id, index: commitIndex, refusal: null });
  } else {
    const isConfirmed = origin !== undefined && isConfirmedBy(raft, origin);
    if (isConfirmed && commitIndex >= leadership.noopIndex)
      raft.outbox.reads.push({ id, index: commitIndex, refusal: null });
    else leadership.waitingReads.push({ id, index: commitIndex });
    // A follower may have forwarded this read. The follower can't serve the read until it learns that the read index is
    // committed, so announce the current commit index at once.
    leadership.urgentCommitIndex = Math.max(leadership.urgentCommitIndex, commitIndex);
  }
}

/**
 * True if a follower's request proves that no later leader had been elected when its reads began. The request counts
 * like an echo: the follower was in this term after the reads had begun, and this leader still is. So neither had voted
 * in a later term. If the two are a quorum, as among three voters, no election can have been won without them.
 *
 * The proof needs no clock, so it holds for a late request, and during a transfer of leadership. The follower's term
 * need not be durable: a vote is durable before it is sent, so no restart takes a server back behind its votes. But only
 * the incarnation that the configuration lists knows the votes that count.
 *
 * Unlike an echo, a request does not tell when it was sent. So it confirms no other read, and renews no lease.
 */
function isConfirmedBy({ id, term, configuration }: RaftState, origin: ReadOrigin): boolean {
  if (origin.term !== term) return false;
  if (isReplaced(configuration, origin.id, origin.incarnation)) return false;
  return quorumReached(configuration, (voter) => Number(voter === id || voter === origin.id)) === 1;
}

/**
 * At the end of a leader's turn: answers confirmed reads. Then begins one round for all waiting reads, unless earlier
 * reads are still being confirmed.
 */
export function confirmReads(raft: RaftState, leadership: LeaderState): void {
  if (raft.commitIndex < leadership.noopIndex) return;
  answerConfirmedReads(raft, leadership);
  if (leadership.confirmingReads.length > 0 || leadership.waitingReads.length === 0) return;
  leadership.confirmingReads = leadership.waitingReads;
  leadership.waitingReads = [];
  beginRound(raft, leadership);
  leadership.readRound = leadership.rounds.current;
  answerConfirmedReads(raft, leadership);
}

function answerConfirmedReads(raft: RaftState, leadership: LeaderState): void {
  if (leadership.rounds.quorum < leadership.readRound || leadership.confirmingReads.length === 0) return;
  for (const { id, index } of leadership.confirmingReads)
    raft.outbox.reads.push({ id, index: Math.max(index, leadership.noopIndex), refusal: null });
  leadership.confirmingReads = [];
}
