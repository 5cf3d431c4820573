import { setMaxListeners } from "node:events";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { MemoryCluster, outcomeOf, type NodeRun } from "../../support/memory-cluster.js";
import { rejectionsReported } from "../../support/unhandled.js";

/** An abort controller that counts the listeners of its signal. */
function countingSignal(): { readonly controller: AbortController; readonly listeners: () => number } {
  const controller = new AbortController();
  let count = 0;
  const add = controller.signal.addEventListener.bind(controller.signal);
  const remove = controller.signal.removeEventListener.bind(controller.signal);
  controller.signal.addEventListener = (...args: Parameters<typeof add>) => {
    count += 1;
    add(...args);
  };
  controller.signal.removeEventListener = (...args: Parameters<typeof remove>) => {
    count -= 1;
    remove(...args);
  };
  return { controller, listeners: () => count };
}

describe("the limits of calls", () => {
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

  test("S60 an answered call removes its listener from the abort signal", async () => {
    await open();
    const follower = defined(cluster.others(leader)[0]);
    const { controller, listeners } = countingSignal();
    const { signal } = controller;
    await leader.node.propose("x", { signal });
    await follower.node.propose("y", { signal });
    for (const consistency of ["linearizable", "lease", "stale"] as const)
      await leader.node.read("", { signal, consistency });
    await follower.node.read("", { signal });
    expect(listeners()).toBe(0);
    controller.abort();
  });

  test("S60 a proposal that is aborted before it is in the log rejects with the abort's reason; a proposal that is aborted later rejects as indeterminate", async () => {
    await open();
    const follower = defined(cluster.others(leader)[0]);
    const before = countingSignal();
    const queued = outcomeOf(leader.node.propose("never", { signal: before.controller.signal }));
    before.controller.abort(new Error("changed my mind"));
    cluster.network.isolate(leader.id);
    const after = countingSignal();
    const appended = outcomeOf(leader.node.propose("perhaps", { signal: after.controller.signal }));
    await cluster.settle();
    after.controller.abort(new Error("enough"));
    await cluster.settle();
    expect(queued).toMatchObject({ state: "rejected", error: new Error("changed my mind") });
    expect(appended).toMatchObject({
      state: "rejected",
      error: { name: "ProposalIndeterminateError", reason: "aborted", cause: new Error("enough") },
    });
    expect([before.listeners(), after.listeners()]).toEqual([0, 0]);
    expect(cluster.eventsOf(leader.id, "ProposalsDropped")).toMatchObject([{ count: 1, reason: "aborted" }]);
    expect(leader.node.metrics.value.pendingProposals).toBe(0);
    cluster.network.heal();
    await cluster.leader();
    await cluster.advance(500);
    expect(follower.machine.words).not.toContain("never");
    expect(leader.node.metrics.value.pendingProposals).toBe(0);
  });

  test("S60 a signal that is already aborted prevents the call", async () => {
    await open();
    const signal = AbortSignal.abort("too late");
    const events = cluster.events(leader.id).length;
    await expect(leader.node.propose("x", { signal })).rejects.toBe("too late");
    await expect(leader.node.read("", { signal })).rejects.toBe("too late");
    await cluster.settle();
    expect(cluster.events(leader.id)).toHaveLength(events);
  });

  test("S60 the `timeoutMs` of a call replaces the node's `requestTimeoutMs`, and a result after the timeout is dropped", async () => {
    await open({ requestTimeoutMs: 5_000 });
    for (const { id } of cluster.others(leader)) cluster.disk(id).holdSync();
    cluster.disk(leader.id).holdSync();
    const short = outcomeOf(leader.node.propose("short", { timeoutMs: 50 }));
    const long = outcomeOf(leader.node.propose("long"));
    await cluster.advance(49);
    expect(short.state).toBe("pending");
    await cluster.advance(1);
    expect(short).toMatchObject({
      state: "rejected",
      error: { name: "ProposalIndeterminateError", reason: "timeout" },
    });
    for (const id of cluster.ids) cluster.disk(id).releaseSync();
    await cluster.settle();
    expect(long).toMatchObject({ state: "resolved", value: { value: 2 } });
    expect(leader.machine.words).toEqual(["short", "long"]);
    expect(short.state).toBe("rejected");
    expect(leader.node.metrics.value).toMatchObject({
      pendingProposals: 0,
      counters: { proposalsAccepted: 2, proposalsCommitted: 1, proposalsDropped: 1 },
    });
  });

  test("S60 calls that are refused at the limit leave no listener on their signal, which may be aborted later", async () => {
    await open({ maxPendingProposals: 1, maxPendingReads: 1 });
    const { controller, listeners } = countingSignal();
    const { signal } = controller;
    const proposals = [1, 2, 3].map((i) => outcomeOf(leader.node.propose(`x${i}`, { signal })));
    const reads = [1, 2, 3].map(() => outcomeOf(leader.node.read("", { signal })));
    await cluster.settle();
    expect([...proposals, ...reads].map(({ state }) => state)).toEqual([
      "resolved",
      "rejected",
      "rejected",
      "resolved",
      "rejected",
      "rejected",
    ]);
    expect(listeners()).toBe(0);
    controller.abort();
    await cluster.settle();
  });

  test("S60 ten thousand aborted calls no longer count towards the limit, so ten thousand others are accepted", async () => {
    await open({ maxPendingProposals: 10_000 });
    cluster.network.isolate(leader.id);
    const controller = new AbortController();
    setMaxListeners(0, controller.signal);
    const aborted = Array.from({ length: 10_000 }, () =>
      outcomeOf(leader.node.propose("x", { signal: controller.signal })),
    );
    controller.abort();
    cluster.network.heal();
    await cluster.settle();
    const others = await Promise.all(Array.from({ length: 10_000 }, () => leader.node.propose("y")));
    expect(others).toHaveLength(10_000);
    expect(aborted.every(({ state }) => state === "rejected")).toBe(true);
    expect(leader.machine.words).not.toContain("x");
  });

  test("a command above maxCommandBytes is refused on every node, and delays no other command", async () => {
    await open({ maxCommandBytes: 100 });
    for (const id of cluster.ids) {
      const { node } = cluster.run(id);
      await expect(node.propose("x".repeat(200))).rejects.toMatchObject({
        name: "CommandTooLargeError",
        bytes: 202,
        maxCommandBytes: 100,
      });
      await expect(node.propose("x".repeat(98))).resolves.toMatchObject({ term: leader.node.metrics.value.term });
    }
    await expect(leader.node.propose("x".repeat(200))).rejects.toThrow(
      "the command has 202 bytes, and maxCommandBytes allows 100; split it, or raise maxCommandBytes on every node",
    );
  });

  test("S79 proposals above the limit get an OverloadedError at once, and the others are committed", async () => {
    await open({ maxPendingProposals: 500 });
    const outcomes = Array.from({ length: 20_000 }, (_, i) => outcomeOf(leader.node.propose(`x${i}`)));
    await cluster.settle();
    expect(outcomes.slice(0, 500).every(({ state }) => state === "resolved")).toBe(true);
    expect(outcomes.slice(500).every(({ error }) => error instanceof Error && error.name === "OverloadedError")).toBe(
      true,
    );
    expect(outcomes[500]?.error).toMatchObject({ resource: "maxPendingProposals", limit: 500 });
  });

  long(test)("S79 a flood of proposals at every node for ten election timeouts doesn't change the leader", async () => {
    await open({ maxPendingProposals: 200, maxPendingReads: 50, maxUncommittedBytes: 4_000 });
    let overloaded = 0;
    for (let wave = 0; wave < 100; wave += 1) {
      for (const id of cluster.ids) {
        const count = (outcome: Promise<unknown>): void =>
          void outcome.catch(
            (error: unknown) => (overloaded += error instanceof Error && error.name === "OverloadedError" ? 1 : 0),
          );
        for (let i = 0; i < 300; i += 1) count(cluster.node(id).propose("x"));
        for (let i = 0; i < 60; i += 1) count(cluster.node(id).read(""));
      }
      await cluster.advance(100);
    }
    expect(overloaded).toBeGreaterThan(10_000);
    expect(cluster.eventsOf(leader.id, "LeadershipLost")).toEqual([]);
    for (const { id } of cluster.others(leader)) expect(cluster.eventsOf(id, "ElectionStarted")).toEqual([]);
    expect(leader.node.metrics.value).toMatchObject({ role: "leader", pendingProposals: 0 });
    await expect(leader.node.propose("after")).resolves.toMatchObject({ term: leader.node.metrics.value.term });
  });
});
