import { MemoryDisk } from "../../lib/node/storage/memory.js";
import { MemoryCluster } from "../support/memory-cluster.js";

describe("the first start and the restarts of a cluster", () => {
  test("a state machine is reset, then restored from the snapshot, then gets the rest of the log", async () => {
    const cluster = await MemoryCluster.started({ ids: ["a"] });
    const { node } = await cluster.leader();
    for (const word of ["x", "y", "z"]) await node.propose(word);
    await cluster.stop();
    await cluster.compact("a", 4);
    const { machine, events } = cluster.create("a");
    machine.words = ["of an earlier run"];
    await cluster.node("a").start();
    expect([machine.resets, machine.words]).toEqual([1, ["x", "y", "z"]]);
    expect(events[0]).toMatchObject({ type: "NodeStarted", snapshot: { index: 4 } });
    await cluster.leader();
    expect(machine.words).toEqual(["x", "y", "z"]);
    await cluster.stop();
  });

  test("a restart uses the configuration in the log and ignores `peers`", async () => {
    const cluster = await MemoryCluster.started({ ids: ["a"] });
    await cluster.leader();
    await cluster.stop();
    const before = { hardState: cluster.disk("a").image.hardState, entries: [...cluster.disk("a").image.entries] };
    const { node, events } = cluster.create("a", { peers: { a: "elsewhere:1", b: "b:1", c: "c:1" } });
    let written = 0;
    const submit = jest.spyOn(cluster.disk("a"), "submit").mockImplementation(() => {
      written += 1;
      return new Promise<void>(() => undefined);
    });
    await node.start();
    expect(written).toBe(1); // the only voter campaigns, and writes its term and vote
    expect(events[0]).toMatchObject({ type: "NodeStarted", configuration: { voters: ["a"] } });
    expect({ hardState: cluster.disk("a").image.hardState, entries: [...cluster.disk("a").image.entries] }).toEqual(
      before,
    );
    submit.mockRestore();
    cluster.crash("a");
  });

  test("a restart applies the log again", async () => {
    const cluster = await MemoryCluster.started();
    const leader = await cluster.leader();
    for (const word of ["x", "y"]) await leader.node.propose(word);
    for (const id of cluster.ids) cluster.crash(id);
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    await cluster.leader();
    await cluster.advance(300);
    for (const id of cluster.ids) expect(cluster.run(id).machine.words).toEqual(["x", "y"]);
    await cluster.stop();
  });

  test("a founder that has missed the founding gets the log from the leader", async () => {
    const cluster = new MemoryCluster();
    await cluster.start("a");
    await cluster.start("b");
    cluster.disks.set("c", new MemoryDisk({ clock: cluster.clock, incarnation: 3 }));
    const { machine } = await cluster.start("c");
    await cluster.leader(["a", "b"]);
    await cluster.node("a").propose("x");
    await cluster.advance(300);
    expect(machine.words).toEqual(["x"]);
    expect(cluster.events("c")[0]).toMatchObject({ type: "NodeStarted", role: "learner" });
    expect(cluster.eventsOf("c", "RoleChanged")[0]).toMatchObject({
      from: "learner",
      to: "follower",
      reason: "membership",
    });
    await cluster.stop();
  });
});
