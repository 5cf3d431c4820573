import { finalize, NEVER } from "rxjs";
import { MemoryDisk, type NodeId, whileLeader } from "../../../lib/index.js";
import { MemoryCluster, type MemoryClusterOptions, outcomeOf } from "../../support/memory-cluster.js";

/** The default of `electionTimeoutMaxMs`. */
const TIMEOUT_MS = 1000;
const SHORT = { electionTimeoutMinMs: 500, electionTimeoutMaxMs: 1000, heartbeatIntervalMs: 100 };
const LONG = { electionTimeoutMinMs: 4000, electionTimeoutMaxMs: 5000, heartbeatIntervalMs: 1000 };

interface Jobs {
  /** The fencing token of each node on which the job runs. */
  readonly running: Map<NodeId, number>;
  starts: number;
  mostAtOnce: number;
}

/** A cluster that `a` leads, with a job of `whileLeader` on every node. */
async function ledByA(options: MemoryClusterOptions = {}): Promise<{ cluster: MemoryCluster; jobs: Jobs }> {
  const jobs: Jobs = { running: new Map(), starts: 0, mostAtOnce: 0 };
  const cluster = await MemoryCluster.started({
    ...options,
    onCreated: (node, id) =>
      void whileLeader(node, ({ fencingToken }) => {
        jobs.running.set(id, fencingToken);
        jobs.starts += 1;
        jobs.mostAtOnce = Math.max(jobs.mostAtOnce, jobs.running.size);
        return NEVER.pipe(finalize(() => jobs.running.delete(id)));
      }).subscribe(),
  });
  cluster.node("a").campaign();
  await cluster.leader(["a"]);
  return { cluster, jobs };
}

describe("a failed transfer", () => {
  test.each(["the message is lost", "the target crashes"])(
    "S92 the job runs again with a new token if %s",
    async (fault) => {
      const { cluster, jobs } = await ledByA();
      cluster.network.intercept((_from, _to, { type }) => (type === "timeoutNow" ? "drop" : "deliver"));
      const transfer = outcomeOf(cluster.node("a").transferLeadership("b"));
      await cluster.settle();
      expect(jobs.running.size).toBe(0);
      if (fault === "the target crashes") cluster.crash("b");
      await cluster.advance(TIMEOUT_MS);
      expect(transfer.error).toMatchObject({ name: "TransferError" });
      expect(cluster.eventsOf("a", "LeadershipLost")).toMatchObject([{ reason: "transferFailed" }]);
      expect(jobs).toEqual({ running: new Map([["a", 3]]), starts: 2, mostAtOnce: 1 });
      await cluster.stop();
    },
  );

  test("S92 the job is not interrupted if the target was never told to campaign", async () => {
    const { cluster, jobs } = await ledByA();
    cluster.disk("b").holdSync();
    await cluster.node("a").propose("x");
    const transfer = outcomeOf(cluster.node("a").transferLeadership("b"));
    await cluster.advance(2 * TIMEOUT_MS);
    expect(transfer.error).toMatchObject({
      outcome: "timedOut",
      message: expect.stringContaining("not take over in time"),
    });
    expect(jobs).toEqual({ running: new Map([["a", 2]]), starts: 1, mostAtOnce: 1 });
    cluster.disk("b").releaseSync();
    await cluster.stop();
  });
});

describe("paused elections", () => {
  test("S93 a paused node that alone has the newest entry wins, and hands leadership over", async () => {
    const { cluster } = await ledByA();
    cluster.node("b").pauseElections();
    cluster.network.block("a", "c");
    await cluster.node("a").propose("x");
    cluster.crash("a");
    await cluster.advance(8 * TIMEOUT_MS);
    expect(cluster.eventsOf("b", "LeadershipLost")).toMatchObject([{ reason: "transferred" }]);
    expect([cluster.node("c").metrics.value.role, cluster.run("c").machine.words]).toEqual(["leader", ["x"]]);
    await cluster.stop();
  });

  test("S93 a paused node does not campaign if another node can win", async () => {
    const { cluster } = await ledByA();
    cluster.node("b").pauseElections();
    cluster.crash("a");
    await cluster.advance(8 * TIMEOUT_MS);
    expect([cluster.node("c").metrics.value.role, cluster.eventsOf("b", "PreVoteStarted")]).toEqual(["leader", []]);
    await cluster.stop();
  });

  test("S93 a cluster whose nodes are all paused elects a leader and keeps it", async () => {
    const { cluster, jobs } = await ledByA();
    for (const id of cluster.ids) cluster.node(id).pauseElections();
    cluster.node("a").stepDown();
    await cluster.advance(15 * TIMEOUT_MS);
    expect([jobs.running.size, jobs.starts]).toEqual([1, 2]);
    await cluster.stop();
  });
});

describe("slow disks", () => {
  test.each([
    [[500, 500, 500]],
    [[1500, 1500, 1500]],
    [[5000, 5000, 5000]],
    [[1, 3000, 3000]],
    [[1, 1, 2000, 3000, 4000]],
  ])("S94 nodes whose syncs take %j ms elect a leader and keep it", async (syncsMs) => {
    const cluster = new MemoryCluster({ ids: syncsMs.map((_, i) => `n${i}`), isFounded: false });
    syncsMs.forEach((syncLatencyMs, i) =>
      cluster.disks.set(`n${i}`, new MemoryDisk({ clock: cluster.clock, syncLatencyMs })),
    );
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    const { id, node } = await cluster.leader();
    const write = outcomeOf(node.propose("x", { timeoutMs: 15_000 }));
    await cluster.advance(15_000);
    expect([write.state, cluster.eventsOf(id, "LeadershipLost")]).toEqual(["resolved", []]);
    for (const each of cluster.ids) cluster.crash(each);
  });
});

