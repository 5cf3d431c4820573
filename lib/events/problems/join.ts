import { isMember } from "../../core/configuration.js";
import { type NodeId, ofNode } from "../../core/entry.js";
import type { Problem } from "../../core/problem.js";
import type { RaftMetrics } from "../metrics.js";
import { downNow } from "./downtime.js";
import { hasEnded, isListed } from "./fold.js";
import { byUrgency, problemOf, stopsCalls } from "./rules.js";
import { missing, type Silence, unanswered, withReason, withRightStep } from "./unreachable.js";

interface Knowledge {
  /** All members, as far as the caller knows them without an answer. */
  readonly members?: readonly NodeId[];
  /** The members that count as down. A watcher with a clock leaves out those that may only be restarting. */
  readonly down?: readonly NodeId[];
  readonly silences?: ReadonlyMap<NodeId, Silence>;
}

/**
 * The problems of a whole cluster, for `rxraft status`, the dashboard and `watchCluster`. A problem that several members have is listed
 * once, with its earliest time. The list names no root cause: like Alertmanager and Ceph, rxraft groups alerts instead.
 * @param answers the metrics of the nodes that have answered.
 * @param silent the members that were asked, and have not answered.
 */
export function joinProblems(
  answers: readonly RaftMetrics[],
  silent: readonly NodeId[],
  { members = [], down = downNow(answers, silent), silences = new Map() }: Knowledge = {},
): Problem[] {
  const [leader] = answers.filter(({ role }) => role === "leader").sort((a, b) => b.term - a.term);
  const running = new Map(answers.filter((each) => !hasEnded(each)).map((each) => [each.nodeId, each]));
  const reported = answers.flatMap((each) =>
    credibleProblems(each, leader).map((problem) =>
      withRightStep(withReason(problem, each), each, running.get(problem.subject), silences.get(problem.subject)),
    ),
  );
  const stopped = answers
    .filter(({ runningState, isRemoved }) => runningState === "stopped" && !isRemoved)
    .map(({ nodeId }) => nodeId)
    .filter((id) => leader === undefined || isMember(leader.membership.effective, id));
  const all = [
    ...(isListed(reported, "twoClusters") ? [] : unnoticedSplit(answers.filter((each) => !hasEnded(each)))),
    ...stopped.map((id) => missing(id, `${id} is stopped.`)),
    ...reported.sort((a, b) => (a.sinceTime || Number.MAX_VALUE) - (b.sinceTime || Number.MAX_VALUE)),
    ...silent
      .filter((id) => !answers.some(({ foreignPeers }) => foreignPeers?.includes(id)))
      .filter((id) => !reported.some(({ code, subject }) => code === "memberHung" && subject === id))
      .map((id) => unanswered(id, silences.get(id))),
  ];
  if (isUnavailable(answers, silent, members, down, all)) all.push(problemOf("clusterUnavailable", "cluster"));
  const joined = new Map<string, Problem>();
  for (const problem of all) {
    const key = `${problem.code} ${problem.subject}`;
    if (!joined.has(key)) joined.set(key, problem);
  }
  return [...joined.values()].sort(byUrgency);
}

/** True if no member can answer calls. A member that was not asked is judged by what the others say. */
function isUnavailable(
  answers: readonly RaftMetrics[],
  silent: readonly NodeId[],
  members: readonly NodeId[],
  down: readonly NodeId[],
  problems: readonly Problem[],
): boolean {
  const removed = problems.filter(({ code }) => code === "removed").map(({ subject }) => subject);
  const ofMembers = answers.filter(({ nodeId, isRemoved }) => !isRemoved && !removed.includes(nodeId));
  const asked = [...ofMembers.map(({ nodeId }) => nodeId), ...silent];
  const known = ofMembers.flatMap((each) => (hasEnded(each) ? [] : Object.keys(each.membership.effective.nodes)));
  const isOut = (problem: Problem): boolean =>
    stopsCalls(problem) || (problem.code === "memberUnreachable" && !asked.includes(problem.subject));
  const out = [...down, ...problems.filter(isOut).map(({ subject }) => subject)];
  return asked.length > 0 && [...asked, ...known, ...members].every((id) => out.includes(id));
}

/** A node that is removed or cut off takes all others for unreachable, and its knowledge of the cluster is out of date. */
function credibleProblems(metrics: RaftMetrics, leader: RaftMetrics | undefined): readonly Problem[] {
  const { problems } = metrics;
  const isCutOff = leader !== undefined && ofNode(leader.unreachable, metrics.nodeId) !== undefined;
  if (isListed(problems, "removed")) return problems.filter(({ code }) => code === "removed");
  if (leader !== undefined && hasMissedRemoval(metrics, leader)) return [problemOf("removed", metrics.nodeId)];
  return isCutOff ? problems.filter(({ code }) => code !== "memberUnreachable") : problems;
}

function hasMissedRemoval(node: RaftMetrics, { membership: latest }: RaftMetrics): boolean {
  const { effective: own, effectiveIndex } = node.membership;
  const isOlder =
    own.identity?.history === latest.effective.identity?.history && effectiveIndex < latest.effectiveIndex;
  return isOlder && !hasEnded(node) && isMember(own, node.nodeId) && !isMember(latest.effective, node.nodeId);
}

/** Two whole clusters may know nothing of each other. A node without data belongs to neither. */
function unnoticedSplit(answers: readonly RaftMetrics[]): Problem[] {
  const histories = new Set(answers.map(({ membership }) => membership.effective.identity?.history).filter(Boolean));
  const message = "The nodes that have answered belong to different clusters.";
  const nextStep = "Check their HTTP addresses. If those are right, back up both clusters, and keep only one.";
  return histories.size > 1 ? [{ ...problemOf("twoClusters", "cluster"), message, nextStep }] : [];
}
