import type { SimulatedCluster } from "../../lib/testing/simulated-cluster.js";
import { simulate } from "../system/simulation/simulate.js";

jest.setTimeout(900_000); // one test simulates many seeds

test("a simulation fails when a server starts with a corrupt disk", async () => {
  const attempts = Array.from({ length: 6 }, (_, i) =>
    simulate({
      seed: i + 1,
      turns: 500,
      plan: { faults: ["bit rot"] },
      tamper: ({ servers }) => {
        for (const { disk } of servers) disk.corruptEntry = () => undefined;
      },
    }),
  );
  const said = (await Promise.allSettled(attempts)).flatMap((outcome) =>
    outcome.status === "rejected" ? [String(outcome.reason)] : [],
  );
  expect(said.some((words) => /n\d-\d+ starts although its disk is corrupt/.test(words))).toBe(true);
});

describe("a schedule of faults", () => {
  test("injects each fault at its scheduled times, in addition to the random faults", async () => {
    const came: [string, number][] = [];
    await simulate({
      seed: 3,
      turns: 1000,
      plan: {
        faults: ["doubling"],
        schedule: [
          { fault: "loss", fromMs: 200, everyMs: [100, 100], untilMs: 600 },
          { fault: "delay spike", fromMs: 500 },
        ],
      },
      tamper: (cluster) => {
        const count = cluster.count.bind(cluster);
        cluster.count = (family, name) => {
          if (family === "faults") came.push([name, cluster.clock.now()]);
          count(family, name);
        };
      },
    });
    expect(came.flatMap(([name, at]) => (name === "loss" ? [at] : []))).toEqual([200, 300, 400, 500, 600]);
    expect(came.flatMap(([name, at]) => (name === "delay spike" ? [at] : []))).toEqual([500]);
    expect(came.some(([name]) => name === "doubling")).toBe(true);
  });

  test("gives the same result when the same seed runs again", async () => {
    const plan = { faults: [], schedule: [{ fault: "crash", everyMs: [50, 400] }] } as const;
    const [one, other] = [await simulate({ seed: 4, turns: 300, plan }), await simulate({ seed: 4, turns: 300, plan })];
    expect(one.counts.faults["crash"]).toBeGreaterThan(2);
    expect(one.digest).toBe(other.digest);
  });
});

test("the cluster works the same when reporters throw, and when subscribers of events leave and come back", async () => {
  for (const seed of [1, 2, 3]) {
    // A node needs an extra turn to report a failed reporter. So compare the runs after the same time, not after the
    // same number of turns.
    const every100Ms = async (faults: readonly ("throwing reporter" | "fickle subscriber")[]): Promise<unknown[]> => {
      const samples: unknown[] = [];
      const sample = (cluster: SimulatedCluster): void => {
        if (cluster.faults.isOver) return;
        const { messages, inputs, calls, operations } = structuredClone(cluster.counts);
        const committed = cluster.invariants.log.committed.map(({ term, kind }) => `${kind} ${term}`);
        samples.push({ messages, inputs, calls, operations, committed });
        cluster.clock.schedule(100, () => sample(cluster));
      };
      // No rollouts and no faults of clients, because they occur only in a run with faults. No threads, because a
      // listener changes how events share the frames between them, and each frame draws a random delay. No slow clocks, under which the
      // founding takes the whole run.
      const plan = {
        faults,
        faultGapMs: [10, 50],
        mergeRate: 0,
        hasRollouts: false,
        threadShare: 0,
        clockRates: [1],
      } as const;
      await simulate({ seed, turns: 800, plan, skip: ["client fault"], tamper: sample });
      return samples;
    };
    const disturbed = await every100Ms(["throwing reporter", "fickle subscriber"]);
    expect(disturbed.at(-1)).toHaveProperty("committed.10"); // the comparison covers real work
    expect(disturbed).toEqual((await every100Ms([])).slice(0, disturbed.length));
  }
});
