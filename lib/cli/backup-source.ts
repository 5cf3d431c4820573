import { isMember } from "../core/configuration.js";
import type { RaftMetrics } from "../events/metrics.js";
import { describeDoubtedBackup, type Doubt, doubtOf } from "../events/verdict.js";
import type { ClientContext } from "./client-command.js";
import { isOfEarlierRelease } from "../remote/watch/earlier-release.js";
import { ClusterClient } from "./cluster-client.js";
import { askEndpoints, byHistory, conflictOf, describeSplit, hasMajority } from "./split-brain.js";
import { PROBE_TIMEOUT_MS, survey } from "./survey.js";
import { CliError } from "./terminal.js";

/** The best source first. */
const RANKS: readonly (Doubt | null)[] = [null, "disputed", "changedReplay", "outvoted"];

export interface BackupSource {
  readonly node: string;
  /** Null unless the state of every member that answers is in doubt, or the node's peers run another history. */
  readonly warning: string | null;
}

/**
 * If the endpoints lead to several histories, returns a client for the one with the majority.
 * @throws {CliError} unless exactly one history has a majority.
 */
export async function clusterToSave({ cluster, notes }: ClientContext): Promise<ClusterClient> {
  if (cluster.options.endpoints.length === 1) return cluster;
  const answers = await askEndpoints(cluster, PROBE_TIMEOUT_MS);
  const [split, sides] = [describeSplit(answers), byHistory(answers)];
  if (split === null || sides.length === 1) return cluster;
  const [chosen, ...rivals] = sides.filter(hasMajority);
  if (chosen === undefined || rivals.length > 0)
    throw new CliError(`no backup was taken, because ${split}. Give only the members of one history in --endpoint`);
  notes.line(`Warning: ${split}. The backup comes from the history that has the majority.`);
  return new ClusterClient({ ...cluster.options, endpoints: chosen.map(({ endpoint }) => endpoint) });
}

/**
 * Chooses the member that a backup comes from: the leader, unless another one's state is less in doubt.
 * @throws {CliError} if most of that member's peers run another history, unless the backup may be stale.
 */
export async function backupSource(cluster: ClusterClient, mayBeStale: boolean): Promise<BackupSource> {
  const { node } = await cluster.members();
  const metrics = await cluster.json<RaftMetrics>(cluster.node(node, "GET", "/metrics.json"));
  if (isOfEarlierRelease(metrics))
    throw new CliError(`no backup was taken, because ${node} runs an earlier release; use the rxraft of that release`);
  const conflict = conflictOf(metrics);
  if (conflict === null) return leastInDoubt(cluster, node, metrics);
  if (mayBeStale) return { node, warning: conflict };
  throw new CliError(
    `no backup was taken, because ${conflict}. To save the old cluster, give its members in --endpoint. To save the new history, add --consistency stale`,
  );
}

async function leastInDoubt(
  cluster: ClusterClient,
  node: string,
  { comparison, leaderId, hasLostFiles }: RaftMetrics,
): Promise<BackupSource> {
  const own = doubtOf(node, comparison);
  if (own === null && !hasLostFiles) return { node, warning: null };
  // A member that is cut off has an old verdict, and one that has just restarted knows more than the leader.
  const others = [...(await survey(cluster)).answers.values()]
    .map(({ metrics }) => metrics)
    .filter((each) => each.runningState === "running" && isMember(each.membership.effective, each.nodeId))
    .filter((each) => !each.isOutdated && (leaderId === null || each.leaderId !== null))
    .sort((a, b) => b.applied.index - a.applied.index || Number(a.leaderId === null) - Number(b.leaderId === null))
    .map(({ nodeId, comparison: its }) => ({
      node: nodeId,
      doubt: doubtOf(nodeId, comparison) ?? doubtOf(nodeId, its),
    }));
  // Members that lose their files stop at different entries. The furthest has all that any of them has acknowledged.
  let best: (typeof others)[number] = (hasLostFiles ? others[0] : undefined) ?? { node, doubt: own };
  for (const other of others) if (RANKS.indexOf(other.doubt) < RANKS.indexOf(best.doubt)) best = other;
  return { node: best.node, warning: best.doubt && describeDoubtedBackup(best.node, best.doubt) };
}
