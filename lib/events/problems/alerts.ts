import {
  asyncScheduler,
  concatAll,
  defer,
  distinctUntilChanged,
  EMPTY,
  endWith,
  of,
  type OperatorFunction,
  repeat,
  type SchedulerLike,
  switchMap,
  tap,
  timer,
} from "rxjs";
import { MAX_TIMER_MS } from "../../base/call.js";
import { checked, flag, rule, whole } from "../../base/check.js";
import { ConfigError } from "../../base/errors.js";
import type { Problem } from "../../core/problem.js";
import { AlertGroups, type GroupedAlert } from "./alert-groups.js";
import { Episodes } from "./episodes.js";
import { withReason } from "./unreachable.js";

/** A problem has lasted, or is over. */
export interface Alert {
  readonly status: "firing" | "resolved";
  /** The problem as it was last listed. */
  readonly problem: Problem;
}

export interface AlertOptions {
  /**
   * How long a problem must be listed before it fires. A gap takes half of its length off that time. A problem that keeps
   * returning fires after ten times as long, however briefly it is listed. If its gaps last two to ten times as long,
   * it fires when it begins for the fifth time, and is resolved only after a longer gap. Default 30 s.
   */
  readonly fireAfterMs?: number | undefined;
  /** How long a problem must be gone without a break before it is resolved. Default 60 s. */
  readonly resolveAfterMs?: number | undefined;
  /** Emit one `GroupedAlert` for each fault, instead of one alert for each problem. Default false. */
  readonly group?: boolean | undefined;
  /** The source of time, such as the `scheduler` of a test cluster. Default: RxJS's `asyncScheduler`. */
  readonly scheduler?: SchedulerLike | undefined;
}

/** What `toAlerts` reads of the metrics of a member, or of `watchCluster`. */
export interface AlertSource {
  readonly problems?: readonly Problem[] | undefined;
  readonly runningState?: string | undefined;
  readonly members?: Readonly<Record<string, { readonly connection: string }>> | undefined;
}

/**
 * Turns metrics into alerts. Each problem fires once when it has lasted, and is resolved once when it has stayed away. So
 * a restart is quiet, and a crash loop is not. Problems are told apart by `code` and `subject`.
 *
 * The problems of a member are not resolved while it is down. The alerts complete and fail with the metrics. They fail
 * with a `ConfigError` if they get events, or metrics that list no problems, such as those of a client.
 *
 * @throws {ConfigError} if an option is wrong.
 * @example
 * node.metrics.pipe(toAlerts({ group: true })).subscribe({
 *   next: ({ status, key, problem }) => console.log(status, key, problem.message, problem.nextStep),
 *   error: console.error,
 * });
 */
export function toAlerts(options: AlertOptions & { readonly group: true }): OperatorFunction<AlertSource, GroupedAlert>;
export function toAlerts(options?: AlertOptions): OperatorFunction<AlertSource, Alert>;
export function toAlerts(options: AlertOptions = {}): OperatorFunction<AlertSource, Alert> {
  const range = { min: 0, max: MAX_TIMER_MS };
  const { fireAfterMs, resolveAfterMs, group, scheduler } = checked(options, {
    fireAfterMs: whole(range, 30_000),
    resolveAfterMs: whole(range, 60_000),
    group: flag(false),
    scheduler: rule<SchedulerLike>(
      "an RxJS scheduler, such as the `scheduler` of a test cluster",
      isScheduler,
      asyncScheduler,
    ),
  });
  return (metrics) =>
    defer(() => {
      const [episodes, groups] = [new Episodes(fireAfterMs, resolveAfterMs), new AlertGroups()];
      const alertsOf = (source: AlertSource): Alert[] => {
        const problems = source.problems?.map((problem) => withReason(problem, source)) ?? [];
        const changed = episodes.update(problems, isComplete(source), scheduler.now());
        if (group) return groups.update([...episodes.latest.values()]);
        return changed.map(({ stage, problem }) => ({ status: stage === "over" ? "resolved" : "firing", problem }));
      };
      const delay = () =>
        episodes.nextMs === Infinity ? EMPTY : timer(Math.min(episodes.nextMs, MAX_TIMER_MS), scheduler);
      return metrics.pipe(
        tap(requireMetrics),
        distinctUntilChanged((a, b) => a.problems === b.problems && isComplete(a) === isComplete(b)),
        endWith(null),
        switchMap((each) => (each === null ? EMPTY : defer(() => of(alertsOf(each))).pipe(repeat({ delay })))),
        concatAll(), // outside `switchMap`, so that no alert is lost if a subscriber makes the metrics emit
      );
    });
}

/** A `Clock` has `now` and `schedule` too, but the arguments of its `schedule` are in another order. */
function isScheduler(value: unknown): boolean {
  return ["now", "schedule"].every((name) => name in Object(value)) && !("wallTime" in Object(value));
}

/** Events, `serverMetrics` and the metrics of a client have no list of all problems, so they would never alert. */
function requireMetrics(source: AlertSource): void {
  if (!("nodeId" in source) || ("problems" in source && !("type" in source))) return;
  const allowed =
    "the `metrics` of a member or of watchCluster, because only they list the problems; write node.metrics.pipe(toAlerts())";
  throw new ConfigError([{ option: "the input of toAlerts", value: "type" in source ? "events" : source, allowed }]);
}

function isComplete({ problems, runningState = "running", members }: AlertSource): boolean {
  const isHeard = members === undefined || Object.values(members).some(({ connection }) => connection === "live");
  return problems !== undefined && runningState === "running" && isHeard;
}
