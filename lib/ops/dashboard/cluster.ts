/** Joins the reports of the nodes into one view of the cluster: who leads, and who is down. */
import { ofNode } from "../../core/entry.js";
import { hasEnded } from "../../events/problems/fold.js";
import type { Comparison } from "../../core/events.js";
import { NO_CONFIGURATION } from "../../core/configuration.js";
import type { Configuration, NodeId, RaftMetrics } from "../../index.js";
import { countThrough, type Fact, isLink, type Link, type Moment } from "./facts.js";
import type { History } from "./history.js";
import { MAX_NODES } from "./shapes.js";
import { verdictAmong } from "../status/verdict.js";
import { plainError } from "./words.js";

/**
 * - `waiting`: the node has no data, and waits to found or join a cluster.
 * - `outOfTouch`: the node seems alive, but either it is cut off from most peers and from the majority, or it still
 *   acts as leader although a later term has a leader. A paused process and a broken network both look like this.
 */
export type Status =
  "leader" | "follower" | "candidate" | "learner" | "waiting" | "removed" | "outOfTouch" | "down" | "unknown";

/** One node, as the page sees it at one moment. */
export interface NodeView {
  readonly status: Status;
  /**
   * True if the node is a "witness": the page has the node's own events for this moment. If false, `status` is inferred
   * from the events of the node's peers.
   */
  readonly isWitness: boolean;
  /** True if the page has no connection to the node. */
  readonly isLost: boolean;
  /** Why the node is absent from the cluster, such as "unreachable (connection refused)"; null if present. */
  readonly absence: string | null;
}

export interface ClusterView {
  readonly nodes: ReadonlyMap<NodeId, NodeView>;
  readonly leader: NodeId | null;
  /** The latest term that has had a leader. */
  readonly term: number;
  readonly configuration: Configuration;
}

/**
 * The state of the cluster after `fact`, valid until the next frame. Only the facts in `History.changes` begin a frame.
 * These facts may affect a node's role, or be part of an incident such as an election or a failure.
 */
export interface Frame extends ClusterView, Moment {
  readonly fact: Fact;
}

export const NO_CLUSTER: ClusterView = { nodes: new Map(), leader: null, term: 0, configuration: NO_CONFIGURATION };

/**
 * When a node dies, its peers may notice before the page does. So for this long before the page lost its connection to
 * a node, the open connection does not count as proof that the node was alive.
 */
const NOTICE_MS = 10_000;
/**
 * A stall of a node's event loop counts as a pause if it lasts at least this long. After a pause, the node needs at
 * most this long to notice that its connections are closed (see `LostInPause`).
 */
const WAKING_MS = 1000;

/**
 * For each node, the peers that it reported as unreachable right after waking from a pause. These peers are probably
 * fine, and only closed their connections because the paused node was silent.
 */
type LostInPause = ReadonlyMap<NodeId, ReadonlySet<NodeId>>;

/**
 * Returns a frame for each element of `history.changes`.
 * @param previous the result of an earlier call. Its frames are reused unless new events may have affected them.
 */
