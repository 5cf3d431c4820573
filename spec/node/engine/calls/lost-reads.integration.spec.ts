import { type PeerMessage, TimeoutError } from "../../../../lib/index.js";
import { openTestDatabases, openTestStores } from "../../../../lib/testing/index.js";
import type { Interception, MemoryNetwork } from "../../../../lib/node/transport/memory.js";
import { defined } from "../../../support/defined.js";
import { outcomeOf } from "../../../support/memory-cluster.js";
import { ThreadedCluster } from "../../../support/threaded-cluster.js";

/** Decides the fate of the requests for a read index, or of their replies, by their order. Returns the requests' ids. */
function disturb(network: MemoryNetwork, type: PeerMessage["type"], fateOf: (at: number) => Interception): number[] {
  const ids: number[] = [];
  network.intercept((_from, _to, message) => {
    if (message.type === "forwardRequest" && message.operation === "readIndex") ids.push(message.id);
    const at = message.type === type && "id" in message ? ids.indexOf(message.id) : -1;
    return at < 0 ? "deliver" : fateOf(at);
  });
  return ids;
}

const firstIsLost = (at: number): Interception => (at === 0 ? "drop" : "deliver");

describe.each([false, true])("a follower's read, with isolate: %s,", (isolate) => {
  async function started() {
    const cluster = new ThreadedCluster({ isolate });
    const [leader, { node }] = await cluster.start();
    await cluster.result(leader.node.propose("x"));
    return { cluster, node };
  }

  it.each(["forwardRequest", "forwardReply"] as const)("is sent again if its %s is lost", async (type) => {
    const { cluster, node } = await started();
    const requests = disturb(cluster.network, type, firstIsLost);
    expect(await cluster.result(node.read(""), 1_000)).toEqual(["x"]);
    await cluster.clock.advance(3_000);
    expect(requests).toHaveLength(2);
    await cluster.result(node.stop(), 100); // no call is left to wait for
  });

  it.each([0, 1])("takes the slow reply to request %i, although later requests have left", async (answered) => {
    const { cluster, node } = await started();
    const requests = disturb(cluster.network, "forwardReply", (at) => (at === answered ? { delayMs: 2_000 } : "drop"));
    expect(await cluster.result(node.read(""), 3_000)).toEqual(["x"]);
    expect(requests.length).toBeGreaterThan(2);
  });

  it("never takes the reply to a request that left before it began", async () => {
    const { cluster, node } = await started();
    const requests = disturb(cluster.network, "forwardReply", (at) => (at === 1 ? { delayMs: 1_000 } : "drop"));
    const earlier = node.read("");
    await cluster.until(() => requests.length === 2);
    const later = outcomeOf(node.read(""));
    await cluster.result(earlier);
    await cluster.clock.advance(100);
    expect(later.state).toBe("pending");
  });

  it("shares at most four more requests a second with all other reads, until their time is up", async () => {
    const { cluster, node } = await started();
    const requests = disturb(cluster.network, "forwardRequest", () => "drop");
    const reads = [];
    for (let count = 0; count < 100; count++) {
      reads.push(node.read("", { timeoutMs: 2_000 }).catch((error: unknown) => error));
      await cluster.clock.advance(10);
    }
    await cluster.clock.advance(10_000);
    for (const read of reads) expect(await read).toBeInstanceOf(TimeoutError);
    expect(requests.length).toBeGreaterThan(100);
    expect(requests.length).toBeLessThanOrEqual(100 + 3 * 4);
  });
});

test("a store on a follower answers a read whose request is lost", async () => {
  await using cluster = await openTestStores({ reducer: (sum, add: number) => sum + add, initial: 0 });
  const leader = await cluster.leader();
  await leader.dispatch(1);
  const requests = disturb(cluster.network, "forwardRequest", firstIsLost);
  expect(await defined(cluster.members.find((store) => store !== leader)).read({ timeoutMs: 1_000 })).toBe(1);
  expect(requests).toHaveLength(2);
});

describe("a database on a follower", () => {
  it("answers a query whose request is lost", async () => {
    await using cluster = await openTestDatabases({ migrations: [""], transactions: {}, queries: { one: () => 1 } });
    const leader = await cluster.leader();
    await cluster.advance(1_000);
    const requests = disturb(cluster.network, "forwardRequest", firstIsLost);
    const follower = defined(cluster.members.find((db) => db !== leader));
    expect(await follower.query("one", undefined, { timeoutMs: 1_000 })).toBe(1);
    expect(requests).toHaveLength(2);
  });
});
