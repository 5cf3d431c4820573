/** What the comparison of states means for one member. Whatever depends on a member having the right state asks here. */
import type { NodeId } from "../core/entry.js";
import type { Comparison } from "../core/events.js";
import type { RaftMetrics } from "./metrics.js";

type Findings = Pick<Comparison, "difference" | "outvoted" | "changedReplays">;
type Judged = Pick<RaftMetrics, "nodeId" | "comparison" | "unfitReason">;

/** Why the state of a member may be wrong. `disputed`: members differ, and nothing shows that this one is right. */
export type Doubt = "outvoted" | "changedReplay" | "disputed";

/** Returns null if nothing speaks against the member's state. */
export function doubtOf(id: NodeId, findings: Findings | null): Doubt | null {
  if (findings === null) return null;
  const { difference, outvoted, changedReplays } = findings;
  if (outvoted.includes(id)) return "outvoted";
  if (changedReplays.includes(id)) return "changedReplay";
  if (difference === null) return null;
  const opponents = difference.groups.filter((group) => !group.includes(id)).flat();
  return opponents.every((other) => outvoted.includes(other) || changedReplays.includes(other)) ? null : "disputed";
}

/** An outvoted member hands out nothing that outlasts its repair: no changes of keys, and no writes of a transaction. */
export function isOutvoted({ nodeId, comparison }: Omit<Judged, "unfitReason">): boolean {
  return comparison?.outvoted.includes(nodeId) === true;
}

/** True if the member serves nothing and runs no job. `unfitReason` alone would not do: a full disk hides that reason. */
export function isBarred(metrics: Judged): boolean {
  const { comparison, unfitReason } = metrics;
  if (unfitReason === "outvoted" || comparison?.isSuspended === true) return true;
  return comparison?.isStrict === true && isOutvoted(metrics);
}

/** Why `isBarred` is true. */
export function describeBar({ nodeId, comparison }: Judged): string {
  return describeDoubt(nodeId, comparison?.isSuspended === true ? "changedReplay" : "outvoted");
}

export function describeDoubt(id: NodeId, doubt: Doubt): string {
  if (doubt === "outvoted") return `a majority has another state than ${id}`;
  if (doubt === "changedReplay") return `the log of ${id} has led to another state than before its restart`;
  return `the members' states differ, and no majority confirms that of ${id}`;
}

export function describeDoubtedBackup(id: NodeId, doubt: Doubt): string {
  return `the backup may have a wrong state, because ${describeDoubt(id, doubt)}. Keep the earlier backups, and run \`rxraft compare\``;
}