export function framesOf(history: History, previous: readonly Frame[] = []): Frame[] {
  let reusable = unchangedFrames(history.changes, previous);
  const metrics = new Map<NodeId, RaftMetrics>();
  const links = new Map<NodeId, Link["type"]>();
  // The nodes that were told of their removal. Their own configurations may still list them as members.
  const removed = new Set<NodeId>();
  const wokeAtMs = new Map<NodeId, number>();
  const lostInPause = new Map<NodeId, Set<NodeId>>();
  let view = NO_CLUSTER;
  const losses = history.changes.filter(({ item }) => item.type === "Disconnected");
  return history.changes.map((fact, i) => {
    const { node, item, timeMs, order } = fact;
    if (isLink(item)) links.set(node, item.type);
    else if (links.get(node) === "Disconnected") {
      // Only a new connection brings the events of a new run, although they are dated before it.
      if (metrics.has(node) && fact.metrics?.runId !== metrics.get(node)?.runId) links.set(node, "Connected");
      else links.delete(node);
    }
    if (fact.metrics !== undefined) metrics.set(node, fact.metrics);
    if (item.type === "RemovedFromCluster") removed.add(node);
    else if (metrics.get(node)?.leaderId !== null) removed.delete(node);
    if (item.type === "EventLoopStalled" && item.stalledMs >= WAKING_MS) wokeAtMs.set(node, timeMs);
    if (item.type === "PeerUnreachable") {
      const lost = lostInPause.get(node) ?? new Set();
      if (timeMs - (wokeAtMs.get(node) ?? -Infinity) <= WAKING_MS) lostInPause.set(node, lost.add(item.peer));
      else lost.delete(item.peer);
    }
    const old = reusable[i];
    if (old !== undefined) {
      if (!hasNewWitness(history, old, metrics)) return (view = old);
      reusable = [];
    }
    const peers = [...metrics.values()].filter(
      (peer) =>
        !hasEnded(peer) &&
        view.nodes.get(peer.nodeId)?.status !== "removed" &&
        links.get(peer.nodeId) !== "Disconnected",
    );
    const nextLoss = countThrough(losses, fact);
    const soonLost = losses.slice(nextLoss, nextLoss + MAX_NODES).filter((loss) => loss.timeMs < timeMs + NOTICE_MS);
    const witnesses = [...metrics].filter(([id, own]) => {
      if (hasEnded(own)) return false;
      if ((id === node && !isLink(item)) || history.continuesAfter(id, own.runId, fact)) return true;
      // The node has no later events, but it may just be an idle follower. So it counts as a witness while the page is
      // connected to it. The state of the connection may be unknown, or the history may show that the connection broke
      // within `NOTICE_MS`. In both cases, the node is a witness only if no peer reports it as unreachable.
      if (links.get(id) === "Disconnected") return false;
      if (links.has(id) && !soonLost.some((loss) => loss.node === id)) return true;
      return !peers.some((peer) => ofNode(peer.unreachable, id) !== undefined);
    });
    view = nextView(view, metrics, new Map(witnesses), links, removed, lostInPause);
    return { timeMs, order, fact, ...view };
  });
}

/** Returns the frames of `previous` that are still valid. Element `i` is the frame for `changes[i]`, or undefined. */
function unchangedFrames(changes: readonly Fact[], previous: readonly Frame[]): (Frame | undefined)[] {
  // Skip the facts with a negative `order`. They are placeholders for old changes that the history has dropped.
  const start = changes.findIndex(({ order }) => order >= 0);
  const shift = previous.findIndex(({ fact }) => fact === changes[start]) - start;
  const firstNew = changes.findIndex(
    (fact, i) => i >= start && (previous[i + shift]?.fact !== fact || previous[i + shift]?.timeMs !== fact.timeMs),
  );
  const end = firstNew < 0 ? changes.length : firstNew;
  const lossMs = changes.slice(end).find(({ item }) => item.type === "Disconnected")?.timeMs ?? Infinity;
  return changes
    .slice(0, end)
    .map(({ timeMs }, i) => (i >= start && timeMs <= lossMs - NOTICE_MS ? previous[i + shift] : undefined));
}

/** True if a node is not a witness in `frame`, but a later event proves that the node was alive at that moment. */
function hasNewWitness(history: History, frame: Frame, metrics: ReadonlyMap<NodeId, RaftMetrics>): boolean {
  for (const [id, own] of metrics)
    if (frame.nodes.get(id)?.isWitness !== true && !hasEnded(own) && history.continuesAfter(id, own.runId, frame))
      return true;
  return false;
}

