/**
 * `rxraft restore` and `rxraft recover --lost-majority` make one server the sole voter of a new history. The other
 * members must join it with empty disks. If they still run with their data, they have a leader of their own, and the
 * writes of one side will be thrown away.
 *
 * The restored server can't know which history the operator wants, so it goes on leading.
 *
 * - While the peers that answer from another history are a majority of all members, it refuses writes, reports an error
 *   and is not ready.
 * - Exactly half of the members can elect a leader only if the old cluster had other voters. So the server then takes
 *   writes. It still reports the error and is not ready, until a member joins it.
 */
import { isMember, isOnlyVoter, majorityOf, membersOf } from "./configuration.js";
import type { NodeId } from "./entry.js";
import type { RaftState } from "./state.js";

/** The state of a server that has started as the sole voter of a new history, until enough members have joined it. */
export interface Unjoined {
  /**
   * When each peer last answered from another history, monotonic ms. Servers that are added later don't count, so that
   * a wrong address in a change of the members can't take a working server out of service.
   */
  readonly answeredAt: Map<NodeId, number>;
  /** The peers in the last `HistoryConflictChanged`. */
  reported: readonly NodeId[];
  isRefusingWrites: boolean;
  /** True until the first member joins. */
  isAlone: boolean;
}

/** An answer counts for this long. A transport dials a peer that has refused it about once a second. */
const ANSWER_LIFE_MS = 5000;

/** Null unless this server starts as the sole voter of a history that it has not founded. */
export function unjoinedAtStart({ configuration, id, incarnation }: RaftState): Unjoined | null {
  const { identity, learners } = configuration;
  const isFounder = identity === undefined || identity.history === incarnation;
  if (isFounder || !isOnlyVoter(configuration, id) || learners.length === 0) return null;
  const answeredAt = new Map(learners.map((peer) => [peer, -Infinity]));
  return { answeredAt, reported: [], isRefusingWrites: false, isAlone: true };
}

/** Notes that `peer` has answered from another history. */
export function noteForeignPeer({ unjoined, now }: RaftState, peer: NodeId): void {
  if (unjoined?.answeredAt.has(peer) === true) unjoined.answeredAt.set(peer, now);
}

/** At the end of a turn: reports a conflict that has begun, changed or ended. */
export function judgeHistoryConflict(raft: RaftState, unjoined: Unjoined): void {
  const { configuration, leadership, now, options, term } = raft;
  for (const { id, match } of leadership?.peers.values() ?? []) {
    if (match === 0) continue;
    unjoined.answeredAt.delete(id);
    unjoined.isAlone = false;
  }
  const lifeMs = Math.max(ANSWER_LIFE_MS, options.electionTimeoutMaxMs);
  const peers = [...unjoined.answeredAt].filter(([id]) => isMember(configuration, id));
  const foreign = peers.filter(([, at]) => now - at < lifeMs).map(([id]) => id);
  const majority = majorityOf(membersOf(configuration).length);
  if (!unjoined.isAlone && peers.length < majority) raft.unjoined = null;

  const isRefusingWrites = foreign.length >= majority;
  const isConflict = isRefusingWrites || (unjoined.isAlone && foreign.length >= majorityOf(peers.length));
  const foreignPeers = isConflict ? foreign : [];
  if (foreignPeers.join() === unjoined.reported.join() && isRefusingWrites === unjoined.isRefusingWrites) return;
  unjoined.reported = [...foreignPeers];
  unjoined.isRefusingWrites = isRefusingWrites;
  raft.emit({ type: "HistoryConflictChanged", term, foreignPeers, ...(isRefusingWrites && { isRefusingWrites }) });
}
