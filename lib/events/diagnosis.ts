import {
  NotLeaderError,
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  StorageError,
  StorageFullError,
  TimeoutError,
} from "../base/errors.js";
import { type Configuration, isMember } from "../core/configuration.js";
import type { NodeId } from "../core/entry.js";
import { adviceForManual, type Founding } from "../core/founding.js";
import type { RaftMetrics } from "./metrics.js";
import type { Problem } from "../core/problem.js";
import { describeProblem, problemOf, ruleOf } from "./problems/rules.js";
import { list } from "./words.js";

/** A node's knowledge of its cluster. */
interface ClusterView extends Pick<RaftMetrics, "nodeId" | "leaderId" | "unreachable" | "isRemoved"> {
  readonly configuration: Configuration;
  readonly problems: readonly Problem[];
  /** The progress of founding (bootstrapping) a new cluster; null if the node is not founding one. */
  readonly founding: Readonly<Founding> | null;
}

export const REMOVED = "the cluster has removed this node; call a member instead";
export const SLOW_QUERY = "the state machine's `query` is too slow";
export const WAITING_APPLY =
  "one call of `apply` has run all that time, or has waited for a `snapshot` without `copiesState`; a likely cause is that one of them awaits read() or propose() of its own node, which wait for it";

export function describeLostFiles(id: NodeId): string {
  return describeProblem(problemOf("filesLost", id));
}

/** With the operation `propose`, a client tries another member. */
export function lostFilesError(id: NodeId, operation = "propose"): StorageError {
  return new StorageError(operation, describeLostFiles(id));
}

export function applyBlockedError(id: NodeId): StorageFullError {
  return new StorageFullError(`the disk of ${id} is full, so it has stopped applying; deleting rows doesn't help it`);
}

/**
 * Says why calls make no progress on a node, and what to do. The text becomes part of an error message.
 * @param suspect a possible cause that the view doesn't show.
 */
export function diagnose(view: ClusterView, suspect?: string): string {
  const { nodeId, leaderId, configuration, founding } = view;
  if (view.isRemoved) return REMOVED;
  const blocker = blockerIn(view);
  if (blocker !== undefined) return describeProblem(blocker);
  const { voters, votersOutgoing } = founding?.configuration ?? configuration;
  const others = [...new Set([...voters, ...votersOutgoing])].filter((id) => id !== nodeId);
  const outage = describeOutage(others, view.unreachable);
  if (leaderId !== null) {
    const advice = "check the network, the disks and the state machine, make fewer calls at once, or raise timeoutMs";
    const causes = [outage, suspect].filter(Boolean).join(". Also, ") || `the cluster is slow; ${advice}`;
    return `${leaderId === nodeId ? "this node" : leaderId} is the leader, but ${causes}`;
  }
  if (founding !== null) {
    const hasMoreToSay = founding.isManual || founding.strangers.refused.size > 0;
    if ((outage === null || hasMoreToSay) && founding.reported !== "") return `no leader, because ${founding.reported}`;
    if (founding.isManual && !founding.isPermitted)
      return `no leader, because this node has no data. ${adviceForManual(founding)}`;
    if (others.length === 0)
      return "no leader, because this node has no data, and first listens whether a cluster lists it as a member; retry shortly";
    const silent = others.filter((id) => !founding.answers.has(id));
    const wait = silent.length === 0 ? "retry shortly" : `no answer yet from ${list(silent)}; start every peer`;
    return `no leader, because a new cluster is bootstrapped only when all its peers are running; ${outage ?? wait}`;
  }
  if (!isMember(configuration, nodeId))
    return "no leader, because this node is in no cluster; to create a cluster, start every node listed in `peers`, and if `founding` is manual, run `rxraft init` or call found() once; to join a cluster, call changeMembership() on one of its members";
  return `no leader is known; ${outage ?? `an election needs a majority of ${list(voters)}; retry shortly`}`;
}

/**
 * Like `diagnose`, but works from the metrics, for code outside the node. `lastError` is for callers that retry: it is
 * the error from their latest attempt. That error may have details that the metrics lack, such as which peers of a new
 * cluster have not answered.
 */
export function diagnoseMetrics(metrics: RaftMetrics, lastError?: unknown): string {
  const { nodeId, leaderId, unreachable, membership, isRemoved, problems } = metrics;
  if (isRemoved) return REMOVED;
  if (metrics.hasLostFiles) return describeLostFiles(nodeId);
  const configuration = membership.effective;
  const view = { nodeId, leaderId, unreachable, configuration, isRemoved, problems, founding: null };
  const current = diagnose(view);
  if (leaderId === null && isMember(configuration, nodeId)) return current;
  if (blockerIn(view) !== undefined) return current; // the last error may be older than the problem
  if (lastError instanceof TimeoutError || lastError instanceof ProposalIndeterminateError)
    return lastError.diagnosis ?? current;
  const isRefusal =
    lastError instanceof NotLeaderError ||
    lastError instanceof OverloadedError ||
    lastError instanceof ProposalRejectedError;
  return isRefusal ? lastError.message : current;
}

/** The problem that holds up the node's calls. A missing leader explains more than a warning does. */
function blockerIn({ problems, leaderId }: ClusterView): Problem | undefined {
  return problems.find((each) => ruleOf(each)?.blocksCalls && (leaderId !== null || each.severity === "critical"));
}

/** For example "b and c are unreachable (ECONNREFUSED); start …". Returns null if all `peers` are reachable. */
function describeOutage(peers: readonly NodeId[], unreachable: ClusterView["unreachable"]): string | null {
  const byReason = new Map<string, NodeId[]>();
  for (const peer of peers.filter((id) => Object.hasOwn(unreachable, id))) {
    const error = unreachable[peer] ?? "";
    const reason = /^(?:connect|read|write) (E[A-Z]+)\b/.exec(error)?.[1] ?? error;
    byReason.set(reason, [...(byReason.get(reason) ?? []), peer]);
  }
  if (byReason.size === 0) return null;
  const findings = [...byReason].map(
    ([reason, ids]) => `${list(ids)} ${ids.length === 1 ? "is" : "are"} unreachable (${reason})`,
  );
  return `${findings.join(", ")}; start the missing nodes, or check their addresses`;
}
