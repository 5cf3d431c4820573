/** Sums up the cluster's problems in the page's headline. */
import { ofNode } from "../../core/entry.js";
import type { Problem } from "../../core/problem.js";
import { hasEnded } from "../../events/problems/fold.js";
import { joinProblems } from "../../events/problems/join.js";
import { ruleOf } from "../../events/problems/rules.js";
import { count, list } from "../../events/words.js";
import type { NodeId, RaftMetrics } from "../../index.js";
import { type ClusterView, hasWitness, isCut, type NodeView, spareVoters, type Status, type Tone } from "./cluster.js";
import { named, withNames } from "./words.js";

export interface Health {
  readonly tone: Tone;
  readonly headline: string;
  readonly detail: string;
  readonly problems: readonly Problem[];
}

export const LOADING: Health = {
  tone: "info",
  headline: "Catching up with the members' events",
  detail: "Until that is done, the page may show the past.",
  problems: [],
};

type Metrics = ReadonlyMap<NodeId, RaftMetrics>;
type Summary = readonly [tone: Tone, headline: string, detail: string];

export function healthOf(cluster: ClusterView, metrics: Metrics): Health {
  const answers: RaftMetrics[] = [];
  const silent: NodeId[] = [];
  for (const [id, { isWitness, isLost, absence }] of cluster.nodes) {
    const own = metrics.get(id);
    if (own !== undefined && (isWitness || hasEnded(own))) answers.push(own);
    else if (isLost || absence !== null) silent.push(id);
  }
  const problems = joinProblems(answers, silent, { members: Object.keys(cluster.configuration.nodes) });
  const [tone, headline, detail] = withoutCluster(cluster, metrics) ?? ofCluster(cluster, metrics, problems);
  return { tone, headline, detail, problems };
}

/** Null once the page sees a cluster that has begun its work. */
function withoutCluster(cluster: ClusterView, metrics: Metrics): Summary | null {
  const { nodes, leader, term } = cluster;
  if (nodes.size === 0) return ["info", "No events yet", "Wait for a node to answer, or open a recording."];
  if (!hasWitness(cluster))
    return [
      "error",
      having(cluster, "removed").length > 0 ? "Only removed nodes answer" : "No node answers",
      "Either all members are down, or the page is cut off from them. The cards show their last known state.",
    ];
  if (having(cluster, "waiting").length === 0) return null;
  if (term === 0 && [...metrics.values()].every(({ lastLog }) => lastLog.index <= 1))
    return ["info", "No cluster yet", "New nodes wait until all their peers answer, or until a leader adds them."];
  const isNew = [...metrics.values()].every(({ committed, lastLog }) => committed.index === 0 && lastLog.index <= 2);
  if (leader === null || !isNew || [...nodes.values()].some(({ absence }) => absence !== null)) return null;
  const detail = "The cluster is new. It takes writes once a majority has the leader's first entries.";
  return ["info", `Starting: node ${named(leader)} leads`, detail];
}

