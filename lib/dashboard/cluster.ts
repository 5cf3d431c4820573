/** Joins the reports of the nodes into one view of the cluster: who leads, who is down, and whether all is well. */
import { type Configuration, configurationOf, type NodeId, type RaftMetrics } from "../index.js";
import { countThrough, type Fact, isLink, type Link, type Moment } from "./facts.js";
import type { History } from "./history.js";
import { MAX_NODES } from "./shapes.js";
import { count, list, plainError } from "./words.js";

/** `cutOff`: the node runs, but most peers can't reach it, or it has missed the election of its successor. */
export type Status = "leader" | "follower" | "candidate" | "learner" | "cutOff" | "down" | "unknown";

export interface NodeView {
  readonly status: Status;
  /** True if the node's own events cover this moment. Otherwise the status comes from its peers. */
  readonly isWitness: boolean;
  /** True if the page has no connection to the node. */
  readonly isLost: boolean;
  /** Why the node takes no part in the cluster, such as "unreachable (connection refused)"; null if it does. */
  readonly absence: string | null;
}

export interface ClusterView {
  readonly nodes: ReadonlyMap<NodeId, NodeView>;
  readonly leader: NodeId | null;
  /** The latest term that has had a leader. */
  readonly term: number;
  readonly configuration: Configuration;
}

/** The cluster from one change until the next. */
export interface Frame extends ClusterView, Moment {
  readonly fact: Fact;
}

export const NO_CLUSTER: ClusterView = { nodes: new Map(), leader: null, term: 0, configuration: configurationOf({}) };

/** The page may notice the death of a node this much later than the node's peers. */
const NOTICE_MS = 10_000;

export function framesOf(history: History): Frame[] {
  const metrics = new Map<NodeId, RaftMetrics>();
  const links = new Map<NodeId, Link["type"]>();
  let view = NO_CLUSTER;
  const losses = history.changes.filter(({ item }) => item.type === "Disconnected");
  return history.changes.map((fact) => {
    const { node, item, timeMs, order } = fact;
    if (fact.metrics !== undefined) metrics.set(node, fact.metrics);
    if (isLink(item)) links.set(node, item.type);
    else if (links.get(node) === "Disconnected") links.delete(node);
    const peers = [...metrics.values()].filter((peer) => !hasEnded(peer) && links.get(peer.nodeId) !== "Disconnected");
    const nextLoss = countThrough(losses, fact);
    const soonLost = losses.slice(nextLoss, nextLoss + MAX_NODES).filter((loss) => loss.timeMs < timeMs + NOTICE_MS);
    const witnesses = [...metrics].filter(([id, own]) => {
      if (hasEnded(own)) return false;
      if ((id === node && !isLink(item)) || history.continuesAfter(id, own.runId, fact)) return true;
      // An idle follower emits nothing. So silence counts only if the page or the peers have lost the node.
      if (links.get(id) === "Disconnected") return false;
      if (links.has(id) && !soonLost.some((loss) => loss.node === id)) return true;
      return !peers.some((peer) => ofNode(peer.unreachable, id) !== undefined);
    });
    view = nextView(view, metrics, new Map(witnesses), links);
    return { ...view, timeMs, order, fact };
  });
}

function nextView(
  before: ClusterView,
  metrics: ReadonlyMap<NodeId, RaftMetrics>,
  witnesses: ReadonlyMap<NodeId, RaftMetrics>,
  links: ReadonlyMap<NodeId, Link["type"]>,
): ClusterView {
  const reports = [...witnesses.values()].sort(
    (a, b) => b.term - a.term || b.membership.effectiveIndex - a.membership.effectiveIndex,
  );
  const configuration =
    reports.find(({ membership }) => membership.effective.voters.length > 0)?.membership.effective ??
    before.configuration;
  const claim = reports.find(({ leaderId, term }) => leaderId !== null && term >= before.term);
  const claimed = claim?.leaderId ?? null;
  const members =
    configuration.voters.length > 0 ? Object.keys(configuration.nodes) : [...metrics.keys(), ...links.keys()];
  const ids = new Set([...witnesses.keys(), ...members, ...(claimed === null ? [] : [claimed])]);

  const term = claim?.term ?? before.term;
  const nodes = new Map<NodeId, NodeView>();
  for (const id of [...ids].slice(0, MAX_NODES).sort()) {
    const own = witnesses.get(id);
    const isLost = own === undefined && links.get(id) === "Disconnected";
    // Without any witness, nothing shows that an absent node has returned.
    const absence =
      absenceOf(id, metrics.get(id), own !== undefined, reports) ??
      (reports.length === 0 ? (before.nodes.get(id)?.absence ?? null) : null);
    let status: Status = "unknown";
    if (own !== undefined)
      status = absence !== null || (own.role === "leader" && own.term < term) ? "cutOff" : statusOf(own);
    else if (absence !== null) status = "down";
    else if (id === claimed && !isLost) status = "leader";
    nodes.set(id, { status, isWitness: own !== undefined, isLost, absence });
  }

  const own = claimed === null ? undefined : witnesses.get(claimed);
  const hasResigned = own !== undefined && own.term >= term && !["leader", "unknown"].includes(statusOf(own));
  const leads = claimed !== null && !hasResigned && nodes.get(claimed)?.absence === null;
  return { nodes, leader: leads ? claimed : null, term, configuration };
}

