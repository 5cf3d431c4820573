/**
 * `rxraft restore` and `rxraft recover --lost-majority` make one server the sole voter of a new history. The other
 * members must join it with empty disks. With their data, they elect a leader of their own, even if they are silent now.
 *
 * So the new history leads, but takes no writes until a majority of the members that it began with has joined; removed
 * ones don't count. Until then, those members carry a label in the configuration. The configuration that ends the wait
 * drops the labels, so the wait outlasts restarts and changes of the leader, and never returns.
 * If most of its peers answer from another history, the restored server also reports an error, and is not ready.
 */
import { type Configuration, isMember, isOnlyVoter, majorityOf, membersOf, type NodeInfo } from "./configuration.js";
import type { NodeId } from "./entry.js";
import type { RaftState } from "./state.js";

const LABEL = "rxraft/restored";

/** The members for which a new history waits; empty once it takes writes. `hasJoined` is asked only of learners. */
export function awaitedMembers(configuration: Configuration, hasJoined?: (id: NodeId) => boolean): readonly NodeId[] {
  if (configuration.learners.length === 0) return configuration.learners; // asked in each turn, so it allocates nothing
  const restored = labelledIn(configuration);
  const missing = restored.filter((id) => configuration.learners.includes(id) && hasJoined?.(id) !== true);
  return restored.length - missing.length < majorityOf(restored.length) ? missing : [];
}

export function labelledIn({ nodes }: Configuration): NodeId[] {
  return Object.keys(nodes).filter((id) => nodes[id]?.metadata?.[LABEL] !== undefined);
}

/** Labels exactly the members in `restored`, or nobody if that leaves no member to wait for. */
export function withLabels(configuration: Configuration, restored: readonly NodeId[]): Configuration {
  const nodes = Object.entries(configuration.nodes).map(([id, node]): [NodeId, NodeInfo] => {
    const labels = Object.entries(node.metadata ?? {}).filter(([key]) => key !== LABEL);
    return [id, { ...node, metadata: Object.fromEntries(restored.includes(id) ? [...labels, [LABEL, ""]] : labels) }];
  });
  const labelled = { ...configuration, nodes: Object.fromEntries(nodes) };
  return restored.length === 0 || awaitedMembers(labelled).length > 0 ? labelled : withLabels(configuration, []);
}

/** The state of a server that has started as the sole voter of a new history, until enough members have joined it. */
export interface Unjoined {
  /** When each peer last answered from another history, monotonic ms. A later member may just have a wrong address. */
  readonly answeredAt: Map<NodeId, number>;
  /** The peers in the last `HistoryConflictChanged`. */
  reported: readonly NodeId[];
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
  return { answeredAt, reported: [], isAlone: true };
}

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

  const isConflict = foreign.length >= (unjoined.isAlone ? majorityOf(peers.length) : majority);
  const foreignPeers = isConflict ? foreign : [];
  if (foreignPeers.join() === unjoined.reported.join()) return;
  unjoined.reported = [...foreignPeers];
  const isRefusingWrites = isConflict && awaitedMembers(configuration).length > 0;
  raft.emit({ type: "HistoryConflictChanged", term, foreignPeers, ...(isRefusingWrites && { isRefusingWrites }) });
}
