/**
 * `rxraft restore` and `rxraft recover --lost-majority` make one server the sole voter of a new history. The other
 * members must join it with empty disks. If they still run with their data, they have a leader of their own, and both
 * leaders acknowledge writes.
 *
 * The restored server can't know which history the operator wants, so it goes on leading. But while no member has joined
 * it, and a majority of its peers answer from another history, it reports an error and is not ready.
 */
import { isMember, isOnlyVoter, majorityOf } from "./configuration.js";
import type { NodeId } from "./entry.js";
import type { RaftState } from "./state.js";

/** The state of a sole voter whose history no member has joined since its start. */
export interface Unjoined {
  /**
   * When each peer last answered from another history, monotonic ms. Servers that are added later don't count, so that
   * a wrong address in a change of the members can't take a working server out of service.
   */
  readonly answeredAt: Map<NodeId, number>;
  /** The peers in the last `HistoryConflictChanged`. */
  reported: readonly NodeId[];
}

/** An answer counts for this long. A transport dials a peer that has refused it about once a second. */
const ANSWER_LIFE_MS = 5000;

/** Null unless this server starts as the sole voter of a history that it has not founded. */
export function unjoinedAtStart({ configuration, id, incarnation }: RaftState): Unjoined | null {
  const { identity, learners } = configuration;
  const isFounder = identity === undefined || identity.history === incarnation;
  if (isFounder || !isOnlyVoter(configuration, id) || learners.length === 0) return null;
  return { answeredAt: new Map(learners.map((peer) => [peer, -Infinity])), reported: [] };
}

/** Notes that `peer` has answered from another history. */
export function noteForeignPeer({ unjoined, now }: RaftState, peer: NodeId): void {
  if (unjoined?.answeredAt.has(peer) === true) unjoined.answeredAt.set(peer, now);
}

/** At the end of a turn: reports a conflict that has begun, changed or ended. */
export function judgeHistoryConflict(raft: RaftState, unjoined: Unjoined): void {
  const hasJoined = [...(raft.leadership?.peers.values() ?? [])].some(({ match }) => match > 0);
  if (hasJoined) raft.unjoined = null;
  const foreignPeers = hasJoined ? [] : foreignMajority(raft, unjoined);
  if (foreignPeers.join() === unjoined.reported.join()) return;
  unjoined.reported = foreignPeers;
  raft.emit({ type: "HistoryConflictChanged", term: raft.term, foreignPeers: [...foreignPeers] });
}

/** The peers that answer from another history; empty unless they are a majority of the peers. */
function foreignMajority({ configuration, now, options }: RaftState, { answeredAt }: Unjoined): NodeId[] {
  const lifeMs = Math.max(ANSWER_LIFE_MS, options.electionTimeoutMaxMs);
  const peers = [...answeredAt].filter(([id]) => isMember(configuration, id));
  const foreign = peers.filter(([, at]) => now - at < lifeMs).map(([id]) => id);
  return foreign.length >= majorityOf(peers.length) ? foreign : [];
}