function statusOf({ role, runningState, leaderId }: RaftMetrics): Status {
  // Events that begin in the middle of a run don't tell the role until it changes.
  if (runningState === "initial" && role === "follower" && leaderId === null) return "unknown";
  return role === "preCandidate" ? "candidate" : role;
}

function absenceOf(
  id: NodeId,
  own: RaftMetrics | undefined,
  isWitness: boolean,
  reports: readonly RaftMetrics[],
): string | null {
  if (own?.runningState === "stopped") return "stopped";
  if (own?.runningState === "failed") return `stopped by an error (${plainError(own.fatalError ?? "unknown")})`;
  const errors = reports.flatMap(({ unreachable }) => ofNode(unreachable, id) ?? []);
  const [error] = errors;
  if (error === undefined || (isWitness && errors.length <= (reports.length - 1) / 2)) return null;
  return `unreachable (${plainError(error)})`;
}

function hasEnded({ runningState }: RaftMetrics): boolean {
  return runningState === "stopped" || runningState === "failed";
}

/** Reads a table by a node's id, which may be a word such as "constructor". */
export function ofNode<T>(table: Readonly<Record<NodeId, T>> | undefined, id: NodeId): T | undefined {
  return table !== undefined && Object.hasOwn(table, id) ? table[id] : undefined;
}

export type Tone = "good" | "info" | "warn" | "error";

export interface Health {
  readonly tone: Tone;
  readonly headline: string;
  readonly detail: string;
}

export function healthOf(
  { nodes, leader, term, configuration }: ClusterView,
  metrics: ReadonlyMap<NodeId, RaftMetrics>,
): Health {
  if (nodes.size === 0)
    return { tone: "info", headline: "No events yet", detail: "Wait for a node to answer, or open a recording." };
  if (![...nodes.values()].some((node) => node.isWitness))
    return {
      tone: "error",
      headline: "No node answers",
      detail: "Either all nodes are down, or the page is cut off from them. The cards show their last known state.",
    };

  const leading = leader === null ? undefined : metrics.get(leader);
  const isAway = (id: NodeId): boolean =>
    nodes.get(id)?.absence !== null || ofNode(leading?.unreachable, id) !== undefined;
  const { voters, votersOutgoing } = configuration;
  const troubles = [...nodes].flatMap(([id, { absence, isLost }]) => {
    if (voters.length > 0 && ofNode(configuration.nodes, id) === undefined) return [];
    if (isAway(id)) return `${id} is ${absence ?? "out of the leader's reach"}.`;
    if (isLost) return `The page has no connection to ${id}.`;
    if (metrics.get(id)?.isStorageFull === true) return `The disk of ${id} is full.`;
    if (metrics.get(id)?.isOutdated === true) return `${id} needs a newer version.`;
    const { role, term: ownTerm = term } = metrics.get(id) ?? {};
    if (role === "leader" && ownTerm < term) return `${id} has missed the latest election.`;
    return leader !== null && role === "preCandidate" ? `${id} does not hear the leader.` : [];
  });
  const report = (tone: Tone, headline: string, last: string): Health => ({
    tone,
    headline,
    detail: [...troubles, last].join(" "),
  });
  const groups = [voters, votersOutgoing].filter((group) => group.length > 0);
  const spare = Math.min(
    ...groups.map((group) => group.filter((id) => !isAway(id)).length - Math.floor(group.length / 2) - 1),
  );

  if (spare < 0)
    return report(
      "error",
      "No majority: writes have stopped",
      `The cluster needs ${count(-spare, "more voter")} to go on.`,
    );
  if (leader === null) {
    const having = (wanted: Status): NodeId[] =>
      [...nodes].filter(([, { status }]) => status === wanted).map(([id]) => id);
    if (having("unknown").length === nodes.size)
      return report("info", "The leader is unknown", "These events don't say who leads.");
    const candidates = having("candidate");
    return report(
      "error",
      "No leader: writes must wait",
      candidates.length > 0
        ? `An election is under way, with ${list(candidates)} asking for votes.`
        : "A voter starts an election when its timer runs out.",
    );
  }
  if (leading?.isStorageFull === true)
    return report("error", `Node ${leader} leads, but refuses writes`, "Free some space.");
  let margin =
    spare === 0
      ? "If a further voter fails, writes stop."
      : `The cluster goes on working if ${count(spare, "voter fails", "voters fail")}.`;
  if (groups.length === 0) margin = "These events don't name the members.";
  if (troubles.length > 0) return report("warn", `Working, but weakened: node ${leader} leads`, margin);
  return report("good", `Healthy: node ${leader} leads`, `No node is missing. ${margin}`);
}
