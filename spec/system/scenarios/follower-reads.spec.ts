import { defined } from "../../support/defined.js";
import { MemoryCluster, outcomeOf, type NodeRun } from "../../support/memory-cluster.js";

describe("S55 a read on a follower", () => {
  let cluster: MemoryCluster;
  let leader: NodeRun;
  let follower: NodeRun;
  beforeEach(async () => {
    cluster = await MemoryCluster.started();
    leader = await cluster.leader();
    follower = defined(cluster.others(leader)[0]);
    await cluster.advance(300);
  });
  afterEach(() => cluster.stop());

  test("is answered from the follower's own state machine, once the follower has applied the leader's read index", async () => {
    cluster.network.intercept((_from, to, message) =>
      to === follower.id && (message.type === "append" || message.type === "heartbeat") ? "drop" : "deliver",
    );
    await leader.node.propose("x");
    const read = outcomeOf(follower.node.read(""));
    await cluster.settle();
    expect([read.state, follower.machine.words]).toEqual(["pending", []]);
    cluster.network.intercept(null);
    await cluster.advance(300);
    expect(read).toMatchObject({ state: "resolved", value: ["x"] });
    expect(cluster.eventsOf(follower.id, "ReadServed")).toMatchObject([{ mode: "linearizable", count: 1 }]);
    expect(cluster.eventsOf(leader.id, "ReadServed")).toEqual([]); // the leader gave a read index, not a result
  });

  test("gets no read index from a leader that can't confirm its leadership", async () => {
    await leader.node.changeMembership({ demote: [follower.id] }); // a voter's request would be the confirmation
    cluster.network.block(leader.id, defined(cluster.others(leader)[1]).id);
    const read = outcomeOf(follower.node.read("", { timeoutMs: 100 }));
    await cluster.advance(100);
    expect(read).toMatchObject({ state: "rejected", error: { name: "TimeoutError" } });
  });

  test("sets `stalenessMs` to 0, unless it is a stale read; `stalenessMs` is infinite at first, and grows between reads", async () => {
    expect(follower.node.stalenessMs).toBe(Infinity);
    await follower.node.read("");
    expect(follower.node.stalenessMs).toBe(0);
    await cluster.advance(70);
    await follower.node.read("", { consistency: "stale" });
    expect(follower.node.stalenessMs).toBe(70);
    expect(cluster.create("c").node.stalenessMs).toBe(Infinity);
    cluster.runs.pop();
  });

  test("sends no message if the follower's state is recent enough for `maxStalenessMs`, and asks the leader otherwise", async () => {
    await follower.node.read("");
    await leader.node.propose("x");
    await cluster.advance(50);
    cluster.network.isolate(follower.id);
    await expect(follower.node.read("", { consistency: "stale", maxStalenessMs: 50 })).resolves.toEqual(["x"]);
    cluster.network.heal();
    await cluster.advance(200);
    const served = (): (string | number)[][] =>
      cluster.eventsOf(follower.id, "ReadServed").map(({ mode, count }) => [mode, count]);
    const before = served().length;
    await expect(follower.node.read("", { consistency: "stale", maxStalenessMs: 50 })).resolves.toEqual(["x"]);
    await cluster.settle();
    expect(served().slice(before)).toEqual([["linearizable", 1]]);
    expect(follower.node.stalenessMs).toBe(0);
  });

  test.each([0, 50, NaN])(
    "with a `maxStalenessMs` of %d is refused if the follower can't prove that its state is recent enough",
    async (maxStalenessMs) => {
      await follower.node.read("");
      await cluster.advance(60);
      cluster.network.isolate(follower.id);
      const read = outcomeOf(follower.node.read("", { consistency: "stale", maxStalenessMs, timeoutMs: 5_000 }));
      await cluster.advance(5_000);
      expect(read).toMatchObject({
        state: "rejected",
        error: { name: expect.stringMatching(/^(NotLeaderError|TimeoutError)$/) },
      });
      await expect(follower.node.read("", { consistency: "stale" })).resolves.toEqual([]);
    },
  );

  test("is linearizable if a lease read is requested; on the leader, a lease read sends no message", async () => {
    await leader.node.propose("x");
    cluster.network.isolate(leader.id);
    await expect(leader.node.read("", { consistency: "lease" })).resolves.toEqual(["x"]);
    await cluster.advance(450);
    const late = outcomeOf(leader.node.read("", { consistency: "lease" }));
    await cluster.settle();
    expect(late.state).toBe("pending"); // the lease has expired, so the read needs a round of heartbeats
    cluster.network.heal();
    await cluster.advance(500);
    expect(late).toMatchObject({ state: "resolved", value: ["x"] });
    await expect(follower.node.read("", { consistency: "lease" })).resolves.toEqual(["x"]);
  });
});
