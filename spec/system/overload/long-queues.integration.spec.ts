import { scratchDirectories } from "../../sqlite/support.js";
import { seeded } from "../../support/fuzz.js";
import { long } from "../../support/long.js";
import { BusyCluster } from "./busy-cluster.js";
import { drawQueue, type QueuePlan, runQueue } from "./long-queue.js";

const emptyDirectory = scratchDirectories();

async function outlast(plan: QueuePlan): Promise<void> {
  await using cluster = await BusyCluster.open("a reducer", emptyDirectory);
  const { peakMs, outcome } = await runQueue(cluster, plan);
  expect(outcome).toEqual({ locks: 12, lost: [], errors: [], gone: [] });
  expect(peakMs).toBeGreaterThan(plan.ttlMs / 2);
}

describe("the locks, jobs and wills of members and clients outlast a queue of up to 45 s", () => {
  test("such as an import of 16 s", () =>
    outlast({ pattern: "an import", through: "members", queueMs: 16_000, weight: 1, ttlMs: 5_000, phase: 0 }));

  long(test)("although the clients' repeats put runs of cheap entries between their writes", () =>
    outlast({ pattern: "an import", through: "clients", queueMs: 45_000, weight: 1, ttlMs: 5_000, phase: 0.99 }),
  );

  const { seed, numRuns } = seeded(30);
  const plans = Array.from({ length: numRuns }, (_, at) => drawQueue(seed + at));
  long(test.each(plans))("seed $seed: $pattern through $through, with a TTL of $ttlMs ms", outlast);
});
