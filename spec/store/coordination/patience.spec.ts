import { msgpackCodec } from "../../../lib/base/codec/index.js";
import { createRaftNode, MemoryNetwork, MemoryStorage, withSessions } from "../../../lib/index.js";
import { ManualClock } from "../../support/manual-clock.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { StoreCluster } from "../../support/store-cluster.js";
import { catchWarnings } from "../../support/warnings.js";

test("quick failures of a renewal don't let one silent attempt use up the lock", async () => {
  const cluster = await StoreCluster.started();
  const { id } = await cluster.follower();
  const { store, network } = await cluster.connect({ members: [id], hasState: false });
  const lock = await cluster.run(store.lock("x"));
  cluster.crash(id);
  await cluster.until(() => network.calls.filter(({ call }) => call.type === "claim").length > 4);
  await cluster.start(id);
  const calls = network.calls.length;
  network.fateOf = () => (network.calls.length === calls + 1 ? "loseCall" : "deliver");
  await cluster.clock.advance(10_000);
  expect(lock.held).toBe(true);
});

test("a waiter with a long TTL hears of its turn, although its member is cut off", async () => {
  const cluster = await StoreCluster.started();
  const [leader, follower] = [await cluster.leader(), await cluster.follower()];
  const first = await cluster.run(leader.store.lock("x"));
  const { store } = await cluster.connect({ members: [follower.id, leader.id], hasState: false });
  const next = outcomeOf(store.lock("x", { ttlMs: 3_600_000 }));
  await cluster.clock.advance(100);
  cluster.network.isolate(follower.id);
  await cluster.run(first.release());
  await cluster.until(() => next.value?.held === true, 21_000);
});

test("a codec that refuses the expiry of a session is reported once, and does not end the process", async () => {
  const clock = new ManualClock();
  using warnings = catchWarnings(/RXRAFT_BACKGROUND_FAILED/);
  const codec = msgpackCodec<never>();
  const machine = { apply: () => [], async *snapshot() {}, restore: () => Promise.resolve(), reset: () => undefined };
  const node = createRaftNode({
    id: "a",
    peers: { a: "a" },
    storage: new MemoryStorage(),
    transport: new MemoryNetwork({ clock }).transport(),
    clock,
    stateMachine: withSessions(machine, { resultCodec: codec, sessionTimeoutMs: 1_000 }),
    commandCodec: {
      ...codec,
      encode(command) {
        if (command.type !== "openSession") throw new TypeError("an unknown type");
        return codec.encode(command as never);
      },
    },
  });
  await node.start();
  await clock.advance(2_000);
  // With this codec, only an earlier release stamps the log, and so makes the leader end idle sessions.
  outcomeOf(node.propose({ type: "openSession", wallTime: clock.wallTime(), format: 2 }));
  await clock.advance(3_000);
  expect([...warnings]).toEqual([expect.stringMatching(/commandCodec.*an unknown type/)]);
  expect(node.metrics.value.counters.subscriberErrors).toBe(0);
  outcomeOf(node.stop());
  await clock.advance(100);
});
