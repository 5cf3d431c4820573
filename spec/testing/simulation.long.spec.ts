import { simulate as simulateMachine } from "../../lib/testing/simulate.js";
import type { SimulatedCluster } from "../../lib/testing/simulated-cluster.js";
import { FAULT_NAMES } from "../../lib/testing/simulation/faults.js";
import { MEMBERSHIP_OPERATION_NAMES, OPERATION_NAMES } from "../../lib/testing/simulation/operators.js";
import { emptyCounts, type SimulationCounts } from "../../lib/testing/simulation/transcript.js";
import { simulate, type SimulationOptions } from "../system/simulation/simulate.js";
import { addCounts } from "../system/simulation/counts.js";
import { adding, addingWithoutQueries } from "./adder.js";
import { CHURN, RANDOM_SIMULATIONS } from "./random-simulations.js";

jest.setTimeout(1_800_000); // one test simulates many seeds

describe("many fixed seeds", () => {
  /** Simulates the seeds from 1 to `count`. Returns the sums of their counts. */
  async function simulateSeeds(
    count: number,
    kind: keyof typeof RANDOM_SIMULATIONS,
    onEnd: (cluster: SimulatedCluster) => void = () => undefined,
  ): Promise<SimulationCounts> {
    const counts = emptyCounts();
    for (let seed = 1; seed <= count; seed += 1) {
      let cluster: SimulatedCluster | undefined;
      const options: SimulationOptions = {
        ...RANDOM_SIMULATIONS[kind],
        seed,
        tamper: (tampered) => (cluster = tampered),
      };
      const result = await simulate(options);
      expect(result.turns).toBeGreaterThanOrEqual((options.nodes ?? 5) * (options.turns ?? 2000)); // `options.turns` is per node
      addCounts(counts, result.counts);
      if (cluster !== undefined) onEnd(cluster);
    }
    return counts;
  }

  test("have every kind of fault, and rare events, too", async () => {
    const counts = await simulateSeeds(30, "faults of every kind");
    expect(Object.keys(counts.faults).sort()).toEqual([...FAULT_NAMES].sort());
    const seldom = [
      "LogTruncated",
      "ElectionLost",
      "ElectionTimeoutExtended",
      "EventLoopStalled",
      "StorageStalled",
      "FatalErrorRaised",
      "MembershipCommitted",
    ];
    const snapshots = [
      "SnapshotStarted",
      "SnapshotSaved",
      "SnapshotFailed",
      "SnapshotSent",
      "SnapshotReceived",
      "SnapshotInstalled",
      "LogCompacted",
    ];
    expect(Object.keys(counts.events)).toEqual(
      expect.arrayContaining([...seldom, ...snapshots, "LeadershipTransferStarted", "LeadershipTransferEnded"]),
    );
    expect(Object.keys(counts.operations).sort()).toEqual([...OPERATION_NAMES].sort());
    expect(counts.calls).toMatchObject({
      "takeSnapshot done": expect.any(Number) as unknown,
      "transferLeadership done": expect.any(Number) as unknown,
    });
    expect(Object.keys(counts.inputs)).toEqual(
      expect.arrayContaining(["entriesRead", "connection", "propose", "read", "persisted", "applied", "message"]),
    );
  });

  test("have every kind of membership change while faults occur", async () => {
    let idsInUse = 0;
    const counts = await simulateSeeds(20, "membership changes", (cluster) => {
      while (cluster.hasEverBeen(`n${idsInUse + 1}`)) idsInUse += 1;
    });
    expect(Object.keys(counts.operations)).toEqual(
      expect.arrayContaining([...MEMBERSHIP_OPERATION_NAMES, "retirement"]),
    );
    expect(Object.keys(counts.events)).toEqual(
      expect.arrayContaining(["MembershipCommitted", "MembershipRejected", "LearnerPromoted"]),
    );
    expect(counts.calls["changeMembership done"]).toBeGreaterThan(50);
    expect(counts.calls["changeMembership: MembershipChangeError"]).toBeGreaterThan(50);
    expect(idsInUse).toBeGreaterThan(8); // some servers were wiped and came back with new ids
  });

  // Only a leader that is cut off during a change causes that, which is rare among faults of every kind.
  test("have a membership change that a new leader reverts", async () => {
    const faults = ["partition", "isolation", "crash"] as const;
    const plan = {
      ...CHURN,
      workload: "journal",
      databaseShare: 0,
      faults,
      faultGapMs: [50, 400],
      maxBurst: 1,
      callGapMs: [50, 200],
    } as const;
    const counts = emptyCounts();
    for (let seed = 1; seed <= 12; seed += 1) addCounts(counts, (await simulate({ seed, turns: 600, plan })).counts);
    expect(Object.keys(counts.events)).toContain("MembershipReverted");
  });

  test("make every kind of call to a machine with sessions", async () => {
    const counts = await simulateSeeds(12, "sessions of a key-value store");
    for (const name of [
      "propose done",
      "propose in session done",
      "roaming command done",
      "linearizable read done",
      "closeSession done",
    ]) {
      expect([name, (counts.calls[name] ?? 0) > 20]).toEqual([name, true]);
    }
    expect(Object.keys(counts.events)).toEqual(
      expect.arrayContaining(["SessionOpened", "SessionExpired", "SessionClosed"]),
    );
  });

  test("report corrupt disks, and replace their servers by servers with new ids", async () => {
    let replaced = 0;
    const counts = await simulateSeeds(10, "corrupt disks", ({ servers }) => {
      const ids = servers.map(({ id }) => id);
      replaced += ["n1", "n2", "n3", "n4", "n5"].filter((id) => !ids.includes(id)).length;
    });
    expect(counts.faults["bit rot"]).toBeGreaterThan(5);
    expect(counts.events["CorruptionDetected"]).toBeGreaterThan(5);
    expect(replaced).toBeGreaterThan(5);
  });

  test("keep one holder while renewals are confirmed ahead of apply, and overtake expiries", async () => {
    const { checked } = await simulateSeeds(30, "locks under long queues");
    expect(checked["renewal confirmed ahead of apply"]).toBeGreaterThan(10);
    expect(checked["expiry that a renewal has overtaken"]).toBeGreaterThan(10);
  });

  test.each(["locks and remote stores", "subscribers that block the thread or propose within an event"] as const)(
    "keep every invariant: %s",
    async (kind) => {
      const { inputs, checked } = await simulateSeeds(30, kind);
      expect(inputs["applied"]).toBeGreaterThan(0);
      if (kind !== "locks and remote stores") return;
      expect(checked["batch of queries"]).toBeGreaterThan(10);
      expect(checked["call of a shared client"]).toBeGreaterThan(10);
    },
  );
});

describe("more seeds than in the gate", () => {
  test.each([12, 13])("seed %i gives the same result when it runs again", async (seed) => {
    expect(await simulate({ seed, turns: 500 })).toEqual(await simulate({ seed, turns: 500 }));
  });

  test.each([1, 2, 3, 4, 7])("work with %i nodes", async (nodes) => {
    for (const seed of [2, 3]) expect((await simulate({ seed, nodes, turns: 300 })).committed).toBeGreaterThan(1);
  });

  test.each([2, 3, 4])("seed %i accepts a state machine of the user, with or without queries", async (seed) => {
    await expect(simulateMachine({ seed, turns: 500, machine: adding })).resolves.toMatchObject({ seed });
    await expect(simulateMachine({ seed, turns: 300, machine: addingWithoutQueries })).resolves.toMatchObject({ seed });
  });
});
