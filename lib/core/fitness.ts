/**
 * A server that has the log can't always serve: its disk may hang, or its state machine may be minutes behind. Such a
 * server is unfit. It still votes and stores entries, so fitness never affects safety. An unfit server:
 *
 * - declines leadership (`acceptsLeadership` in `state.ts`),
 * - campaigns only after the fit voters have had their turn (`resetElectionTimer` in `roles.ts`),
 * - hands over if it leads and a fit voter can take over (`transferToBetterLeader` in `transfer.ts`).
 *
 * A sole voter is never unfit, because no other server could do its work. `noteLostFiles` is the exception.
 */
import { ApplyLag } from "./apply-lag.js";
import { isOnlyVoter } from "./configuration.js";
import { isLastResort } from "./election.js";
import type { UnfitReason } from "./events.js";
import { hasQuorumWithSpace } from "./full-storage.js";
import type { PeerProgress } from "./progress.js";
import type { LeaderState, RaftState } from "./state.js";
import type { HealthInput } from "./turn.js";

export class Fitness {
  /** Why this server is unfit; null while it is fit. */
  reason: UnfitReason | null = null;
  /** When this server last became unfit, monotonic ms. */
  unfitSince = -Infinity;
  /** The trouble that the node has reported, because the core can't see it. */
  trouble: HealthInput["trouble"] = null;
  applyPace: HealthInput["applyPace"] = "quick";
  readonly lag = new ApplyLag();
  /** True if this server has begun to hand over since it became unfit. */
  isHandingOver = false;
  /** When this server last became fit after it had handed over, monotonic ms. */
  recoveredAt = -Infinity;
  /** How often in a row this server had to hand over again soon after it had recovered. */
  relapses = 0;
}

export function handleHealth(raft: RaftState, { trouble, applyPace }: HealthInput): void {
  raft.fitness.applyPace = applyPace;
  raft.fitness.trouble = trouble;
  judgeFitness(raft);
}

/** For a server that has halted. This is final, and also holds for a sole voter. */
export function noteLostFiles(raft: RaftState): void {
  raft.hasLostFiles = true;
  raft.fitness.reason = "damaged";
  raft.emit({ type: "NodeUnfit", term: raft.term, reason: "damaged", hasLostFiles: true });
}

export function judgeFitness(raft: RaftState): void {
  const { fitness, term } = raft;
  const reason = unfitReason(raft);
  if (reason === fitness.reason) return;
  if (fitness.reason === null) {
    fitness.unfitSince = raft.now;
    // Failed transfers to a voter of higher priority must not delay the handover.
    raft.nextSuccessorCheckAt = -Infinity;
    raft.successorAttempts = 0;
  }
  if (reason === null) restAfterRelapse(raft);
  fitness.reason = reason;
  raft.emit(reason === null ? { type: "NodeFit", term } : { type: "NodeUnfit", term, reason });
}

/** The gravest reason why this server is unfit; null if there is none. */
function unfitReason(raft: RaftState): UnfitReason | null {
  const { trouble, lag, applyPace } = raft.fitness;
  if (isOnlyVoter(raft.configuration, raft.id)) return null;
  if (raft.isStorageFull && trouble !== "outdated") return "storageFull";
  const behind = lag.reason ?? (applyPace === "stalled" ? "lagging" : null);
  return trouble ?? behind ?? (raft.leadership !== null && isLastResort(raft) ? "electionsPaused" : null);
}

/** A handover counts as a relapse if the server recovered from the previous one within this many election timeouts. */
const RELAPSE_TIMEOUTS = 300;

/**
 * Leading may be what makes a server unfit, for example because the leader's jobs overload the application. Leadership
 * would then go back and forth. So after a relapse, a server declines leadership although it is fit again. The rest
 * doubles with each relapse, from 10 to 80 times the longest election timeout.
 */
function restAfterRelapse(raft: RaftState): void {
  const { fitness, now, options } = raft;
  const hasHandedOver = fitness.isHandingOver && raft.leadership === null;
  fitness.isHandingOver = false;
  if (!hasHandedOver) return;
  const isRelapse = now - fitness.recoveredAt < RELAPSE_TIMEOUTS * options.electionTimeoutMaxMs;
  fitness.relapses = isRelapse ? fitness.relapses + 1 : 0;
  fitness.recoveredAt = now;
  if (!isRelapse) return;
  const restMs = options.electionTimeoutMaxMs * 10 * 2 ** Math.min(fitness.relapses - 1, 3);
  raft.noLeadershipBefore = Math.max(raft.noLeadershipBefore, now + restMs);
}

/** These reasons often pass by themselves, or strike all servers at about the same time. */
const PASSING: ReadonlySet<UnfitReason | null> = new Set<UnfitReason>([
  "storageStalled",
  "applicationBehind",
  "replaying",
  "lagging",
]);

/**
 * True if it helps that this unfit leader hands over to `peer`, which accepts leadership.
 *
 * - If the reason may pass, the peer must have stayed fit for an election timeout while this leader was unfit.
 *   Otherwise the peer may only be slower to notice the same trouble.
 * - The peer needs the votes of a quorum, and a voter whose disk is full or stalled may be unable to store its vote.
 *   Disks tend to fill up or stall together. A failed election would leave the cluster without a leader, unable even to
 *   serve reads. So a quorum must have stored what this leader's disk can't.
 */
export function isWorthHandingOver(raft: RaftState, leadership: LeaderState, peer: PeerProgress): boolean {
  const { reason, unfitSince, trouble } = raft.fitness;
  const fitterSince = Math.max(unfitSince, leadership.sinceAt, peer.acceptsLeadershipSince);
  if (PASSING.has(reason) && raft.now - fitterSince < raft.options.electionTimeoutMaxMs) return false;
  if (raft.isStorageFull) return hasQuorumWithSpace(raft, leadership, raft.log.last.index);
  if (trouble === "storageStalled" && raft.durability.persistedIndex >= raft.commitIndex) return false;
  return hasQuorumWithSpace(raft, leadership, 0);
}
