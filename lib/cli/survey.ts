/** Asks all nodes of a cluster for their metrics. */
import type { Configuration } from "../core/configuration.js";
import { ofNode } from "../core/entry.js";
import type { RaftMetrics } from "../events/metrics.js";
import type { Silence } from "../events/problems/unreachable.js";
import { httpOf } from "../ops/http/member-report.js";
import { isProblemList } from "../ops/status/problems.js";
import { EarlierReleaseError, isOfEarlierRelease } from "../remote/watch/earlier-release.js";
import { withoutToken } from "../remote/watch/privacy.js";
import { historyIn } from "../remote/watch/trusted-addresses.js";
import { AccessError, type ClusterClient, jsonOf, refusalError } from "./cluster-client.js";
import type { NodeAnswer } from "./split-brain.js";
import { CliError, shortMessageOf } from "./terminal.js";

/** How long `survey` waits for each node. */
export const PROBE_TIMEOUT_MS = 5000;

/** The state of a cluster, according to the nodes that answered. */
export interface Survey {
  /** The nodes that answered, by node id. `endpoint` is the HTTP address at which the node answered. */
  readonly answers: ReadonlyMap<string, NodeAnswer>;
  /** Also has the nodes that share their id with a node of another history. */
  readonly allAnswers: readonly NodeAnswer[];
  /** The endpoints that did not answer, each with the reason. */
  readonly errors: ReadonlyMap<string, Silence>;
  /** The latest configuration among the answers; null when no node answered. */
  readonly configuration: Configuration | null;
}

/**
 * Fetches the metrics from every known endpoint. The metrics list the cluster's members; if they reveal new HTTP
 * addresses, fetches the metrics from those addresses, too.
 * @throws {AccessError} when a node denies access, and no other node answers.
 */
export async function survey(cluster: ClusterClient): Promise<Survey> {
  const answers = new Map<string, NodeAnswer>();
  const byHistoryAndId = new Map<string, NodeAnswer>();
  const errors = new Map<string, Silence>();
  const denials: AccessError[] = [];
  const ask = async (endpoint: string): Promise<void> => {
    try {
      await cluster.learned.check(endpoint, PROBE_TIMEOUT_MS);
      const metrics = await metricsAt(endpoint, cluster);
      byHistoryAndId.set(`${historyIn(metrics)} ${metrics.nodeId}`, { endpoint, metrics });
      // Prefer the node's own address. Another endpoint may be a load balancer, which picks a node for each connection.
      const isOwn = endpoint === httpOf(ofNode(metrics.membership.effective.nodes, metrics.nodeId));
      if (isOwn || !answers.has(metrics.nodeId)) answers.set(metrics.nodeId, { endpoint, metrics });
      const members = Object.values(metrics.membership.effective.nodes).flatMap((info) => httpOf(info) ?? []);
      await Promise.all(cluster.learn(members).map(ask));
    } catch (error) {
      if (error instanceof AccessError) denials.push(error);
      const text = (error as { code?: string }).code ?? shortMessageOf(error).replace(/\n.*/s, "");
      const reason = withoutToken(text, cluster.options.http.credentials.token?.secret);
      const isEarlierRelease = error instanceof EarlierReleaseError;
      errors.set(endpoint, { reason, isMisconfigured: error instanceof AccessError, isEarlierRelease });
    }
  };
  await Promise.all(cluster.endpoints.map(ask));
  if (answers.size === 0 && denials[0] !== undefined) throw denials[0];
  let latest: RaftMetrics["membership"] | null = null;
  for (const { membership } of [...answers.values()].map(({ metrics }) => metrics))
    if (membership.effectiveIndex >= (latest?.effectiveIndex ?? 0)) latest = membership;
  const found = { answers, errors, configuration: latest?.effective ?? null };
  const hidden = await behindBalancers(found, cluster);
  const allAnswers = [...byHistoryAndId.values(), ...hidden.values()];
  return { ...found, allAnswers, answers: new Map([...answers, ...hidden]) };
}

/** Seeks the members that have not answered behind the given endpoints, because each may be a load balancer. */
async function behindBalancers(
  { answers, errors, configuration }: Omit<Survey, "allAnswers">,
  cluster: ClusterClient,
): Promise<Survey["answers"]> {
  const members = Object.entries(configuration?.nodes ?? {});
  const isOfOneMember = (endpoint: string): boolean =>
    members.filter(([, info]) => httpOf(info) === endpoint).length === 1;
  const endpoints = cluster.options.endpoints.filter((endpoint) => !errors.has(endpoint) && !isOfOneMember(endpoint));
  const missing = members.filter(([id]) => !answers.has(id));
  const searches = missing.flatMap(([id]) =>
    endpoints.map(async (endpoint) => ({ endpoint, metrics: await metricsAt(endpoint, cluster, id) })),
  );
  // A member that is not found keeps the error of its own address.
  const found = (await Promise.allSettled(searches)).flatMap((each) => (each.status === "fulfilled" ? each.value : []));
  return new Map(
    found.filter(({ metrics }) => !answers.has(metrics.nodeId)).map((each) => [each.metrics.nodeId, each]),
  );
}

/** @throws {EarlierReleaseError} or why the endpoint does not answer with metrics. */
export async function metricsAt(endpoint: string, { named }: ClusterClient, node?: string): Promise<RaftMetrics> {
  const reply = await named.send(endpoint, "GET", "/metrics.json", { node, timeoutMs: PROBE_TIMEOUT_MS });
  const metrics = jsonOf(reply) as Partial<RaftMetrics> | null;
  if (metrics?.membership === undefined || metrics.nodeId === undefined) throw refusalError(reply);
  if (isOfEarlierRelease(metrics)) throw new EarlierReleaseError();
  if (!isProblemList(metrics.problems)) throw new CliError(`${endpoint} has sent a malformed list of problems`);
  named.balancers.note(endpoint, metrics.nodeId);
  return metrics as RaftMetrics;
}
