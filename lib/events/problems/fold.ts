/** Folds the events into `metrics.problems`. */
import type { EventType, RaftEventBody } from "../../core/events.js";
import { NO_PROBLEMS, type Problem } from "../../core/problem.js";
import type { Facts, Verdict } from "./rule.js";
import { byUrgency, CODES, MAX_SUBJECTS, type ProblemCode, problemOf, RULES } from "./rules.js";

/** The kinds of event that change what some `find` reads. No write and no heartbeat causes one. */
const JUDGED_AFTER: readonly EventType[] = [
  "NodeStarted",
  "NodeStopped",
  "FatalErrorRaised",
  "NodeUnfit",
  "NodeFit",
  "RoleChanged",
  "TermAdvanced",
  "NewLeader",
  "LeaderLost",
  "MembershipAppended",
  "MembershipReverted",
  "SnapshotInstalled",
  "RemovedFromCluster",
  "HistoryConflictChanged",
  "PeerUnreachable",
  "PeerRecovered",
  "ExposureChanged",
  "StorageFull",
  "StorageFreed",
  "StorageMeasured",
  "ApplyingStopped",
  "ComparisonChanged",
  "SqliteVersionsChanged",
  "PipesMeasured",
  "ProblemsReported",
];

/** A later release may report codes that the table lacks. */
const MAX_PROBLEMS = 256;

/** Takes the metrics with the event, and returns their problems. It allocates nothing while there is none. */
export type ProblemFold = (metrics: Facts, event: RaftEventBody, wallTime: number) => readonly Problem[];

/** Null if events of this kind change no problem. */
export function problemFoldFor(type: EventType): ProblemFold | null {
  const isJudged = JUDGED_AFTER.includes(type);
  const rows = CODES.map((code) => ({ code, find: RULES[code].find, on: RULES[code].on?.[type] })).filter(
    ({ find, on }) => on !== undefined || (isJudged && find !== undefined),
  );
  if (rows.length === 0) return null;
  return (metrics, event, wallTime) => {
    let { problems } = metrics;
    if (hasEnded(metrics)) return afterTheEnd(metrics, wallTime);
    for (const { code, find, on } of rows) {
      const verdict = find?.(metrics) ?? on?.(event as never, metrics);
      if (verdict === undefined || (verdict === false && !isListed(problems, code))) continue;
      problems = withProblems(problems, code, problemsIn(verdict, code, metrics, wallTime));
    }
    return problems;
  };
}

/** The problems that the other fields show, for metrics that were recorded without their list. */
export function problemsOf(metrics: Facts): readonly Problem[] {
  if (hasEnded(metrics)) return afterTheEnd(metrics, 0);
  let problems = NO_PROBLEMS;
  for (const code of CODES) {
    const verdict = RULES[code].find?.(metrics);
    if (verdict) problems = withProblems(problems, code, problemsIn(verdict, code, metrics, 0));
  }
  return problems;
}

/** Replaces the problems of one code. One that goes on keeps its `sinceTime`. Returns `all` if nothing changes. */
export function withProblems(all: readonly Problem[], code: string, found: readonly Problem[]): readonly Problem[] {
  const current = found.slice(0, MAX_SUBJECTS).map((problem) => {
    const old = all.find((each) => each.code === code && each.subject === problem.subject);
    if (old?.message === problem.message && old.nextStep === problem.nextStep) return old;
    return Object.freeze({ ...problem, sinceTime: old?.sinceTime ?? problem.sinceTime });
  });
  const next = [...all.filter((each) => each.code !== code), ...current].sort(byUrgency).slice(0, MAX_PROBLEMS);
  return unlessSame(next.length === 0 ? NO_PROBLEMS : Object.freeze(next), all);
}

/** Returns `previous` if it has the same items as `next`. */
export function unlessSame(next: readonly Problem[], previous: readonly Problem[]): readonly Problem[] {
  return next.length === previous.length && next.every((each, i) => each === previous[i]) ? previous : next;
}

export function isListed(problems: readonly Problem[], code: ProblemCode): boolean {
  for (const problem of problems) if (problem.code === code) return true;
  return false;
}

export function hasEnded({ runningState }: Facts): boolean {
  return runningState === "stopped" || runningState === "failed";
}

/** No later event could end a problem, so only a failure stays. */
function afterTheEnd({ problems, runningState, nodeId }: Facts, wallTime: number): readonly Problem[] {
  if (runningState === "stopped") return NO_PROBLEMS;
  return isListed(problems, "nodeFailed") ? problems : Object.freeze([problemOf("nodeFailed", nodeId, {}, wallTime)]);
}

function problemsIn(verdict: Verdict, code: ProblemCode, { nodeId }: Facts, wallTime: number): Problem[] {
  if (!verdict) return [];
  const findings = verdict === true ? [{}] : verdict;
  return findings.map((finding) => problemOf(code, nodeId, finding, wallTime));
}
