import { isMember } from "../core/configuration.js";
import type { RaftMetrics } from "../events/metrics.js";
import { describeDoubtedBackup, type Doubt, doubtOf } from "../events/verdict.js";
import type { ClusterClient } from "./cluster-client.js";
import { survey } from "./status-command.js";

/** The best source first. */
const RANKS: readonly (Doubt | null)[] = [null, "disputed", "changedReplay", "outvoted"];

export interface BackupSource {
  readonly node: string;
  /** Null unless the state of every member that answers is in doubt. */
  readonly warning: string | null;
}

/** Chooses the member that a backup comes from: the leader, unless another one's state is less in doubt. */
export async function backupSource(cluster: ClusterClient): Promise<BackupSource> {
  const { node } = await cluster.members();
  const { comparison, leaderId } = await cluster.json<RaftMetrics>(cluster.node(node, "GET", "/metrics.json"));
  const own = doubtOf(node, comparison);
  if (own === null) return { node, warning: null };
  // A member that is cut off has an old verdict, and one that has just restarted knows more than the leader.
  const others = [...(await survey(cluster)).answers.values()]
    .map(({ metrics }) => metrics)
    .filter((each) => each.runningState === "running" && isMember(each.membership.effective, each.nodeId))
    .filter((each) => !each.isOutdated && (leaderId === null || each.leaderId !== null))
    .sort((a, b) => b.applied.index - a.applied.index)
    .map(({ nodeId, comparison: its }) => ({
      node: nodeId,
      doubt: doubtOf(nodeId, comparison) ?? doubtOf(nodeId, its),
    }));
  let best: (typeof others)[number] = { node, doubt: own };
  for (const other of others) if (RANKS.indexOf(other.doubt) < RANKS.indexOf(best.doubt)) best = other;
  return { node: best.node, warning: best.doubt && describeDoubtedBackup(best.node, best.doubt) };
}
