import { defined } from "../../support/defined.js";
import { MemoryCluster, type NodeRun, type Outcome, outcomeOf } from "../../support/memory-cluster.js";
import { rejectionsReported } from "../../support/unhandled.js";

describe("stopping a node", () => {
  let cluster: MemoryCluster;
  let leader: NodeRun;
  const open = async (settings = {}): Promise<void> => {
    cluster = await MemoryCluster.started({ settings });
    leader = await cluster.leader();
    await cluster.advance(300);
  };
  afterEach(async () => {
    await cluster.stop();
    await rejectionsReported();
  });

  test("S61 a node that stops commits and answers the proposals that the node has accepted", async () => {
    await open();
    const outcomes = Array.from({ length: 100 }, (_, i) => outcomeOf(leader.node.propose(`x${i}`)));
    const stopped = leader.node.stop();
    await expect(leader.node.propose("later")).rejects.toMatchObject({ name: "StoppedError", state: "stopping" });
    await stopped;
    expect(outcomes.every(({ state }) => state === "resolved")).toBe(true);
    expect(leader.machine.words).toHaveLength(100);
    const last = cluster.events(leader.id).map(({ type }) => type);
    expect(last.slice(-1)).toEqual(["NodeStopped"]);
    expect(last.indexOf("LeadershipLost")).toBeGreaterThan(last.lastIndexOf("ProposalsCommitted"));
    expect(leader.ended).toBe("complete");
    expect(leader.node.metrics.value).toMatchObject({
      runningState: "stopped",
      role: "follower",
      leadership: null,
      leaderId: null,
      pendingProposals: 0,
      replication: {},
    });
  });

  test("S61 a node that stops rejects calls that don't finish within `drainTimeoutMs`: proposals as indeterminate, reads with a StoppedError", async () => {
    await open({ drainTimeoutMs: 150, requestTimeoutMs: 60_000 });
    cluster.network.isolate(leader.id);
    const proposal = outcomeOf(leader.node.propose("x"));
    const read = outcomeOf(leader.node.read(""));
    await cluster.settle();
    const stopped = outcomeOf(leader.node.stop());
    await cluster.advance(149);
    expect([proposal.state, stopped.state]).toEqual(["pending", "pending"]);
    await cluster.advance(1);
    expect(stopped.state).toBe("resolved");
    expect(proposal).toMatchObject({
      state: "rejected",
      error: { name: "ProposalIndeterminateError", reason: "stopped" },
    });
    expect(read).toMatchObject({ state: "rejected", error: { name: "StoppedError" } });
    expect(cluster.eventsOf(leader.id, "ProposalsDropped")).toMatchObject([{ count: 1, reason: "indeterminate" }]);
  });

  test("S61 a follower that stops waits for the proposals that it has forwarded, and answers them", async () => {
    await open();
    cluster.network.setFaults({ delayMs: [20, 20] });
    const follower = defined(cluster.others(leader)[0]);
    const outcome = outcomeOf(follower.node.propose("x"));
    const stopped = outcomeOf(follower.node.stop());
    await cluster.advance(200);
    expect(outcome).toMatchObject({ state: "resolved", value: { value: 1 } });
    expect(stopped.state).toBe("resolved");
  });

  test.each(["times out", "is aborted"])(
    "S61 a follower that stops waits no longer after its last forwarded proposal %s",
    async (event) => {
      await open({ drainTimeoutMs: 5_000 });
      const follower = defined(cluster.others(leader)[0]);
      cluster.network.intercept((_from, _to, { type }) => (type === "forwardReply" ? "drop" : "deliver"));
      const controller = new AbortController();
      const timeoutMs = event === "times out" ? 100 : 60_000;
      const outcome = outcomeOf(follower.node.propose("x", { timeoutMs, signal: controller.signal }));
      await cluster.settle();
      const stopped = outcomeOf(follower.node.stop());
      await cluster.advance(99);
      expect([outcome.state, stopped.state]).toEqual(["pending", "pending"]);
      if (event === "is aborted") controller.abort();
      await cluster.advance(1);
      expect([outcome.state, stopped.state]).toEqual(["rejected", "resolved"]);
    },
  );

  test("S61 a node that stops does not wait for an aborted proposal, although its entry is in the log", async () => {
    await open({ drainTimeoutMs: 5_000, requestTimeoutMs: 60_000 });
    cluster.network.isolate(leader.id);
    const controllers = [new AbortController(), new AbortController()];
    for (const { signal } of controllers) void outcomeOf(leader.node.propose("x", { signal }));
    await cluster.until(() => leader.node.metrics.value.role !== "leader");
    controllers[0]?.abort();
    const stopped = outcomeOf(leader.node.stop());
    await cluster.settle();
    expect(stopped.state).toBe("pending");
    controllers[1]?.abort();
    await cluster.settle();
    expect(stopped.state).toBe("resolved");
  });

  test("S61 a leader that stops refuses new forwarded calls, so that the stop ends", async () => {
    await open({ drainTimeoutMs: 1_000 });
    const follower = defined(cluster.others(leader)[0]);
    cluster.network.isolate(leader.id);
    void outcomeOf(leader.node.propose("x"));
    await cluster.settle();
    const stopped = outcomeOf(leader.node.stop());
    await cluster.settle();
    cluster.network.heal();
    const forwarded = outcomeOf(follower.node.propose("y"));
    await cluster.settle();
    expect(forwarded).toMatchObject({
      state: "rejected",
      error: { name: "StoppedError", state: "stopping (the leader)" },
    });
    await cluster.advance(500);
    expect(stopped.state).toBe("resolved");
    expect(leader.machine.words).toEqual(["x"]);
  });

  test("S61 a second stop does nothing", async () => {
    await open();
    const first = leader.node.stop();
    const second = leader.node.stop();
    await Promise.all([first, second]);
    const count = cluster.events(leader.id).length;
    await leader.node.stop();
    expect(cluster.events(leader.id)).toHaveLength(count);
    expect(cluster.eventsOf(leader.id, "NodeStopped")).toHaveLength(1);
  });

  test("S61 a stopped node can start again on the same disk with all its data", async () => {
    await open();
    for (const word of ["x", "y"]) await leader.node.propose(word);
    const { term, lastLog } = leader.node.metrics.value;
    await Promise.all(cluster.ids.map((id) => cluster.node(id).stop()));
    const again = await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    expect(again.find(({ id }) => id === leader.id)?.events[0]).toMatchObject({
      type: "NodeStarted",
      seq: 1,
      term,
      lastLog,
    });
    leader = await cluster.leader();
    await expect(leader.node.read("")).resolves.toEqual(["x", "y"]);
    await expect(leader.node.propose("z")).resolves.toMatchObject({ value: 3 });
  });

  test("S61 the other nodes go on without a stopped node, and accept it again after its restart", async () => {
    await open();
    await leader.node.propose("x");
    await leader.node.stop();
    const next = await cluster.leader(cluster.others(leader).map(({ id }) => id));
    await next.node.propose("y");
    await cluster.start(leader.id);
    await cluster.advance(500);
    expect(cluster.run(leader.id).machine.words).toEqual(["x", "y"]);
    expect(next.node.metrics.value.leadership).not.toBeNull();
  });

  test("S61 a node that stops publishes all pending events before its event stream ends", async () => {
    await open();
    const { node } = leader;
    const read = outcomeOf(node.read("", { consistency: "stale" })); // the ReadServed event waits for the next turn
    await node.stop();
    expect(read.state).toBe("resolved");
    expect(cluster.eventsOf(leader.id, "ReadServed")).toMatchObject([{ mode: "stale", count: 1 }]);
    expect(node.metrics.value.counters.readsServed).toBe(1);
  });
});

