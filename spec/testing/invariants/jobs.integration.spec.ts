import { fieldsOf } from "../../../lib/base/fields.js";
import { LeaseWatch } from "../../../lib/events/leadership.js";
import { SharedCells } from "../../../lib/node/isolate/shared-cells.js";
import { InvariantViolation } from "../../../lib/testing/invariants.js";
import { planOf } from "../../../lib/testing/simulation/plan.js";
import { SimulatedCluster } from "../../../lib/testing/simulated-cluster.js";
import { defined } from "../../support/defined.js";
import { watchForAlarms } from "../../system/simulation/invariants/alarms.js";
import { MACHINES } from "../../system/simulation/machines.js";

const BLOCKED_MS = 3_000;

/** Two voters with threads and schedules. No fault, client or operator begins. */
function calmCluster(): SimulatedCluster {
  return new SimulatedCluster({
    seed: 1,
    nodes: 2,
    machine: MACHINES.journal,
    workload: {
      databaseOf: () => null,
      storesOf: () => null,
      prepare: () => undefined,
      observeRun(run) {
        watchForAlarms(run, null);
      },
    },
    plan: {
      ...planOf(1),
      link: { lossRate: 0, duplicateRate: 0, delayMs: [1, 1] },
      syncLatencyMs: [1, 1],
      applyLatencyMs: [20, 20], // so that the starts of several jobs share a batch
      granularityMs: 0,
      clockRates: [1],
      timeoutFactors: [1],
      threadShare: 1,
      toleratesBusyLeader: false,
      areLeasesSafe: true,
      hasSchedules: true,
      hasPriorities: false,
      hasRollouts: false,
      isFoundedManually: false,
      node: { electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600, heartbeatIntervalMs: 100 },
    },
  });
}

/**
 * A scheduled job blocks the leader's application, in the callback that also starts the next one. Meanwhile, the other
 * node becomes the leader. Resolves with the schedules whose jobs have started behind that job.
 */
async function replaceBlockedLeader({ isSoleVoter = false, plantBug = (): unknown => null }): Promise<string[]> {
  const cluster = calmCluster();
  const finish = async (call: Promise<unknown>): Promise<void> => {
    let isDone = false;
    call.then(
      () => (isDone = true),
      (error: unknown) => cluster.fail(error),
    );
    await cluster.runUntil(() => isDone);
  };
  for (const server of cluster.servers) server.boot();
  await cluster.runUntil(() => cluster.servers.every(({ callable }) => callable?.node.metrics.value.leaderId));
  const leader = defined(cluster.servers.find(({ isLeading }) => isLeading)?.run);
  const { node: other } = defined(cluster.servers.find(({ isLeading }) => !isLeading)?.run);
  const thread = defined(leader.thread);
  const block = jest.spyOn(leader, "block").mockReturnValue();
  if (isSoleVoter) await finish(other.changeMembership({ demote: [other.id] }));

  const batches = jest.spyOn(cluster.invariants, "stateMachineSafety");
  const attempts = jest.spyOn(cluster.jobs, "noteAttempt");
  block.mockImplementation(() => {
    const [, batch] = defined(batches.mock.calls.findLast(([id]) => id === leader.server.id));
    const starts = batch
      .map((entry) => fieldsOf(fieldsOf(entry)["command"]))
      .filter(({ type }) => type === "startSlot");
    if (starts.at(-2)?.["name"] !== defined(attempts.mock.lastCall)[1]) return;
    attempts.mockClear();
    plantBug();
    thread.work(BLOCKED_MS);
  });
  await cluster.runUntil(() => thread.busyMs > BLOCKED_MS / 2);
  const started = attempts.mock.calls.map(([, name]) => name);
  jest.restoreAllMocks();

  if (isSoleVoter) await finish(other.changeMembership({ promote: [other.id] }));
  await finish(other.transferLeadership(other.id));
  await cluster.runUntil(() => cluster.newestLeader.id === other.id);
  expect(thread.busyMs).toBeGreaterThan(0);
  const end = cluster.clock.now() + BLOCKED_MS;
  await cluster.runUntil(() => cluster.clock.now() > end);
  return started;
}

describe("the check that a job starts only with a lease", () => {
  afterEach(() => jest.restoreAllMocks());

  it("accepts that a busy simulated thread has read a sole voter's lease before it ended", async () => {
    expect(await replaceBlockedLeader({ isSoleVoter: true })).toHaveLength(1);
  });

  it("sees no job start behind one that has outlasted a lease with a deadline", async () => {
    expect(await replaceBlockedLeader({})).toEqual([]);
  });

  it.each([
    ["takes no new look at its lease", () => jest.spyOn(LeaseWatch.prototype, "check").mockReturnValue()],
    ["takes its lease for endless", () => jest.spyOn(SharedCells.prototype, "leaseDeadline").mockReturnValue(Infinity)],
  ])("catches one of two voters that %s", async (_bug, plantBug) => {
    const run = replaceBlockedLeader({ plantBug });
    await expect(run).rejects.toThrow(InvariantViolation);
    await expect(run).rejects.toThrow("a job starts only while the lease is valid");
  });
});
