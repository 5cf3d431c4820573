import type { ClaimRow } from "../../store/coordination/mirror.js";
import type { Sources } from "../../store/coordination/overview.js";
import { lockOfPipe } from "../../store/coordination/pipes/commands.js";
import type { PipeStatus, TableSizes } from "../../core/application-events.js";
import { ruleOf } from "../../events/problems/rules.js";
import type { NodeId, Problem, RaftMetrics } from "../../index.js";
import type { ClusterView } from "./cluster.js";
import type { Moment } from "./facts.js";
import { healthOf } from "./health.js";
import type { History } from "./history.js";
import { pipesAmong } from "../status/pipes.js";

/** What the page shows at one moment. */
export interface Scene {
  readonly history: History;
  readonly moment: Moment;
  readonly cluster: ClusterView;
  readonly metrics: ReadonlyMap<NodeId, RaftMetrics>;
}

export interface PipeOverview extends PipeStatus {
  /** Null if nobody holds the pipe's lock; undefined if the page doesn't know the locks. */
  readonly holder: ClaimRow | null | undefined;
  /** That of its most urgent problem. */
  readonly severity: Problem["severity"] | undefined;
}

/** The locks, schedules, pipes and clients of the whole cluster at one moment. */
export interface Application {
  /** Undefined if no member's tables are known. The next call of `applicationAt` changes its mirrors. */
  readonly sources: Sources | undefined;
  /** Differs whenever the content of `sources` does. */
  readonly version: string;
  readonly sizes: TableSizes | undefined;
  /** They come from the metrics, so they are known even if the tables are not. */
  readonly pipes: readonly PipeOverview[];
  /** True if the tables come from a member that the page no longer hears. */
  readonly isStale: boolean;
  /** The members that may have streams which the page doesn't know. */
  readonly unknown: readonly NodeId[];
  /** For each reason, the members whose tables the page can't get. */
  readonly failures: ReadonlyMap<string, readonly NodeId[]>;
}

/** Null if no member has ever had tables, and none has a pipe. */
export function applicationAt({ history, moment, cluster, metrics }: Scene): Application | null {
  const ledgers = history.nodes.map((node) => ({ node, ledger: history.ledgerOf(node) }));
  const pipes = pipesOf(cluster, metrics);
  if (pipes.length === 0 && ledgers.every(({ ledger }) => ledger?.isBlank !== false)) return null;
  const known = ledgers.flatMap(({ node, ledger }) => {
    const view = ledger?.at(moment);
    return view ? { ...view, node, isHeard: cluster.nodes.get(node)?.isWitness === true } : [];
  });
  // All members have the same locks and schedules, so they come from the one that is furthest.
  const [newest] = known.toSorted((a, b) => b.index - a.index || Number(b.isHeard) - Number(a.isHeard));
  const heard = known.filter(({ isHeard }) => isHeard);
  const mirrors = new Map(heard.map(({ node, mirror }) => [node, mirror]));
  const members = [...cluster.nodes.keys()];

  const failures = new Map<string, NodeId[]>();
  const unknown: NodeId[] = [];
  for (const [node, { status }] of cluster.nodes) {
    if (mirrors.has(node) || status === "down" || status === "removed") continue;
    const failure = ledgers.find((each) => each.node === node)?.ledger?.failure ?? null;
    if (failure === null) unknown.push(node);
    else failures.set(failure, [...(failures.get(failure) ?? []), node]);
  }
  const problems = healthOf(cluster, metrics).problems.filter((each) => ruleOf(each)?.subject === "pipe");
  return {
    sources: newest && { tables: newest.mirror, mirrors, members },
    version: JSON.stringify([members, known.map(({ node, version, isHeard }) => [node, version, isHeard])]),
    sizes: newest && metrics.get(newest.node)?.application,
    pipes: pipes.map((pipe) => ({
      ...pipe,
      severity: problems.find(({ subject }) => subject === pipe.name)?.severity,
      holder: newest && (newest.mirror.locks.get(lockOfPipe(pipe.name))?.[0] ?? null),
    })),
    isStale: heard.length === 0,
    unknown,
    failures,
  };
}

/** The last report of a silent member counts only if the page hears no member at all. */
function pipesOf(cluster: ClusterView, metrics: Scene["metrics"]): PipeStatus[] {
  const reports = [...metrics].map(([node, { applied, application }]) => ({
    node,
    applied: applied.index,
    pipes: application.pipes,
  }));
  const heard = reports.filter(({ node }) => cluster.nodes.get(node)?.isWitness === true);
  return pipesAmong(heard.length > 0 ? heard : reports);
}
