import { ofType } from "../../lib/index.js";
import { FakeNode } from "../../lib/testing/index.js";
import { defined } from "../support/defined.js";
import { MemoryCluster } from "../support/memory-cluster.js";

describe("NewLeader names the last leader that the node knew", () => {
  test("after a transfer, after a crash, and when the same leader is back", async () => {
    const cluster = await MemoryCluster.started();
    const first = await cluster.leader();
    const [second, witness] = [defined(cluster.others(first)[0]), defined(cluster.others(first)[1])];
    await first.node.transferLeadership(second.id);
    await cluster.advance(200);
    cluster.network.isolate(witness.id);
    await cluster.until(() => witness.node.metrics.value.leaderId === null);
    cluster.network.heal();
    await cluster.until(() => witness.node.metrics.value.leaderId !== null);
    cluster.crash(second.id);
    const third = await cluster.leader();
    expect(cluster.eventsOf(witness.id, "NewLeader").map((event) => [event.previousLeaderId, event.leaderId])).toEqual([
      [null, first.id],
      [first.id, second.id],
      [second.id, second.id],
      [second.id, third.id],
    ]);
  });

  test("on a fake node, too", () => {
    const node = new FakeNode();
    const previous: (string | null)[] = [];
    node.events.pipe(ofType("NewLeader")).subscribe(({ previousLeaderId }) => previous.push(previousLeaderId));
    node.becomeLeader();
    node.loseLeadership();
    node.emit("NewLeader", { leaderId: "b" });
    node.emit("LeaderLost", { previousLeaderId: "b" });
    node.becomeLeader();
    expect(previous).toEqual([null, "a", "b"]);
  });
});
