/** The endpoints of a command may lead to two histories, as when a member was restored beside the running cluster. */
import { printable } from "../base/printable.js";
import { majorityOf } from "../core/configuration.js";
import { ofNode } from "../core/entry.js";
import type { RaftMetrics } from "../events/metrics.js";
import { describeHistoryConflict } from "../events/text.js";
import { historyIn } from "../remote/watch/trusted-addresses.js";
import type { ClientCommand, ClientContext } from "./client-command.js";
import { type ClusterClient, jsonOf } from "./cluster-client.js";
import type { Terminal } from "./terminal.js";

/** Short, because a command that is done at once still waits this long for a frozen endpoint. */
const CHECK_TIMEOUT_MS = 1_000;

export interface NodeAnswer {
  readonly endpoint: string;
  readonly metrics: RaftMetrics;
}

/** Runs the command, and meanwhile warns if its endpoints show a split brain. */
export function runCheckingHistories(command: ClientCommand, context: ClientContext): Promise<number> {
  if (command.checksHistories === true) return command.run(context);
  const check = askEndpoints(context.cluster, CHECK_TIMEOUT_MS).then((answers) => warnOfSplit(answers, context.notes));
  return command.run(context).finally(() => check);
}

/** The metrics at the given endpoints. One that fails is left out: the command's own requests report it. */
export async function askEndpoints(cluster: ClusterClient, timeoutMs: number): Promise<NodeAnswer[]> {
  const { http, endpoints } = cluster.options;
  // Behind a TCP balancer, a kept connection would lead the command's later requests to another node.
  const call = { timeoutMs, headers: { Connection: "close" } };
  const questions = endpoints.map(async (endpoint): Promise<NodeAnswer[]> => {
    const metrics = jsonOf(await http.send("GET", cluster.urlOf(endpoint, "/metrics.json"), call)) as RaftMetrics;
    return historyIn(metrics) === 0 ? [] : [{ endpoint, metrics }];
  });
  return (await Promise.allSettled(questions)).flatMap((each) => (each.status === "fulfilled" ? each.value : []));
}

export function warnOfSplit(answers: readonly NodeAnswer[], notes: Terminal): void {
  const split = describeSplit(answers);
  if (split !== null) notes.line(`Warning: ${split}.`);
}

/** Null unless the answers come from several histories, or a node knows of another history among its peers. */
export function describeSplit(answers: readonly NodeAnswer[]): string | null {
  const sides = byHistory(answers).map((side) =>
    side
      .map(({ endpoint, metrics }) => `${metrics.nodeId} at ${endpoint}`)
      .sort()
      .join(", "),
  );
  const findings = new Set(answers.flatMap(({ metrics }) => conflictOf(metrics) ?? []));
  const difference =
    `the nodes belong to ${sides.length} different histories (${sides.sort().join("; against ")}). ` +
    "Either an endpoint leads to another cluster, or this is a split brain";
  const sentences = [...(sides.length > 1 ? [difference] : []), ...findings];
  return sentences.length === 0 ? null : printable(sentences.join(": "));
}

/** What a restored node knows of the old cluster beside it; null if it knows of none. */
export function conflictOf({ nodeId, foreignPeers }: RaftMetrics): string | null {
  return Array.isArray(foreignPeers) ? printable(`${nodeId} ${describeHistoryConflict(foreignPeers)}`) : null;
}

/** A node without data belongs to no history. */
export function byHistory(answers: readonly NodeAnswer[]): NodeAnswer[][] {
  const histories = new Set(answers.map(({ metrics }) => historyIn(metrics)));
  histories.delete(0);
  return [...histories].map((history) => answers.filter(({ metrics }) => historyIn(metrics) === history));
}

/**
 * True if most of the members that are meant to vote are in the history of these answers. Having a leader is not enough,
 * because a restored node leads alone, while the other voters are learners that wait for their promotion.
 */
export function hasMajority(side: readonly NodeAnswer[]): boolean {
  const answering = new Set(side.map(({ metrics }) => metrics.nodeId));
  return side.some(({ metrics: { leaderId, membership } }) => {
    const { voters, learners, nodes } = membership.effective;
    const meant = [...voters, ...learners.filter((id) => ofNode(nodes, id)?.autoPromote === true)];
    const behindLeader = leaderId === null ? 0 : majorityOf(voters.length);
    return Math.max(behindLeader, meant.filter((id) => answering.has(id)).length) >= majorityOf(meant.length);
  });
}
