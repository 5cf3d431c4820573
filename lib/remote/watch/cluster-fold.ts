import { asyncScheduler } from "rxjs";
import { type NodeId, ofNode } from "../../core/entry.js";
import type { RaftEvent } from "../../core/events.js";
import type { Problem } from "../../core/problem.js";
import type { StreamItem } from "../../events/buffer.js";
import { MetricsFold } from "../../events/metrics-fold.js";
import type { RaftMetrics } from "../../events/metrics.js";
import { Downtime } from "../../events/problems/downtime.js";
import { hasEnded } from "../../events/problems/fold.js";
import { joinProblems } from "../../events/problems/join.js";
import type { Silence } from "../../events/problems/unreachable.js";
import { EarlierReleaseError } from "./earlier-release.js";
import type { Answer, Report, View } from "./follow-cluster.js";
import { isDenial, TokenError } from "./refusal.js";
import { historyIn, StrangerError } from "./trusted-addresses.js";

/** The metrics of a whole cluster, as a watch sees it. */
export interface ClusterMetrics {
  /** The highest term of a live member; 0 if no member is live. */
  readonly term: number;
  /** The leader of `term`; null if no live member knows one. */
  readonly leaderId: NodeId | null;
  /** Every member. A node that is not a member, such as a removed one, is listed while its events arrive. */
  readonly members: Readonly<Record<NodeId, WatchedMember>>;
  /**
   * What is wrong in the whole cluster, the most urgent first, as `rxraft status` lists it. That includes members that
   * are down or don't answer. It stays the same array until a problem begins, changes or ends. Undefined until each member
   * has answered or timed out.
   */
  readonly problems?: readonly Problem[];
}

export interface WatchedMember {
  /** `live` while the member's events arrive. */
  readonly connection: "live" | "stale";
  /** Why the watch can't reach the member; null if it can, and during the first attempt. */
  readonly problem: string | null;
  /** The member's `node.metrics`. If the member is stale, the last that are known; null if there are none. */
  readonly metrics: RaftMetrics | null;
}

/** What happens to a watch itself, as opposed to the events of the members. */
export type WatchNotice =
  | { readonly type: "MemberConnected"; readonly nodeId: NodeId }
  /** Comes once for each outage. The watch keeps trying. */
  | { readonly type: "MemberUnreachable"; readonly nodeId: NodeId; readonly problem: string }
  /**
   * The events of this run with a `seq` from `from` through `to` will never arrive. If `to` is null, the member has
   * restarted, and the watch has not seen how the run ended.
   */
  | {
      readonly type: "EventsMissed";
      readonly nodeId: NodeId;
      readonly runId: string;
      readonly from: number;
      readonly to: number | null;
    };

export const NO_METRICS: ClusterMetrics = { term: 0, leaderId: null, members: {} };

/** Computes the metrics of a cluster from the reports of `followCluster`, as each node computes its own. */
export class ClusterFold {
  /** Stays the same object until something changes. */
  metrics = NO_METRICS;
  readonly #folds = new Map<NodeId, MetricsFold>();
  readonly #downtime = new Downtime();
  #view: View<Answer> | null = null;

