import { priorityOf } from "./configuration.js";
import type { NodeId } from "./entry.js";
import { isWorthHandingOver } from "./fitness.js";
import { setLease } from "./lease.js";
import type { PeerProgress } from "./progress.js";
import type { LeaderState, RaftState } from "./state.js";
import type { TransferInput, TransferOutcome } from "./turn.js";

/**
 * A transfer of leadership to another voter (thesis §3.10). The leader takes no proposals during a transfer. If the
 * leader steps down after it told the target to campaign, the transfer continues until the next leader is known.
 */
export interface LeadershipTransfer {
  /** The id of the caller's `transfer` input; 0 if no caller asked for the transfer. */
  readonly id: number;
  readonly to: NodeId;
  /** When the transfer times out, in ms on the monotonic clock. */
  readonly deadline: number;
  /** True once the target was told to campaign. */
  isSent: boolean;
}

type EndedOutcome = Exclude<TransferOutcome["outcome"], "refused">;

/** Begins a transfer. If the caller named no target, transfers to the best successor. */
export function handleTransfer(raft: RaftState, { id, to, timeoutMs }: TransferInput): void {
  const { leadership } = raft;
  if (leadership === null) return refuseTransfer(raft, id, to, "notLeader");
  if (raft.transfer !== null) return refuseTransfer(raft, id, to, "another transfer is under way");
  const target = to ?? bestSuccessor(raft, leadership)?.id ?? null;
  if (target === null) return refuseTransfer(raft, id, to, "no other reachable voter accepts leadership");
  if (target === raft.id) return refuseTransfer(raft, id, to, "this node leads already");
  if (!raft.configuration.voters.includes(target)) return refuseTransfer(raft, id, to, `${target} is not a voter`);
  const peer = leadership.peers.get(target);
  if (peer?.acceptsLeadership === false) return refuseTransfer(raft, id, to, unwillingReason(peer));
  raft.transfer = { id, to: target, deadline: raft.now + timeoutMs, isSent: false };
  raft.emit({ type: "LeadershipTransferStarted", term: raft.term, to: target });
}

/**
 * At the end of a leader's turn: tells the target to campaign once it has the whole log, or ends the transfer if it has
 * timed out or can no longer succeed.
 */
export function advanceTransfer(raft: RaftState, leadership: LeaderState): void {
  if (raft.transfer === null) transferToBetterLeader(raft, leadership);
  const { transfer } = raft;
  if (transfer === null) return;
  const target = leadership.peers.get(transfer.to);
  if (!raft.configuration.voters.includes(transfer.to)) {
    endTransfer(raft, "aborted", `${transfer.to} is no longer a voter`);
  } else if (raft.now >= transfer.deadline) {
    endTransfer(raft, "timedOut", "");
  } else if (target?.acceptsLeadership === false) {
    endTransfer(raft, "aborted", unwillingReason(target));
  } else if (!transfer.isSent && target?.match === raft.log.last.index) {
    transfer.isSent = true;
    // Voters grant the target's requests even if they have just heard from this leader, so the lease is unsafe.
    leadership.isLeaseVoid = true;
    setLease(raft, leadership, false);
    raft.send(transfer.to, { type: "timeoutNow", term: raft.term });
  }
}

/** Aborts a transfer to a peer whose connection broke, so that the leader takes proposals again. */
export function abortTransferTo(raft: RaftState, peer: NodeId): void {
  if (raft.transfer?.to === peer) endTransfer(raft, "aborted", `${peer} is unreachable`);
}

/**
 * Handles the end of this server's leadership during a transfer. If the target was told to campaign, the transfer
 * continues until the next leader is known. Otherwise the transfer is aborted.
 */
export function leaveTransferToNextLeader(raft: RaftState): void {
  if (raft.transfer?.isSent === false)
    endTransfer(raft, "aborted", "this node lost its leadership before the target could campaign");
}

/** Ends the transfer once the next leader is known. The transfer succeeded if the target leads. */
export function concludeTransfer(raft: RaftState, leaderId: NodeId): void {
  if (raft.transfer?.to === leaderId) endTransfer(raft, "transferred", "");
  else endTransfer(raft, "aborted", `${leaderId} was elected instead`);
  if (leaderId === raft.id) return;
  raft.successorAttempts = 0;
  raft.nextSuccessorCheckAt = -Infinity;
}

