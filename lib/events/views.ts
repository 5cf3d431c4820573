import { distinctUntilChanged, map, type Observable, type OperatorFunction, pipe, scan } from "rxjs";
import { guarded } from "./guard.js";
import type { DataMetrics, RaftMetrics, ReplicationMetrics, ServerMetrics } from "./metrics.js";
import type { EventStream } from "./stream.js";

/** The parts of a node's metrics. Each emits on subscription, then whenever one of its fields changes. */
export interface MetricsViews {
  readonly serverMetrics: Observable<ServerMetrics>;
  readonly dataMetrics: Observable<DataMetrics>;
  readonly replicationMetrics: Observable<ReplicationMetrics>;
}

export function viewsOf({ shown, failures }: EventStream): MetricsViews {
  const snapshots = shown.pipe(map((fold) => fold.snapshot()));
  // Every store follows `serverMetrics`. Its fields are frozen in the fold already, so it needs no snapshot.
  const drafts = shown.pipe(map((fold) => fold.current));
  return {
    serverMetrics: guarded(drafts.pipe(distinctFields(SERVER_FIELDS)), failures),
    dataMetrics: guarded(snapshots.pipe(distinctFields(DATA_FIELDS)), failures),
    replicationMetrics: guarded(snapshots.pipe(distinctFields(REPLICATION_FIELDS)), failures),
  };
}

/** Compares by reference, because successive metrics share their unchanged parts. */
function distinctFields<K extends keyof RaftMetrics>(
  fields: readonly K[],
): OperatorFunction<Pick<RaftMetrics, K>, Pick<RaftMetrics, K>> {
  type View = Pick<RaftMetrics, K>;
  const nextView = (last: View | null, metrics: View): View =>
    last !== null && fields.every((field) => last[field] === metrics[field])
      ? last
      : Object.freeze(Object.fromEntries(fields.map((field) => [field, metrics[field]])) as View);
  return pipe(scan<View, View, null>(nextView, null), distinctUntilChanged());
}

const SERVER_FIELDS = [
  "nodeId",
  "runningState",
  "role",
  "term",
  "votedFor",
  "leaderId",
  "leadership",
  "membership",
] as const satisfies readonly (keyof ServerMetrics)[];

const DATA_FIELDS = [
  "lastLog",
  "persisted",
  "committed",
  "applied",
  "snapshot",
  "compacted",
  "pendingProposals",
] as const satisfies readonly (keyof DataMetrics)[];

const REPLICATION_FIELDS = [
  "replication",
  "unreachable",
  "lastQuorumAckAt",
] as const satisfies readonly (keyof ReplicationMetrics)[];
