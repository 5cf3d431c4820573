/** Gathers the problems of one fault in one alert. */
import type { Problem } from "../../core/problem.js";
import type { Alert } from "./alerts.js";
import { type Episode, keyOf, LOOP_ROUNDS, SILENCING } from "./episodes.js";
import { byUrgency, causeRankOf, ruleOf } from "./rules.js";

/**
 * The alert for a whole fault. `problem` is its likely cause, or `clusterUnavailable` if that comes from members being
 * down. The alert is resolved when `problem` is over.
 */
export interface GroupedAlert extends Alert {
  /** The same in a firing and in its resolution. No two alerts with the same key are open at once. */
  readonly key: string;
  /** The worst severity of `problem` and `related`. */
  readonly severity: Problem["severity"];
  /** The other problems that were new when it fired, causes before their effects. */
  readonly related: readonly Problem[];
  /** True if `problem` has come and gone at least three times before, as in a crash loop. */
  readonly isRecurring: boolean;
}

/** A release, its rollback and one crash make a problem begin three times. */
const RECURRING_BEGINNINGS = 4;

interface Group {
  readonly alert: GroupedAlert;
  /** The group ends with it. */
  readonly cause: Episode;
  /** All that the alert has named, including the cause. */
  readonly named: readonly Episode[];
}

export class AlertGroups {
  /** The oldest first. */
  private groups: readonly Group[] = [];

  update(episodes: readonly Episode[]): GroupedAlert[] {
    const ended = this.groups.filter(({ cause }) => cause.stage === "over");
    this.groups = this.groups.filter((group) => !ended.includes(group));
    const resolved = ended.map(({ alert, cause }) => ({
      ...alert,
      status: "resolved" as const,
      problem: cause.problem,
    }));

    const unnamed = episodes.filter((each) => !this.isNamed(each));
    const listed = unnamed.filter(({ presence }) => presence === "listed");
    const quiet = listed.filter(({ stage, problem }) => stage === "firing" && this.isExplained(problem));
    const due = listed.filter((each) => each.stage === "firing" && !quiet.includes(each));
    if (due.length === 0) return resolved;
    // The new fault may be the one that has made the cluster unavailable.
    const news = listed.filter((each) => !quiet.includes(each) || isOutage(each.problem));
    // A loop fires as its round begins. The rest of that round is known from the earlier ones.
    const expected = unnamed.filter((each) => !listed.includes(each) && isNearLoop(each) && due.some(isLoop));
    // A problem that has not lasted may pass, as in a restart. So it leads only if it can be a cause of one that has.
    const cause = news
      .sort(byCause)
      .find((each) => due.some((other) => other === each || mayCause(each.problem, other.problem))) as Episode;
    // The name of one member that is down would make an outage look harmless.
    const outage = SILENCING.includes(cause.problem.code) ? news.find(({ problem }) => isOutage(problem)) : undefined;
    const named = [...news, ...expected].sort(byCause);
    // An outage that has only just begun may pass. Otherwise it gets an alert of its own.
    if (outage?.stage === "pending" && outage.listedMs < cause.listedMs / 2)
      return [
        ...resolved,
        this.open(
          cause,
          named.filter((each) => each !== outage),
        ),
      ];
    return [...resolved, this.open(outage ?? cause, named)];
  }

  private isNamed(episode: Episode): boolean {
    const isSameLoop = (each: Episode): boolean =>
      isNearLoop(each) && each.loopAt === episode.loopAt && keyOf(each.problem) === keyOf(episode.problem);
    return this.groups.some(({ named }) => named.some((each) => each === episode || isSameLoop(each)));
  }

  private isExplained(problem: Problem): boolean {
    return (isOutage(problem) ? this.groups.slice(-1) : this.groups)
      .filter(({ alert }) => alert.severity === "critical" || problem.severity !== "critical")
      .some(({ named }) => named.some((each) => each.stage !== "over" && explains(each.problem, problem)));
  }

  private open(cause: Episode, named: readonly Episode[]): GroupedAlert {
    const alert: GroupedAlert = {
      status: "firing",
      key: keyOf(cause.problem),
      severity: named.some(({ problem }) => problem.severity === "critical") ? "critical" : "warning",
      problem: cause.problem,
      related: named.filter((each) => each !== cause).map(({ problem }) => problem),
      isRecurring: cause.beginnings >= RECURRING_BEGINNINGS,
    };
    this.groups = [...this.groups, { alert, cause, named }];
    return alert;
  }
}

const isLoop = ({ rounds }: Episode): boolean => rounds >= LOOP_ROUNDS;
const isNearLoop = ({ rounds }: Episode): boolean => rounds >= LOOP_ROUNDS - 1;
const mayCause = (a: Problem, b: Problem): boolean => (causeRankOf(a) ?? Infinity) < (causeRankOf(b) ?? 0);
const isOutage = ({ code }: Problem): boolean => code === "clusterUnavailable";
const isOfPipe = (problem: Problem): boolean => ruleOf(problem)?.subject === "pipe";

function explains(cause: Problem, effect: Problem): boolean {
  // Another cause is a second fault, even on a member that has failed. But such a member is also unreachable.
  if (causeRankOf(effect) === 1 && effect.code !== "memberUnreachable") return false;
  // A pipe may have the name of a member.
  const isRelated = (cause.subject === effect.subject || isOutage(effect)) && isOfPipe(cause) === isOfPipe(effect);
  return isRelated && mayCause(cause, effect);
}

function byCause({ problem: a }: Episode, { problem: b }: Episode): number {
  return (causeRankOf(a) ?? Number.MAX_VALUE) - (causeRankOf(b) ?? Number.MAX_VALUE) || byUrgency(a, b);
}