/** On a former leader: times out the transfer if no new leader is known by the deadline. */
export function expireTransfer(raft: RaftState): void {
  if (raft.transfer !== null && raft.now >= raft.transfer.deadline) endTransfer(raft, "timedOut", "");
}

/** Ends the transfer under way, if any, and answers its caller. */
export function endTransfer(raft: RaftState, outcome: EndedOutcome, reason: string): void {
  if (raft.transfer === null) return;
  const { id, to } = raft.transfer;
  raft.transfer = null;
  raft.emit({ type: "LeadershipTransferEnded", term: raft.term, to, outcome, reason });
  if (id > 0) raft.outbox.transferOutcomes.push({ id, to, outcome, reason });
}

function refuseTransfer(raft: RaftState, id: number, to: NodeId | null, reason: string): void {
  raft.emit({ type: "TransferRejected", term: raft.term, to, reason });
  if (id > 0) raft.outbox.transferOutcomes.push({ id, to, outcome: "refused", reason });
}

function unwillingReason({ id, isStorageFull }: PeerProgress): string {
  if (isStorageFull) return `the disk of ${id} is full`;
  return `${id} does not accept leadership now: it is unfit or applies slowly, its elections are paused, or it has just stepped down`;
}

export function isTransferringTo({ role, transfer }: RaftState, candidate: NodeId): boolean {
  return role.type === "leader" && transfer !== null && transfer.isSent && transfer.to === candidate;
}

/**
 * Returns the voter with the longest durable log, among the voters that have answered recently and accept leadership.
 * If several logs have the same length, returns the voter that has answered last. Returns null if no voter qualifies.
 */
export function bestSuccessor(raft: RaftState, leadership: LeaderState): PeerProgress | null {
  let best: PeerProgress | null = null;
  for (const peer of leadership.peers.values()) {
    if (!canSucceed(raft, peer)) continue;
    if (
      best === null ||
      peer.match > best.match ||
      (peer.match === best.match && (peer.lastContactAt ?? 0) > (best.lastContactAt ?? 0))
    )
      best = peer;
  }
  return best;
}

function canSucceed(raft: RaftState, { id, acceptsLeadership, lastContactAt }: PeerProgress): boolean {
  const since = raft.now - raft.options.electionTimeoutMinMs;
  return acceptsLeadership && (lastContactAt ?? -Infinity) >= since && raft.configuration.voters.includes(id);
}

/**
 * Begins a transfer to the voter with the highest priority, if that priority is higher than the leader's own. An unfit
 * leader hands over even to a voter of lower priority.
 *
 * Every attempt blocks proposals while it lasts, so retries back off: the wait doubles each time, from 10 to 320 times
 * the longest election timeout. For an unfit leader, it goes from 2 to 64 times that timeout.
 */
function transferToBetterLeader(raft: RaftState, leadership: LeaderState): void {
  if (!leadership.established || raft.now < raft.nextSuccessorCheckAt) return;
  const { electionTimeoutMaxMs } = raft.options;
  const isFit = raft.fitness.reason === null;
  if (isFit) raft.nextSuccessorCheckAt = raft.now + electionTimeoutMaxMs;
  else if (leadership.isLeaseVoid) return; // `campaignAfterFailedTransfer` comes first
  const rank = (id: NodeId): number => (id === raft.id && !isFit ? -Infinity : priorityOf(raft.configuration, id));
  let best = raft.id;
  for (const peer of leadership.peers.values()) {
    // Under load, a peer may never have the whole log, so the committed entries are enough to begin. The transfer then
    // blocks new proposals, which lets the peer get the remaining entries.
    const isReady = canSucceed(raft, peer) && peer.match >= raft.commitIndex;
    if (isReady && rank(peer.id) > rank(best) && (isFit || isWorthHandingOver(raft, leadership, peer))) best = peer.id;
  }
  if (best === raft.id) return;
  const timeouts = (isFit ? 10 : 2) * 2 ** Math.min(raft.successorAttempts, 5);
  raft.nextSuccessorCheckAt = raft.now + timeouts * electionTimeoutMaxMs;
  raft.successorAttempts += 1;
  raft.fitness.isHandingOver = !isFit;
  handleTransfer(raft, { type: "transfer", id: 0, to: best, timeoutMs: electionTimeoutMaxMs });
}