function ofCluster(cluster: ClusterView, metrics: Metrics, problems: readonly Problem[]): Summary {
  const { nodes, configuration } = cluster;
  // Leaders and majorities mean nothing across two clusters.
  const split = problems.find(({ code }) => code === "twoClusters");
  if (split !== undefined) return ["error", titleOf(split), withNames(split.message, [...nodes.keys()])];
  const witnesses = new Map([...metrics].filter(([id]) => nodes.get(id)?.isWitness));
  const isUp = (id: NodeId): boolean => witnesses.has(id) || (nodes.get(id)?.absence ?? null) === null;
  const lostVote = (id: NodeId): Problem | undefined =>
    problems.find((problem) => problem.subject === id && costsVote(problem, metrics.get(id)));
  const spareAmong = (isReached: (id: NodeId) => boolean): number =>
    spareVoters(configuration, (id) => isUp(id) && lostVote(id) === undefined && isReached(id));
  const spareOf = (hub: NodeId): number => spareAmong((id) => !isCut(hub, id, witnesses));

  // A leader that is out of touch goes on leading until it notices.
  const claimant = [...witnesses.values()].find(({ role, term }) => role === "leader" && term === cluster.term);
  const leader = cluster.leader ?? claimant?.nodeId;
  if (leader !== undefined) {
    // A follower that the leader can't connect to stores writes as long as its own connection works.
    const follows = (id: NodeId): boolean =>
      witnesses.get(id)?.leaderId === leader && ofNode(witnesses.get(id)?.unreachable, leader) === undefined;
    const spare = spareOf(leader);
    if (spare >= 0 || spareAmong(follows) >= 0) return whileWriting(cluster, leader, Math.max(0, spare), problems);
  }
  const spare = Math.max(...configuration.voters.map(spareOf));
  if (spare >= 0 || configuration.voters.length === 0) {
    if (leader === undefined) return withoutLeader(cluster);
    const detail = `Unless the network recovers, ${named(leader)} steps down, and the majority elects another leader.`;
    return ["error", `Node ${named(leader)} leads without a majority: writes must wait`, detail];
  }
  const causes = configuration.voters.filter(isUp).map(lostVote);
  const cause = causes.find((each) => each?.severity === "critical");
  if (cause) return ["error", `${titleOf(cause)}: writes have stopped`, "Too few voters can store them."];
  if (spareVoters(configuration, (id) => mayRunUnseen(nodes.get(id))) >= 0)
    return ["error", "No majority in reach", "The missing nodes are either down or cut off by the network."];
  return ["error", "No majority: writes have stopped", `The cluster needs ${count(-spare, "more voter")} to go on.`];
}

function whileWriting(cluster: ClusterView, leader: NodeId, spare: number, problems: readonly Problem[]): Summary {
  const { nodes, configuration } = cluster;
  const [worst] = problems;
  let margin = `The cluster goes on working if ${count(spare, "voter fails", "voters fail")}.`;
  if (spare === 0)
    margin = `${spareVoters(configuration, () => true) > 0 ? "One more" : "A single"} failure can stop all writes.`;
  if (spare === Infinity) margin = "These events don't name the members.";
  if (worst !== undefined) {
    const more = problems.length > 1 ? ` See all ${problems.length} problems below.` : "";
    const isWeakened = spare < spareVoters(configuration, () => true);
    const detail = withNames(worst.message, [...nodes.keys()]) + (isWeakened ? ` ${margin}` : "") + more;
    return [toneOf(worst), `${titleOf(worst)}: node ${named(leader)} leads`, detail];
  }
  if (spare === Infinity) return ["info", `Node ${named(leader)} leads`, margin];
  const unseen = [...nodes].flatMap(([id, { isWitness }]) => (isWitness ? [] : named(id)));
  if (unseen.length > 0)
    return [
      "info",
      `Node ${named(leader)} leads`,
      `The page can't see ${list(unseen)}, so it may miss problems there.`,
    ];
  return ["good", `Healthy: node ${named(leader)} leads`, `No node is missing. ${margin}`];
}

function costsVote(problem: Problem, own: RaftMetrics | undefined): boolean {
  const rule = ruleOf(problem);
  return rule?.costsVote === true && !(own !== undefined && rule.keepsVote?.(own));
}

function withoutLeader(cluster: ClusterView): Summary {
  if (having(cluster, "unknown").length === cluster.nodes.size)
    return ["info", "The leader is unknown", "These events don't say who leads."];
  const candidates = having(cluster, "candidate").map(named);
  return [
    "error",
    "No leader: writes must wait",
    candidates.length > 0
      ? `An election is under way, with ${list(candidates)} asking for votes.`
      : "A voter starts an election when its timer runs out. A voter with paused elections waits longer.",
  ];
}

export function toneOf({ severity }: Problem): Tone {
  return severity === "critical" ? "error" : "warn";
}

function titleOf(problem: Problem): string {
  return ruleOf(problem)?.title.replace(/^A member/, () => `Node ${named(problem.subject)}`) ?? "Something is wrong";
}

function having({ nodes }: ClusterView, wanted: Status): NodeId[] {
  return [...nodes.keys()].filter((id) => nodes.get(id)?.status === wanted);
}

/**
 * True if the page has no events from the node, but the node may still be running. A refused or broken connection to
 * the node suggests that its process has ended, whereas silence may be a network fault.
 */
function mayRunUnseen(node: NodeView | undefined): boolean {
  return node?.isWitness === false && !/^stopped|connection (refused|broken)|closed/.test(node.absence ?? "");
}