describe("election timeouts that differ", () => {
  test("S97 a leader with a long timeout keeps its lease, but no longer than its voters have promised", async () => {
    const { cluster, jobs } = await ledByA({ settings: (id) => (id === "a" ? LONG : SHORT) });
    await cluster.advance(5 * TIMEOUT_MS);
    expect(jobs).toMatchObject({ running: new Map([["a", 2]]), starts: 1 });
    cluster.network.isolate("a");
    await (await cluster.leader(["b", "c"])).node.propose("new");
    const read = outcomeOf(cluster.node("a").read("", { consistency: "lease" }));
    await cluster.settle();
    expect([cluster.node("a").metrics.value.role, read.state, jobs.mostAtOnce]).toEqual(["leader", "pending", 1]);
    await cluster.stop();
  });

  test("S97 voters that restart twice with a shorter timeout keep their longer promise, then forget it", async () => {
    const { cluster, jobs } = await ledByA({ settings: LONG });
    for (const id of "bc") await cluster.restart(id, SHORT);
    await cluster.advance(100);
    cluster.network.isolate("a");
    for (const id of "bc") await cluster.restart(id, SHORT);
    const { id } = await cluster.leader(["b", "c"]);
    expect([jobs.mostAtOnce, cluster.disk(id).image.hardState.promiseMs]).toEqual([1, 500]);
    await cluster.stop();
  });

  test("S97 a restarted voter does not vote for itself while its longer promise lasts", async () => {
    const { cluster, jobs } = await ledByA({ settings: (id) => (id === "c" ? SHORT : LONG) });
    cluster.network.isolate("a");
    await cluster.restart("b", SHORT);
    await cluster.leader(["b", "c"]);
    expect(jobs).toMatchObject({ starts: 2, mostAtOnce: 1 });
    await cluster.stop();
  });

  test("S97 a voter gives a longer promise only once the promise is durable", async () => {
    const { cluster } = await ledByA();
    await cluster.restart("b", LONG);
    cluster.disk("b").holdSync();
    const promises = new Set<number>();
    cluster.network.intercept((from, _to, message) => {
      if (from === "b" && "promiseMs" in message) promises.add(message.promiseMs);
      return "deliver";
    });
    await cluster.advance(TIMEOUT_MS);
    expect([...promises]).toEqual([]);
    cluster.disk("b").releaseSync();
    await cluster.settle();
    expect([[...promises], cluster.disk("b").image.hardState.promiseMs]).toEqual([[4000], 4000]);
    await cluster.stop();
  });

  test("S97 the long promise of a removed voter no longer counts", async () => {
    const { cluster, jobs } = await ledByA({
      ids: ["a", "b", "c", "d", "e"],
      settings: (id) => (id < "d" ? LONG : SHORT),
    });
    await cluster.node("a").changeMembership({ remove: ["b", "c"] });
    cluster.network.isolate("a");
    await cluster.leader(["d", "e"]);
    expect(jobs).toMatchObject({ starts: 2, mostAtOnce: 1 });
    await cluster.stop();
  });
});

describe("a suspended machine", () => {
  test("S101 the leader wakes up without a lease, and serves no old state", async () => {
    const { cluster, jobs } = await ledByA();
    const { node, clock } = cluster.run("a");
    await node.read("");
    cluster.network.isolate("a");
    await cluster.settle();
    const wakeUp = clock.suspend();
    await cluster.advance(3000);
    await (await cluster.leader(["b", "c"])).node.propose("new");
    wakeUp();
    const lease = outcomeOf(node.read("", { consistency: "lease" }));
    const stale = outcomeOf(node.read("", { consistency: "stale", maxStalenessMs: 1000 }));
    await cluster.settle();
    expect([lease.state, stale.state, jobs.running.has("a")]).toEqual(["pending", "pending", false]);
    expect(cluster.eventsOf("a", "EventLoopStalled")).toMatchObject([{ stalledMs: 3000 }]);
    await cluster.stop();
  });

  test("S101 a suspension that is shorter than the lease does not interrupt the job", async () => {
    const { cluster, jobs } = await ledByA();
    const wakeUp = cluster.run("a").clock.suspend();
    await cluster.advance(200);
    wakeUp();
    await cluster.advance(2 * TIMEOUT_MS);
    expect(jobs).toMatchObject({ running: new Map([["a", 2]]), starts: 1 });
    await cluster.stop();
  });

  test("S101 a thread that waits between its readings of the two clocks is not taken for one", async () => {
    const { cluster } = await ledByA();
    const { node, clock } = cluster.run("a");
    await node.read("");
    jest.spyOn(clock, "wallTime").mockImplementationOnce(() => {
      cluster.clock.block(20);
      return clock.wallTime();
    });
    expect(node.stalenessMs).toBe(0);
    expect(node.stalenessMs).toBe(20);
    await cluster.stop();
  });
});

describe("the heartbeat interval", () => {
  test("S102 an interval that is too long for the lease is lowered, which keeps the job running", async () => {
    const { cluster, jobs } = await ledByA({ settings: { heartbeatIntervalMs: 250, leaseDriftMargin: 0.5 } });
    cluster.network.setFaults({ delayMs: [20, 20] });
    await cluster.advance(5 * TIMEOUT_MS);
    expect(jobs).toMatchObject({ running: new Map([["a", 2]]), starts: 1 });
    await cluster.stop();
  });
});
