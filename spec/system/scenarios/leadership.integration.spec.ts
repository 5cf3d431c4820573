import { Observable } from "rxjs";
import type { NodeId } from "../../../lib/core/entry.js";
import type { LeadershipLossReason } from "../../../lib/core/events.js";
import type { ActiveLeadership } from "../../../lib/events/leadership.js";
import { whileLeader } from "../../../lib/index.js";
import { type ListNode, MemoryCluster, type NodeRun, outcomeOf } from "../../support/memory-cluster.js";
import { runWithFaults } from "../../support/run-with-faults.js";

/** One run of a job: on one node, during one leadership. */
interface JobRun {
  readonly id: NodeId;
  readonly runId: string;
  readonly term: number;
  readonly from: number;
  to: number | null;
}

describe("the first election of a cluster", () => {
  test("S1 three nodes elect exactly one leader", async () => {
    const cluster = await MemoryCluster.started();
    const leader = await cluster.leader();
    await cluster.advance(5_000);
    expect(cluster.ids.map((id) => cluster.node(id).metrics.value.leaderId)).toEqual([leader.id, leader.id, leader.id]);
    expect(cluster.ids.filter((id) => cluster.node(id).metrics.value.role === "leader")).toEqual([leader.id]);
    expect(cluster.ids.flatMap((id) => cluster.eventsOf(id, "LeadershipAcquired"))).toHaveLength(1);
    await cluster.stop();
  });

  test("S1 a single node elects itself, and applies no entry before the entry is durable", async () => {
    const cluster = await MemoryCluster.started({ ids: ["a"] });
    const { node, machine } = await cluster.leader();
    expect(cluster.clock.now()).toBe(1_000); // a single node waits for no election timeout
    cluster.disk("a").holdSync();
    const outcome = outcomeOf(node.propose("x"));
    await cluster.advance(1_000);
    expect(outcome.state).toBe("pending");
    expect(machine.words).toEqual([]);
    expect(node.metrics.value).toMatchObject({
      lastLog: { index: 3 },
      persisted: { index: 2 },
      committed: { index: 2 },
      role: "leader",
    });
    cluster.disk("a").releaseSync();
    await cluster.settle();
    expect(outcome).toMatchObject({ state: "resolved", value: { index: 3, value: 1 } });
    expect(machine.words).toEqual(["x"]);
    await cluster.stop();
  });

  test("S1 a single node doesn't lead before its own vote is durable", async () => {
    const cluster = new MemoryCluster({ ids: ["a"] });
    cluster.disk("a").holdSync();
    await cluster.start("a");
    await cluster.advance(5_000);
    expect(cluster.eventsOf("a", "ElectionStarted").length).toBeGreaterThan(0);
    expect(cluster.eventsOf("a", "LeadershipAcquired")).toEqual([]);
    cluster.disk("a").releaseSync();
    await cluster.leader();
    await cluster.stop();
  });
});

const LONG_TIMEOUTS = { electionTimeoutMinMs: 900, electionTimeoutMaxMs: 1000 };
const SHORT_TIMEOUTS = { electionTimeoutMinMs: 300, electionTimeoutMaxMs: 400 };

describe("the end of a leadership", () => {
  const ends: [LeadershipLossReason, (cluster: MemoryCluster, leader: NodeRun) => Promise<void>][] = [
    [
      "quorumLost",
      async (cluster, leader) => {
        cluster.network.isolate(leader.id);
        await cluster.advance(LONG_TIMEOUTS.electionTimeoutMinMs);
      },
    ],
    [
      "higherTerm",
      async (cluster, leader) => {
        // The leader's messages are lost, but the followers' messages arrive. The followers have shorter election
        // timeouts, so the leader learns of their new term before check-quorum ends its leadership.
        for (const { id } of cluster.others(leader)) cluster.network.block(leader.id, id);
        await cluster.until(() => cluster.eventsOf(leader.id, "LeadershipLost").length > 0);
      },
    ],
    ["transferred", async (_cluster, { node }) => node.stop()],
    [
      "stopped",
      async (cluster, leader) => {
        for (const { node } of cluster.others(leader)) node.pauseElections(); // so that no other node can take over
        const stopped = leader.node.stop();
        await cluster.advance(2_000);
        await stopped;
      },
    ],
    [
      "requested",
      async (cluster, { node }) => {
        node.stepDown();
        await cluster.settle();
      },
    ],
    [
      "removed",
      async (_cluster, { id, node }) => {
        await node.changeMembership({ remove: [id] });
      },
    ],
    [
      "fatalError",
      async (cluster, { id, node }) => {
        cluster.disk(id).failNextSync();
        await node.propose("x").catch(() => undefined);
      },
    ],
  ];

  test.each(ends)(
    "S71 LeadershipAcquired and LeadershipLost come in pairs when the leadership ends with the reason %s",
    async (reason, end) => {
      const cluster = new MemoryCluster({ settings: (id) => (id === "a" ? LONG_TIMEOUTS : SHORT_TIMEOUTS) });
      cluster.network.intercept((from, _to, message) =>
        from !== "a" && message.type === "preVoteRequest" ? "drop" : "deliver",
      );
      await Promise.all(cluster.ids.map((id) => cluster.start(id)));
      const leader = await cluster.leader();
      expect(leader.id).toBe("a");
      cluster.network.intercept(null);
      await end(cluster, leader);
      const pairs = cluster.eventsOf(leader.id, "LeadershipAcquired", "LeadershipLost");
      expect(pairs.slice(-2)).toMatchObject([
        { type: "LeadershipAcquired" },
        { type: "LeadershipLost", reason, term: pairs.at(-2)?.term },
      ]);
      pairs.forEach(({ type }, i) => expect(type).toBe(i % 2 === 0 ? "LeadershipAcquired" : "LeadershipLost"));
      // The lease and the replication to every peer have ended, too.
      expect(cluster.eventsOf(leader.id, "LeaseChanged").at(-1)).toMatchObject({ valid: false });
      const { length } = cluster.eventsOf(leader.id, "ReplicationStarted");
      expect(cluster.eventsOf(leader.id, "ReplicationStopped")).toHaveLength(length);
      expect(leader.node.metrics.value).toMatchObject({ leadership: null, replication: {}, lastQuorumAckAt: null });
      await cluster.stop();
    },
  );
});

