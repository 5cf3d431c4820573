/** What the alerts promise, judged from the lists and the calls of one run. */
import type { Alert, GroupedAlert, Problem } from "../../../../lib/index.js";
import { alertsOf, type Timed } from "../alerts-of.js";
import type { Plan, Sample } from "./scenario.js";

/** It lasts until the next snapshot, which a light load doesn't cause. */
export const NEEDS_OPERATOR = ["snapshotFailed"];
/** These may stay quiet behind another problem of their subject. */
const EFFECTS = /^(unfit|memberBehind|noLeader|leaderUnknown|overloaded|callsFailing)$/;

export const nameOf = ({ code, subject }: Problem) => `${code} ${subject}`;
const isFiring = ({ status }: Alert) => status === "firing";
const problemsIn = ({ problem, related }: GroupedAlert) => [problem, ...related];

function openAt<A extends Timed<Alert>>(alerts: readonly A[], second: number, keyOf: (alert: A) => string): A[] {
  const latest = new Map(alerts.filter((each) => each.second <= second).map((each) => [keyOf(each), each]));
  return [...latest.values()].filter(isFiring);
}

/** The moments at which a problem begins for the fifth time, after gaps of one to five minutes. */
export function loopsIn(samples: readonly Sample[]): Timed<{ name: string }>[] {
  const seen = new Map<string, { goneAt: number; rounds: number }>();
  return samples.flatMap(({ second, problems }) =>
    problems.flatMap((problem) => {
      const name = nameOf(problem);
      const { goneAt, rounds: before } = seen.get(name) ?? { goneAt: -Infinity, rounds: 0 };
      const rounds = second - goneAt > 300 ? 1 : before + Number(second - goneAt >= 60);
      seen.set(name, { goneAt: second + 1, rounds });
      return rounds === 5 && before === 4 && problem.code !== "leaderUnknown" ? [{ name, second }] : [];
    }),
  );
}

/** True if over 60 % of some member's writes or reads have failed while the faults lasted. */
export function failsMostCalls(samples: readonly Sample[]): boolean {
  const calls = samples.filter(({ phase }) => phase === "faults").map(({ writes, reads }) => [...writes, ...reads]);
  return (calls.at(-1) ?? []).some(({ failed, succeeded }, at) => {
    const before = calls[0]?.[at] ?? { failed: 0, succeeded: 0 };
    return failed - before.failed > 1.5 * (succeeded - before.succeeded);
  });
}

function isCovered(problem: Problem, group: GroupedAlert): boolean {
  if (problem.severity === "critical" && group.severity !== "critical") return false;
  return problemsIn(group).some(({ code, subject }) => {
    const mayFollow = EFFECTS.test(problem.code) || (problem.code === "memberUnreachable" && code === "nodeFailed");
    return (
      problem.code === "clusterUnavailable" || (subject === problem.subject && (code === problem.code || mayFollow))
    );
  });
}

export function judgeAlerts(plan: Plan, samples: readonly Sample[]) {
  const { single, grouped } = alertsOf(samples);
  const singleAt = (second: number) => openAt(single, second, ({ problem }) => nameOf(problem));
  const groupsAt = (second: number) => openAt(grouped, second, ({ key }) => key);
  const hidden = samples.flatMap(({ second, problems }) =>
    singleAt(second)
      .filter(({ problem }) => problems.some((each) => nameOf(each) === nameOf(problem)))
      .filter(({ problem }) => !groupsAt(second).some((group) => isCovered(problem, group)))
      .map(({ problem }) => `${second} s: ${nameOf(problem)} is hidden`),
  );
  const missedLoops = loopsIn(samples)
    .filter(({ name, second }) => !singleAt(second).some(({ problem }) => nameOf(problem) === name))
    .map(({ name, second }) => `${second} s: the loop of ${name} has not fired`);
  const concerns = (victims: readonly string[], problems: readonly Problem[]) =>
    problems.some(({ subject }) => victims.includes(subject));
  const alone = single.map(({ problem }) => problem);
  const rules = {
    "most calls fail, and nothing fires": failsMostCalls(samples) && single.length === 0,
    "the first group is late": grouped[0]?.second !== single[0]?.second,
    "a fault is not named": plan.faults.some(
      ({ victims }) => concerns(victims, alone) && !concerns(victims, grouped.flatMap(problemsIn)),
    ),
    "firings and resolutions don't alternate": grouped.some(
      (alert) => isFiring(alert) !== (grouped.filter(({ key }) => key === alert.key).indexOf(alert) % 2 === 0),
    ),
    "an alert stays": [...singleAt(Infinity), ...groupsAt(Infinity)].some(
      ({ problem }) => !NEEDS_OPERATOR.includes(problem.code),
    ),
  };
  const broken = Object.entries(rules).flatMap(([rule, isBroken]) => (isBroken ? rule : []));
  return { breaches: [...broken, ...missedLoops, ...hidden], firings: grouped.filter(isFiring) };
}