  /** Returns the events and notices that the report amounts to, in order. */
  apply(report: Report<Answer>): (RaftEvent | WatchNotice)[] {
    if (report.type === "view") this.#view = report.view;
    const view = this.#view;
    if (view === null || (report.type !== "view" && report.type !== "items")) return [];
    const news = report.type === "items" ? report.items.flatMap((item) => this.#take(report.node, item, view)) : [];
    return [...this.#update(view), ...news];
  }

  /** A stream begins with a `CurrentState`, and has one after each gap. So these show all gaps, even after a restart. */
  #take(nodeId: NodeId, item: StreamItem, view: View<Answer>): (RaftEvent | WatchNotice)[] {
    if (item.type === "EventsMissed") return [];
    const fold = this.#folds.get(nodeId);
    if (item.type !== "CurrentState") {
      fold?.apply(item, item.at, item.seq, item.wallTime);
      return [item];
    }
    this.#folds.set(nodeId, new MetricsFold(item.metrics));
    for (const id of this.#folds.keys()) if (!view.positions.has(id)) this.#folds.delete(id);
    // With `since: "now"`, nobody expects earlier events, unless the member was out of reach when the watch began.
    const isOnTime = view.links.get(nodeId)?.since === "now" && !ofNode(this.metrics.members, nodeId)?.problem;
    return fold === undefined && isOnTime ? [] : gapsBetween(fold?.snapshot(), item.metrics);
  }

  #update(view: View<Answer>): WatchNotice[] {
    const before = this.metrics.members;
    const others = [...view.links.values()].filter(({ isConnected }) => isConnected).map(({ node }) => node);
    const ids = [...new Set([...Object.keys(view.members), ...others])].sort();
    const members = ids.map((id) => [id, this.#memberOf(id, view, ofNode(before, id))] as const);
    const changed = members.filter(([id, member]) => member !== ofNode(before, id));
    const problems = this.#problemsOf(members, view);
    if (changed.length === 0 && ids.length === Object.keys(before).length && problems === this.metrics.problems)
      return [];
    const live = members.flatMap(([, { connection, metrics }]) => (connection === "live" ? (metrics ?? []) : []));
    const term = Math.max(0, ...live.map((each) => each.term));
    const leaderId = live.find((each) => each.term === term && each.leaderId !== null)?.leaderId ?? null;
    this.metrics = { term, leaderId, members: Object.fromEntries(members), ...(problems && { problems }) };
    return changed.flatMap(([nodeId, { connection, problem }]): WatchNotice[] => {
      const old = ofNode(before, nodeId);
      if (connection === "live") return old?.connection === "live" ? [] : [{ type: "MemberConnected", nodeId }];
      return problem === null || (old?.problem ?? null) !== null
        ? []
        : [{ type: "MemberUnreachable", nodeId, problem }];
    });
  }

  /** A member without an HTTP address was not asked, so it is listed only if the others miss it. */
  #problemsOf(
    members: readonly (readonly [NodeId, WatchedMember])[],
    { links, members: urls }: View<Answer>,
  ): ClusterMetrics["problems"] {
    const before = this.metrics.problems;
    const answers: RaftMetrics[] = [];
    const silent: NodeId[] = [];
    for (const [id, { connection, problem, metrics }] of members) {
      // A stream opens a moment before its first metrics arrive. After a restore, the old ones would show two clusters.
      const isCurrent = connection === "live" && !isOfOtherHistory(metrics, links.get(id)?.state);
      if (metrics !== null && (isCurrent || hasEnded(metrics))) answers.push(metrics);
      else if (problem === null && before === undefined) return undefined;
      else if (problem !== null && links.has(id)) silent.push(id);
    }
    if (members.length === 0)
      silent.push(...[...links.values()].flatMap(({ node, state }) => (state instanceof Error ? node : [])));
    if (answers.length + silent.length === 0) return before; // an empty list would say that all is well
    const down = this.#downtime.update(answers, silent, asyncScheduler.now());
    const silences = new Map(silent.flatMap((id) => silenceOf(id, links.get(id)?.state)));
    const joined = joinProblems(answers, silent, { members: Object.keys(urls), down, silences });
    return JSON.stringify(joined) === JSON.stringify(before) ? before : Object.freeze(joined);
  }

  /** Returns `old` if nothing has changed. */
  #memberOf(id: NodeId, { links }: View<Answer>, old: WatchedMember | undefined): WatchedMember {
    const link = links.get(id);
    const metrics = this.#folds.get(id)?.snapshot() ?? null;
    const connection = link?.isConnected === true && metrics !== null ? "live" : "stale";
    let problem = connection === "live" ? null : (old?.problem ?? null);
    if (link === undefined)
      problem = `the HTTP address of ${id} is unknown; give its URL to watchCluster, or set its metadata.http`;
    else if (link.state instanceof Error) problem = link.state.message;
    const isSame = old?.connection === connection && old.problem === problem && old.metrics === metrics;
    return isSame ? old : { connection, problem, metrics };
  }
}

function silenceOf(id: NodeId, error: Answer | Error | null | undefined): [NodeId, Silence][] {
  if (!(error instanceof Error)) return [];
  const ofToken = `the watch's function \`token\` has failed, and metrics.members.${id}.problem has its error`;
  const reason = error instanceof TokenError && "cause" in error ? ofToken : error.message;
  const isMisconfigured = isDenial(error) || error instanceof TokenError || error instanceof StrangerError;
  return [[id, { reason, isMisconfigured, isEarlierRelease: error instanceof EarlierReleaseError }]];
}

function isOfOtherHistory(metrics: RaftMetrics | null, answer: Answer | Error | null | undefined): boolean {
  const history = answer instanceof Error ? 0 : (answer?.history ?? 0);
  return history !== 0 && historyIn(metrics) !== 0 && history !== historyIn(metrics);
}

/** The events that lie between two states of a node. */
function gapsBetween(before: RaftMetrics | undefined, { nodeId, runId, seq }: RaftMetrics): WatchNotice[] {
  const gaps: WatchNotice[] = [];
  const isSameRun = before?.runId === runId;
  if (before !== undefined && !isSameRun && before.runningState !== "stopped" && before.runningState !== "failed")
    gaps.push({ type: "EventsMissed", nodeId, runId: before.runId, from: before.seq + 1, to: null });
  const from = isSameRun ? before.seq + 1 : 1;
  if (from <= seq) gaps.push({ type: "EventsMissed", nodeId, runId, from, to: seq });
  return gaps;
}
