/** The promise itself: an empty list of problems means that the cluster works, whatever has gone wrong. */
import { scratchDirectories } from "../../../sqlite/support.js";
import { defined } from "../../../support/defined.js";
import { seeded } from "../../../support/fuzz.js";
import { long, longButFirst } from "../../../support/long.js";
import { catchWarnings } from "../../../support/warnings.js";
import { failsMostCalls, judgeAlerts, loopsIn, NEEDS_OPERATOR, nameOf } from "./alert-rules.js";
import { drawPlan, type Plan, type Sample, samplesOf, type Streak } from "./scenario.js";
import { KINDS } from "./service.js";

const TWO_MINUTES = 120;
/** The first timeout, the minute of the rule, and the time between two calls. */
const SECONDS_TO_NOTICE = 10 + 60 + 20;

const emptyDirectory = scratchDirectories();

/** True if the calls have failed for two minutes, and at least one more fails before the next success. */
const isLong = (streak: Streak | null, second: number) =>
  streak !== null && second - streak.first >= TWO_MINUTES && second <= streak.last;
const failingIn = ({ writes, reads, second }: Sample) =>
  [...writes, ...reads].filter(({ failures }) => isLong(failures, second));
const isOutage = ({ writes, second }: Sample) => writes.every(({ failures }) => isLong(failures, second));
const isCritical = ({ problems }: Sample) => problems.some(({ severity }) => severity === "critical");
const namesIn = ({ problems }: Sample) => problems.map(nameOf);

function breachesIn(samples: readonly Sample[]): string[] {
  return samples.flatMap((sample) => {
    const [names, failing] = [namesIn(sample), failingIn(sample)];
    // A member that has just returned can't know yet that its calls fail. Then the list may have gaps, which alerts bridge.
    const first = sample.sinceAbsence < SECONDS_TO_NOTICE ? Math.max(0, sample.second - TWO_MINUTES) : sample.second;
    const recent = samples.slice(first, sample.second + 1);
    const rules = {
      "a problem without a fault": sample.phase === "calm" && names.length > 0,
      "calls fail, and the list is empty": failing.length > 0 && recent.every(({ problems }) => problems.length === 0),
      "calls time out without callsFailing": failing.some(
        ({ member, timeouts }) => isLong(timeouts, sample.second) && !names.includes(`callsFailing ${member}`),
      ),
      "no write succeeds, and nothing is critical": isOutage(sample) && !recent.some(isCritical),
      "a problem stays": sample.phase === "rest" && sample.problems.some(({ code }) => !NEEDS_OPERATOR.includes(code)),
      "calls still fail": sample.phase === "rest" && sample.writes.some(({ failures }) => failures !== null),
    };
    return Object.entries(rules).flatMap(([rule, isBroken]) =>
      isBroken ? `${sample.second} s: ${rule} [${names.join()}]` : [],
    );
  });
}

function titleOf({ seed, kind, faults }: Plan): string {
  const each = faults.map(
    ({ name, victims, on, off, from }) =>
      `${name} on ${victims.join("")}${off ? ` for ${on} of ${on + off} s` : ""}${from ? ` from ${from} s` : ""}`,
  );
  return `seed ${seed}: ${kind}, ${each.join(" and ")}`;
}

function run(plan: Plan): Promise<Sample[]> {
  const warnings = catchWarnings(/^RXRAFT_/); // the faults provoke them
  return samplesOf(plan, emptyDirectory).finally(() => warnings[Symbol.dispose]());
}

function listsWhatFails({ seed: first, numRuns }: ReturnType<typeof seeded>): void {
  const plans = Array.from({ length: numRuns }, (_, at) => drawPlan(first + at));
  const seen = { failing: 0, outages: 0, loops: 0, onlyMost: 0 };
  const alertsOfOneFault: number[] = [];

  test.each(plans.map((plan) => [titleOf(plan), plan] as const))("%s", async (_, plan) => {
    const samples = await run(plan);
    seen.failing += Number(samples.some((each) => failingIn(each).length > 0));
    seen.outages += Number(samples.some(isOutage));
    seen.loops += Number(loopsIn(samples).length > 0);
    seen.onlyMost += Number(failsMostCalls(samples) && samples.every((each) => failingIn(each).length === 0));
    const alerts = judgeAlerts(plan, samples);
    if (plan.faults.length === 1) alertsOfOneFault.push(alerts.firings.length);
    const breaches = [...breachesIn(samples), ...alerts.breaches];
    expect({ count: breaches.length, first: breaches.slice(0, 3) }).toEqual({ count: 0, first: [] });
  });

  test("and in many of these runs, calls have failed for two minutes, on one member or on all", () => {
    expect(seen.failing).toBeGreaterThanOrEqual(0.3 * numRuns);
    expect(seen.outages).toBeGreaterThanOrEqual(0.1 * numRuns);
  });

  if (numRuns < 100) return;
  test("some have had slow loops, and some have failed only most calls", () => {
    expect(seen.loops).toBeGreaterThanOrEqual(0.03 * numRuns);
    expect(seen.onlyMost).toBeGreaterThanOrEqual(0.03 * numRuns);
  });

  test("one fault has caused at most 1.5 grouped alerts on average", () => {
    expect(alertsOfOneFault.reduce((sum, each) => sum + each) / alertsOfOneFault.length).toBeLessThanOrEqual(1.5);
  });
}

describe("a few lasting faults are listed while calls fail", () => listsWhatFails({ seed: 2, numRuns: 3 }));
long(describe)("lasting faults are listed while calls fail, and no longer", () => listsWhatFails(seeded(10)));
long(describe)("and so are many more", () => listsWhatFails({ ...seeded(100), seed: seeded(0).seed + 1_000_000 }));

longButFirst(test.each)(KINDS)("without a fault, the list of %s stays empty", async (kind) => {
  const samples = await run({ ...drawPlan(seeded(0).seed), kind, faults: [] });
  expect(samples.flatMap(namesIn)).toEqual([]);
  expect(defined(samples.at(-1)).writes.map(({ failures }) => failures)).toEqual([null, null, null]);
});
