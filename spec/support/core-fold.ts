import type { CoreStatus } from "../../lib/core/state.js";
import type { RaftMetrics } from "../../lib/events/metrics.js";

/** Converts metrics, which are the fold of a node's events, to the form of the core's status. */
export function statusFromMetrics(metrics: RaftMetrics): CoreStatus {
  const { leadership, membership } = metrics;
  return {
    id: metrics.nodeId,
    role: metrics.role,
    term: metrics.term,
    persistedTerm: metrics.persistedTerm,
    persistedVote: metrics.votedFor,
    leaderId: metrics.leaderId,
    electionsPaused: metrics.electionsPaused,
    unreachable: metrics.unreachable,
    leadership:
      leadership === null
        ? null
        : {
            sinceAt: leadership.sinceAt,
            noopIndex: leadership.noopIndex,
            established: leadership.established,
            leaseValid: leadership.leaseValid,
            lastQuorumAckAt: metrics.lastQuorumAckAt,
          },
    lastLog: metrics.lastLog,
    persisted: metrics.persisted,
    committed: metrics.committed,
    applied: metrics.applied,
    snapshot: metrics.snapshot,
    compacted: metrics.compacted,
    effective: { index: membership.effectiveIndex, configuration: membership.effective },
    committedConfiguration: { index: membership.committedIndex, configuration: membership.committed },
    peers: metrics.replication,
  };
}

/** S69: expects that the fold of a node's events equals its state. */
export function expectFoldEqualsStatus(metrics: RaftMetrics, status: CoreStatus): void {
  const folded = statusFromMetrics(metrics);
  if (!isSameData(folded, status)) expect(folded).toEqual(status);
}

/** Compares plain data. This runs after every turn, where `isDeepStrictEqual` took half of a test's time. */
function isSameData(a: unknown, b: unknown): boolean {
  if (Object.is(a, b)) return true;
  if (!isObject(a) || !isObject(b) || Array.isArray(a) !== Array.isArray(b)) return false;
  const keys = Object.keys(a);
  return keys.length === Object.keys(b).length && keys.every((key) => key in b && isSameData(a[key], b[key]));
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null;
}
