import { isMember } from "../../core/configuration.js";
import { type NodeId, ofNode } from "../../core/entry.js";
import type { Problem } from "../../core/problem.js";
import type { RaftMetrics } from "../metrics.js";
import { hasEnded, isListed, problemsOf } from "./fold.js";
import { byUrgency, problemOf } from "./rules.js";

/**
 * The problems of a whole cluster, for `rxraft status`, the dashboard and `watchCluster`. A problem that several members have is listed
 * once, with its earliest time.
 * @param answers the metrics of the nodes that have answered, of any release.
 * @param silent the members that were asked, and have not answered.
 */
export function joinProblems(answers: readonly RaftMetrics[], silent: readonly NodeId[]): Problem[] {
  const [leader] = answers.filter(({ role }) => role === "leader").sort((a, b) => b.term - a.term);
  const reported = answers.flatMap((metrics) => credibleProblems(metrics, leader));
  const stopped = answers
    .filter(({ runningState, isRemoved }) => runningState === "stopped" && isRemoved !== true)
    .map(({ nodeId }) => nodeId)
    .filter((id) => leader === undefined || isMember(leader.membership.effective, id));
  const all = [
    ...(isListed(reported, "twoClusters") ? [] : unnoticedSplit(answers.filter((each) => !hasEnded(each)))),
    ...stopped.map((id) => missing(id, `${id} is stopped.`)),
    ...reported.sort((a, b) => (a.sinceTime || Number.MAX_VALUE) - (b.sinceTime || Number.MAX_VALUE)),
    ...silent
      .filter((id) => !answers.some(({ foreignPeers }) => foreignPeers?.includes(id)))
      .filter((id) => !reported.some(({ code, subject }) => code === "memberHung" && subject === id))
      .map(unanswered),
  ];
  const joined = new Map<string, Problem>();
  for (const problem of all) {
    const key = `${problem.code} ${problem.subject}`;
    if (!joined.has(key)) joined.set(key, problem);
  }
  return [...joined.values()].sort(byUrgency);
}

/** A node that is removed or cut off takes all others for unreachable, and its knowledge of the cluster is out of date. */
function credibleProblems(metrics: RaftMetrics, leader: RaftMetrics | undefined): readonly Problem[] {
  const problems = problemsOf(metrics);
  const isCutOff = leader !== undefined && ofNode(leader.unreachable, metrics.nodeId) !== undefined;
  if (isListed(problems, "removed")) return problems.filter(({ code }) => code === "removed");
  return isCutOff ? problems.filter(({ code }) => code !== "memberUnreachable") : problems;
}

/** Two whole clusters may know nothing of each other. A node without data belongs to neither. */
function unnoticedSplit(answers: readonly RaftMetrics[]): Problem[] {
  const histories = new Set(answers.map(({ membership }) => membership.effective.identity?.history).filter(Boolean));
  const message = "The nodes that have answered belong to different clusters.";
  const nextStep = "Check their HTTP addresses. If those are right, back up both clusters, and keep only one.";
  return histories.size > 1 ? [{ ...problemOf("twoClusters", "cluster"), message, nextStep }] : [];
}

function missing(member: NodeId, message: string): Problem {
  return { ...problemOf("memberUnreachable", member, { member }), message };
}

function unanswered(id: NodeId): Problem {
  const nextStep = `Restart ${id} if it is down or hangs. Otherwise check its HTTP address and the network.`;
  return { ...missing(id, `${id} doesn't answer at its HTTP address, so its problems are unknown.`), nextStep };
}
