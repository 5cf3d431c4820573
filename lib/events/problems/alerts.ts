import {
  asyncScheduler,
  defer,
  distinctUntilChanged,
  EMPTY,
  endWith,
  map,
  type OperatorFunction,
  repeat,
  switchMap,
  timer,
} from "rxjs";
import { MAX_TIMER_MS } from "../../base/call.js";
import { checked, whole } from "../../base/check.js";
import { NO_PROBLEMS, type Problem } from "../../core/problem.js";

/** A problem has lasted, or is over. */
export interface Alert {
  readonly status: "firing" | "resolved";
  /** The problem as it was last listed. */
  readonly problem: Problem;
}

export interface AlertOptions {
  /**
   * How long a problem must be listed before it fires. A gap takes half of its length off that time. A problem that keeps
   * returning fires after ten times as long, however briefly it is listed. Default 30 s.
   */
  readonly fireAfterMs?: number | undefined;
  /** How long a problem must be gone without a break before it is resolved. Default 60 s. */
  readonly resolveAfterMs?: number | undefined;
}

/** What `toAlerts` reads of the metrics of a member, or of `watchCluster`. */
export interface AlertSource {
  readonly problems?: readonly Problem[] | undefined;
  readonly runningState?: string | undefined;
  readonly members?: Readonly<Record<string, { readonly connection: string }>> | undefined;
}

/**
 * Turns metrics into alerts. Each problem fires once when it has lasted, and is resolved once when it has stayed away. So
 * a restart is quiet, and a crash loop is one alert. Problems are told apart by `code` and `subject`.
 *
 * The problems of a member are not resolved while it is down. The alerts complete and fail with the metrics.
 * The time is that of RxJS, so marble tests and fake timers move it, but the clock of a test cluster doesn't.
 *
 * @throws {ConfigError} if an option is wrong.
 * @example
 * node.metrics.pipe(toAlerts()).subscribe({
 *   next: ({ status, problem }) => console.log(status, problem.message, problem.nextStep),
 *   error: console.error,
 * });
 */
export function toAlerts(options: AlertOptions = {}): OperatorFunction<AlertSource, Alert> {
  const range = { min: 0, max: MAX_TIMER_MS };
  const delays = checked(options, { fireAfterMs: whole(range, 30_000), resolveAfterMs: whole(range, 60_000) });
  return (metrics) =>
    defer(() => {
      const alerts = new Alerts(delays);
      const follow = (list: List) =>
        defer(() => alerts.update(list, asyncScheduler.now())).pipe(
          repeat({ delay: () => (alerts.nextMs === Infinity ? EMPTY : timer(alerts.nextMs)) }),
        );
      return metrics.pipe(
        map(listIn),
        distinctUntilChanged((a, b) => a.problems === b.problems && a.isComplete === b.isComplete),
        endWith(null),
        switchMap((list) => (list === null ? EMPTY : follow(list))),
      );
    });
}

/** A member with one of these problems can't report its other problems. */
const SILENCING = ["memberUnreachable", "memberHung", "nodeFailed"];
/** A gap undoes this share of its length. So a problem that has not fired is forgotten after twice `fireAfterMs`. */
const GAP_WEIGHT = 0.5;
/** A problem that keeps returning fires after this many times `fireAfterMs`. A quick supervisor leaves only short outages. */
const RETURNING_FACTOR = 10;

interface List {
  readonly problems: readonly Problem[];
  /** False if a problem may exist although it is not listed. */
  readonly isComplete: boolean;
}

function listIn({ problems, runningState = "running", members }: AlertSource): List {
  const isHeard = members === undefined || Object.values(members).some(({ connection }) => connection === "live");
  const isComplete = problems !== undefined && runningState === "running" && isHeard;
  return { problems: problems ?? NO_PROBLEMS, isComplete };
}

interface Tracked {
  problem: Problem;
  presence: "listed" | "gone" | "unknown";
  isFiring: boolean;
  readonly firstAt: number;
  lastAt: number;
  listedMs: number;
  goneMs: number;
}

class Alerts {
  /** The time until an alert is due, if the list stays as it is. */
  nextMs = Infinity;
  private readonly tracked = new Map<string, Tracked>();
  private updatedAt = 0;

  constructor(private readonly delays: Readonly<Record<keyof AlertOptions, number>>) {}

  update({ problems, isComplete }: List, now: number): Alert[] {
    const elapsedMs = Math.max(0, now - this.updatedAt); // the wall clock may go back
    const listed = new Map(problems.map((problem) => [`${problem.code} ${problem.subject}`, problem]));
    const silent = problems.filter(({ code }) => SILENCING.includes(code)).map(({ subject }) => subject);
    for (const [key, each] of this.tracked) {
      if (each.presence === "listed") each.lastAt = now;
      else if (!each.isFiring && (now - each.lastAt) * GAP_WEIGHT >= this.delays.fireAfterMs) this.tracked.delete(key);
    }
    const fresh = { presence: "unknown", isFiring: false, firstAt: now, lastAt: now, listedMs: 0, goneMs: 0 } as const;
    for (const [key, problem] of listed) if (!this.tracked.has(key)) this.tracked.set(key, { problem, ...fresh });

    const alerts: Alert[] = [];
    for (const [key, each] of this.tracked) {
      each.listedMs = Math.max(0, each.listedMs + (each.presence === "listed" ? 1 : -GAP_WEIGHT) * elapsedMs);
      each.goneMs = each.presence === "gone" ? each.goneMs + elapsedMs : 0;
      each.problem = listed.get(key) ?? each.problem;
      if (listed.has(key)) each.presence = "listed";
      else each.presence = isComplete && !silent.includes(each.problem.subject) ? "gone" : "unknown";
      if (this.msUntilAlert(each, now) > 0) continue;
      alerts.push({ status: each.isFiring ? "resolved" : "firing", problem: each.problem });
      if (each.isFiring) this.tracked.delete(key);
      else each.isFiring = true;
    }
    this.updatedAt = now;
    this.nextMs = Math.ceil(Math.min(...[...this.tracked.values()].map((each) => this.msUntilAlert(each, now))));
    return alerts;
  }

  private msUntilAlert({ isFiring, presence, firstAt, listedMs, goneMs }: Tracked, now: number): number {
    const { fireAfterMs, resolveAfterMs } = this.delays;
    if (isFiring) return presence === "gone" ? resolveAfterMs - goneMs : Infinity;
    if (presence !== "listed") return Infinity;
    return Math.min(fireAfterMs - listedMs, firstAt + RETURNING_FACTOR * fireAfterMs - now);
  }
}
