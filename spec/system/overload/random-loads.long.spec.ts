/** The promise itself: if no call on a healthy member or a client fails without load shedding, none fails with it. */
import { Admission } from "../../../lib/node/admission.js";
import { numbers } from "../../node/storage/children/random.js";
import { scratchDirectories } from "../../sqlite/support.js";
import { seeded } from "../../support/fuzz.js";
import { BusyCluster } from "./busy-cluster.js";
import { longestMs, outcomesOf } from "./load.js";
import { drawPlan, type Plan, runPlan } from "./random-load.js";

const emptyDirectory = scratchDirectories();

async function run(plan: Plan, sheds: boolean) {
  // Both runs get the same jitter. Otherwise it alone decides whether a call at the edge of its limit times out.
  const below = numbers(plan.seed);
  jest.spyOn(Math, "random").mockImplementation(() => below(2 ** 32) / 2 ** 32);
  jest.spyOn(crypto, "getRandomValues").mockImplementation((array) => {
    const bytes = new Uint8Array(array.buffer, array.byteOffset, array.byteLength);
    bytes.set(bytes.map(() => below(256)));
    return array;
  });
  await using cluster = await BusyCluster.open(plan.kind, emptyDirectory); // restores the mocks at its end
  if (!sheds) jest.spyOn(Admission.prototype, "admit").mockReturnValue(null);
  const { calls, others, ofDisturbed, hasLocks } = await runPlan(cluster, plan);
  return {
    failures: outcomesOf([...calls, ...others].filter(({ outcome }) => outcome !== "ok")),
    peak: longestMs(calls) / plan.limitMs,
    hasLocks,
    hasRefusingMember: ofDisturbed.some(({ outcome }) => outcome === "OverloadedError"),
  };
}

function refusesNoHealthyLoad({ seed: first, numRuns }: ReturnType<typeof seeded>): void {
  const plans = Array.from({ length: numRuns }, (_, at) => drawPlan(first + at));
  const healthy: Awaited<ReturnType<typeof run>>[] = [];

  test.each(plans)("seed $seed: $kind through $through, $patterns, $disturbance", async (plan) => {
    const [without, shedding] = [await run(plan, false), await run(plan, true)];
    if (Object.keys(without.failures).length > 0) return;
    healthy.push(shedding);
    expect(shedding.failures).toEqual({});
    expect(shedding.hasLocks || !without.hasLocks).toBe(true);
  });

  test("and many of these loads peak between a half and nine tenths of their limit", () => {
    expect(healthy.filter(({ peak }) => peak >= 0.5 && peak <= 0.9).length).toBeGreaterThanOrEqual(0.4 * numRuns);
  });

  test("and beside some of them, the disturbed member refuses its own callers", () => {
    expect(healthy.filter(({ hasRefusingMember }) => hasRefusingMember)).not.toEqual([]);
  });
}

describe("a load that succeeds without shedding succeeds with it", () => refusesNoHealthyLoad(seeded(10)));
describe("and so do many more", () => refusesNoHealthyLoad({ ...seeded(60), seed: seeded(0).seed + 1_000_000 }));
