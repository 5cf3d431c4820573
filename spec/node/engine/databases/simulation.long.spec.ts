import { simulate } from "../../../system/simulation/simulate.js";

test("simulated nodes with databases, with and without threads, keep every invariant through crashes", async () => {
  const { counts } = await simulate({
    seed: 2,
    nodes: 3,
    turns: 400,
    plan: {
      databaseShare: 1,
      threadShare: 0.5,
      faults: ["crash"],
      faultGapMs: [50, 300],
      node: {
        electionTimeoutMinMs: 100,
        electionTimeoutMaxMs: 200,
        heartbeatIntervalMs: 30,
        snapshotPolicy: { entries: 5, keepEntries: 0 },
      },
    },
  });
  expect(counts.events["NodeStarted"]).toBeGreaterThan(5);
  expect(counts.events["SnapshotInstalled"]).toBeGreaterThan(0);
});

test("simulated stores with databases serve their clients, locks and keys through crashes", async () => {
  const { counts } = await simulate({
    seed: 2,
    nodes: 3,
    turns: 800,
    plan: { workload: "store", hasRollouts: false, databaseShare: 1, faults: ["crash"], faultGapMs: [100, 500] },
  });
  expect(counts.checked["view of a client"]).toBeGreaterThan(0);
  expect(counts.checked["store on disk"]).toBeGreaterThan(5);
});