describe("jobs of whileLeader", () => {
  let cluster: MemoryCluster;
  let jobRuns: JobRun[];

  const runJobsOn = (node: ListNode, id: NodeId): void => {
    let running = 0;
    const job = ({ term, fencingToken }: ActiveLeadership): Observable<never> =>
      new Observable(() => {
        running += 1;
        expect(running).toBe(1);
        expect(fencingToken).toBe(term);
        expect(node.metrics.value.leadership).toMatchObject({ term, established: true, leaseValid: true });
        const jobRun: JobRun = { id, runId: node.metrics.value.runId, term, from: cluster.clock.now(), to: null };
        jobRuns.push(jobRun);
        return () => {
          running -= 1;
          jobRun.to = cluster.clock.now();
        };
      });
    whileLeader(node, job).subscribe({ error: () => undefined });
  };
  beforeEach(() => {
    jobRuns = [];
    cluster = new MemoryCluster({ onCreated: runJobsOn });
  });
  afterEach(() => cluster.stop());
  const started = async (): Promise<NodeRun> => {
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    return cluster.leader();
  };

  test("S71 the job on a partitioned leader ends before the job on another node starts", async () => {
    const old = await started();
    expect(jobRuns).toMatchObject([{ id: old.id, to: null }]);
    const cutAt = cluster.clock.now();
    cluster.network.isolate(old.id);
    const next = await cluster.leader(cluster.others(old).map(({ id }) => id));
    expect(jobRuns).toMatchObject([{ id: old.id }, { id: next.id, to: null }]);
    const [first, second] = jobRuns;
    // The job ended with the lease, which ends before check-quorum and before any follower's election timeout.
    expect(first?.to).not.toBeNull();
    expect(first?.to ?? Infinity).toBeLessThan(cutAt + 500);
    expect(first?.to ?? Infinity).toBeLessThan(second?.from ?? 0);
    expect(second?.term).toBeGreaterThan(first?.term ?? 0);
    cluster.network.heal();
    await cluster.advance(2_000);
    expect(jobRuns).toHaveLength(2);
  });

  test("S71 a job doesn't start before a quorum has answered and an entry of the term is committed", async () => {
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    cluster.network.intercept((_from, _to, message) => (message.type === "append" ? "drop" : "deliver"));
    await cluster.until(() => cluster.ids.some((id) => cluster.node(id).metrics.value.leadership !== null));
    await cluster.advance(300);
    expect(jobRuns).toEqual([]);
    cluster.network.intercept(null);
    await cluster.leader();
    expect(jobRuns.length).toBe(1);
  });

  test("S71 a job ends when its node stops or fails", async () => {
    const first = await started();
    await first.node.stop();
    expect(jobRuns[0]?.to).toBe(cluster.clock.now());
    const next = await cluster.leader(cluster.others(first).map(({ id }) => id));
    cluster.disk(next.id).failNextSync();
    await next.node.propose("x").catch(() => undefined);
    await cluster.settle();
    expect(jobRuns[1]?.to).toBe(cluster.clock.now());
  });

  test("S71 no two jobs run in the cluster at the same time, even with crashes and partitions", async () => {
    await started();
    await runWithFaults(cluster, { rounds: 18 });
    expect(jobRuns.length).toBeGreaterThanOrEqual(10);
    // If a node crashed, its job ended at the time of the crash.
    const died = new Map(cluster.runs.map(({ options, diedAt }) => [options.runId, diedAt]));
    const inOrder = [...jobRuns].sort((one, other) => one.from - other.from);
    inOrder.forEach(({ runId, term, to }, i) => {
      const next = inOrder[i + 1];
      const endedAt = to ?? died.get(runId) ?? Infinity;
      if (next === undefined) return;
      expect(endedAt).toBeLessThanOrEqual(next.from);
      expect(next.term).toBeGreaterThanOrEqual(term);
    });
    // Jobs that ended in a crash have no end time, and neither has the job that still runs.
    expect(inOrder.filter(({ to }) => to === null).length).toBeGreaterThan(1);
  });
});