function nextView(
  before: ClusterView,
  metrics: ReadonlyMap<NodeId, RaftMetrics>,
  witnesses: ReadonlyMap<NodeId, RaftMetrics>,
  links: ReadonlyMap<NodeId, Link["type"]>,
  removed: ReadonlySet<NodeId>,
  lostInPause: LostInPause,
): ClusterView {
  const reports = [...witnesses.values()].sort(
    (a, b) => b.term - a.term || b.membership.effectiveIndex - a.membership.effectiveIndex,
  );
  const configuration = newestConfiguration(reports, [...metrics.values()]) ?? before.configuration;
  const claim = reports.find(({ leaderId, term }) => leaderId !== null && term >= before.term);
  const claimed = claim?.leaderId ?? null;
  const members =
    configuration.voters.length > 0 ? Object.keys(configuration.nodes) : [...metrics.keys(), ...links.keys()];
  const ids = new Set([...witnesses.keys(), ...members, ...(claimed === null ? [] : [claimed])]);

  const isMember = (id: NodeId): boolean => members.includes(id) && !removed.has(id);
  const memberReports = reports.filter(({ nodeId }) => isMember(nodeId));
  const term = claim?.term ?? before.term;
  // A member that has just started has tried no peer yet, so its lack of complaints can't bring back an absent node.
  const lastAbsence = (id: NodeId): string | null => before.nodes.get(id)?.absence ?? null;
  const vouches = (own: RaftMetrics | undefined, id: NodeId): boolean =>
    own !== undefined &&
    (lastAbsence(id) === null || own.leaderId === id || (ofNode(own.replication, id)?.lastContactAt ?? null) !== null);
  // A member that reaches a majority, if possible the leader, outweighs complaints about itself and those it reaches.
  const reaches = (a: NodeId, b: NodeId): boolean =>
    a === b || ((vouches(witnesses.get(a), b) || vouches(witnesses.get(b), a)) && !isCut(a, b, witnesses));
  const hubs = claimed === null ? configuration.voters : [claimed, ...configuration.voters];
  const hub = hubs.find((id) => spareVoters(configuration, (voter) => reaches(id, voter)) >= 0);
  const nodes = new Map<NodeId, NodeView>();
  for (const id of [...ids].slice(0, MAX_NODES).sort()) {
    const own = witnesses.get(id);
    const isLost = own === undefined && links.get(id) === "Disconnected";
    const accusers = id === hub || (hub !== undefined && witnesses.has(hub) && reaches(hub, id)) ? [] : memberReports;
    // Until a member knows a leader, assume that an absent node that the page can't see is still absent.
    const absence =
      absenceOf(id, metrics.get(id), own !== undefined, accusers, lostInPause) ??
      (memberReports.some(({ nodeId, leaderId }) => nodeId === id || leaderId !== null) ? null : lastAbsence(id));
    let status: Status = "unknown";
    if (own !== undefined && !isMember(id) && own.role !== "leader" && statusOf(own) !== "waiting") status = "removed";
    else if (own !== undefined)
      status = absence !== null || (own.role === "leader" && own.term < term) ? "outOfTouch" : statusOf(own);
    else if (absence !== null) status = "down";
    else if (id === claimed && !isLost) status = "leader";
    nodes.set(id, { status, isWitness: own !== undefined, isLost, absence });
  }

  const own = claimed === null ? undefined : witnesses.get(claimed);
  const hasResigned = own !== undefined && own.term >= term && !["leader", "unknown"].includes(statusOf(own));
  const leads = claimed !== null && !hasResigned && nodes.get(claimed)?.absence === null;
  return { nodes, leader: leads ? claimed : null, term, configuration };
}

/**
 * Returns the configuration of the most up-to-date witness. If some node has committed a newer configuration, returns
 * that configuration instead. This can happen if the witness was removed from the cluster, but never received the log
 * entry that removed it.
 * @param reports the metrics of the witnesses, most up-to-date first.
 * @param all the last known metrics of every node.
 */