describe("stopping a node during a change of the voters", () => {
  let cluster: MemoryCluster;
  let leader: NodeRun;
  let other: NodeRun;
  const open = async (ids: readonly string[]): Promise<void> => {
    cluster = await MemoryCluster.started({ ids });
    leader = await cluster.leader();
    other = defined(cluster.others(leader)[0]);
    cluster.network.setFaults({ delayMs: [5, 5] });
    await cluster.advance(300);
  };
  afterEach(() => cluster.stop());

  /** Stops the node as soon as it has a joint configuration. Returns the outcome of `stop()`. */
  const stopWhenJoint = ({ node }: NodeRun): Outcome<void> =>
    outcomeOf(
      new Promise((resolve) =>
        node.events.subscribe((event) => {
          if (event.type === "MembershipAppended" && event.joint) resolve(node.stop());
        }),
      ),
    );

  test.each(["leader", "follower"])("a %s that is being removed leaves the other node able to lead", async (role) => {
    await open(["a", "b"]);
    const [leaving, staying] = role === "leader" ? [leader, other] : [other, leader];
    const stopped = stopWhenJoint(leaving);
    const change = outcomeOf(other.node.changeMembership({ remove: [leaving.id] }));
    await cluster.advance(100);
    expect(stopped.state).toBe("resolved");
    if (staying === other) expect(change.state).toBe("resolved");
    expect(staying.node.metrics.value.role).toBe("leader");
    expect(staying.node.metrics.value.membership.committed).toMatchObject({ voters: [staying.id], votersOutgoing: [] });
  });

  test("a follower that stays a voter stores the final configuration first", async () => {
    await open(["a", "b", "c"]);
    const stopped = stopWhenJoint(other);
    const change = outcomeOf(leader.node.changeMembership({ remove: [defined(cluster.others(leader)[1]).id] }));
    await cluster.advance(100);
    expect([stopped.state, change.state]).toEqual(["resolved", "resolved"]);
  });

  test("a leader waits for a change that begins while it hands over", async () => {
    await open(["a", "b", "c"]);
    const [removed, successor] = [other, defined(cluster.others(leader)[1])];
    removed.node.pauseElections();
    await cluster.advance(200);
    // The successor lacks an entry, so the transfer lasts until the change has begun.
    cluster.disk(successor.id).holdSync();
    const write = outcomeOf(leader.node.propose("x"));
    await cluster.until(() => write.state === "resolved");
    outcomeOf(leader.node.changeMembership({ demote: [removed.id] }));
    const stopped = outcomeOf(leader.node.stop());
    await cluster.advance(50);
    // The joint configuration needs the leader's disk, so it is not committed when the successor campaigns.
    cluster.disk(leader.id).holdSync();
    cluster.disk(successor.id).releaseSync();
    await cluster.advance(50);
    cluster.disk(leader.id).releaseSync();
    await cluster.advance(200);
    expect(stopped.state).toBe("resolved");
    expect(successor.node.metrics.value.membership.committed).toMatchObject({
      learners: [removed.id],
      votersOutgoing: [],
    });
  });

  test("a removed follower stops at once", async () => {
    await open(["a", "b", "c"]);
    const change = outcomeOf(leader.node.changeMembership({ remove: [other.id] }));
    await cluster.until(() => change.state === "resolved");
    const stopped = outcomeOf(other.node.stop());
    await cluster.settle();
    expect(stopped.state).toBe("resolved");
  });

  test("a change that can't end delays the stop by `drainTimeoutMs` and no longer", async () => {
    await open(["a", "b", "c"]);
    cluster.network.intercept((_from, _to, { type }) => (type === "append" ? "drop" : "deliver"));
    outcomeOf(leader.node.changeMembership({ remove: [other.id] }, { force: true }));
    await cluster.settle();
    const stopped = outcomeOf(leader.node.stop());
    await cluster.advance(1_999);
    expect(stopped.state).toBe("pending");
    await cluster.advance(1);
    expect(stopped.state).toBe("resolved");
  });
});