function newestConfiguration(reports: readonly RaftMetrics[], all: readonly RaftMetrics[]): Configuration | undefined {
  const best = reports.find(({ membership }) => membership.effective.voters.length > 0);
  const [newer] = all
    .filter(
      ({ term, membership }) =>
        term >= (best?.term ?? 0) && membership.committedIndex > (best?.membership.effectiveIndex ?? 0),
    )
    .sort((a, b) => b.membership.committedIndex - a.membership.committedIndex);
  return newer?.membership.committed ?? best?.membership.effective;
}

/** True if the page has the events of at least one member for this moment. */
export function hasWitness({ nodes }: ClusterView): boolean {
  return [...nodes.values()].some(({ isWitness, status }) => isWitness && status !== "removed");
}

function statusOf({ role, runningState, leaderId, lastLog, membership }: RaftMetrics): Status {
  const hasData = lastLog.index > 0 || membership.committedIndex > 0;
  if (runningState === "running" && role === "learner" && !hasData) return "waiting";
  // If the page has missed the node's start, "follower" is only the initial value of the metrics.
  if (runningState === "initial" && role === "follower" && leaderId === null) return "unknown";
  return role === "preCandidate" ? "candidate" : role;
}

function absenceOf(
  id: NodeId,
  own: RaftMetrics | undefined,
  isWitness: boolean,
  reports: readonly RaftMetrics[],
  lostInPause: LostInPause,
): string | null {
  if (own?.runningState === "stopped") return "stopped";
  if (own?.runningState === "failed") return `stopped by an error (${plainError(own.fatalError ?? "unknown")})`;
  const errors = reports.flatMap(({ unreachable }) => ofNode(unreachable, id) ?? []);
  const [error] = errors;
  if (error === undefined || (isWitness && errors.length <= (reports.length - 1) / 2)) return null;
  // A node that has just woken from a pause may wrongly report `id` as unreachable (see `LostInPause`). So ignore the
  // reports of such nodes, provided that at least one node in `reports` does not list `id` as unreachable.
  const awake = reports.filter(({ nodeId }) => lostInPause.get(nodeId)?.has(id) !== true);
  const hasDoubter = errors.length < reports.length;
  if (hasDoubter && awake.every(({ unreachable }) => ofNode(unreachable, id) === undefined)) return null;
  return `unreachable (${plainError(error)})`;
}

/**
 * True if one of the two reports that it can't reach the other. That doesn't count while it follows the other, who is a
 * witness: messages then use the connection that the leader has opened.
 */
export function isCut(a: NodeId, b: NodeId, witnesses: ReadonlyMap<NodeId, RaftMetrics>): boolean {
  const hasLost = (own: RaftMetrics | undefined, peer: NodeId): boolean =>
    ofNode(own?.unreachable, peer) !== undefined && !(own?.leaderId === peer && witnesses.has(peer));
  return hasLost(witnesses.get(a), b) || hasLost(witnesses.get(b), a);
}

export type Tone = "good" | "info" | "warn" | "error";

/** The verdict on the members' states, with its time on the page's clock; null if they compare nothing. */
export function comparisonOf(
  { nodes }: ClusterView,
  metrics: ReadonlyMap<NodeId, RaftMetrics>,
  history?: Pick<History, "pageTimeOf">,
): Comparison | null {
  return verdictAmong(
    [...nodes].map(([id, { isWitness, status }]) => {
      const known = isWitness && status !== "removed" ? metrics.get(id)?.comparison : null;
      return known && { ...known, time: history?.pageTimeOf(id, known.time) ?? known.time };
    }),
  );
}

/** The number of working voters beyond a majority. Negative without a majority; infinite if no voter is known. */
export function spareVoters({ voters, votersOutgoing }: Configuration, isWorking: (id: NodeId) => boolean): number {
  const groups = [voters, votersOutgoing].filter((group) => group.length > 0);
  return Math.min(...groups.map((group) => group.filter(isWorking).length - Math.floor(group.length / 2) - 1));
}
