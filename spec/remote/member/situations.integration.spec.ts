/** Situations that have broken the clients of etcd, Consul, ZooKeeper, Hazelcast and Kubernetes. */
import { msgpackCodec } from "../../../lib/base/codec/index.js";
import { LockLostError, ofType, whileHolding } from "../../../lib/index.js";
import { patched } from "../../../lib/base/codec/patch.js";
import type { Frame } from "../../../lib/remote/member/protocol.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { StoreCluster, type Words } from "../../support/store-cluster.js";

const TTL_MS = 10_000;

test("1. a waiter whose claim has expired is not told that it holds the lock, and queues again", async () => {
  const cluster = await StoreCluster.started();
  const [holder, waiter, other] = [await cluster.connect(), await cluster.connect(), await cluster.connect()];
  const first = await cluster.run(holder.store.lock("x"));
  const waiting = outcomeOf(waiter.store.lock("x"));
  await cluster.clock.advance(100);
  const resume = waiter.clock.pause();
  waiter.network.isUp = false;
  await cluster.clock.advance(TTL_MS + 5_000);
  expect(await cluster.queueOf("x")).toEqual(["1"]);

  await cluster.run(first.release());
  const second = await cluster.run(other.store.lock("x"));
  waiter.network.isUp = true;
  resume();
  await cluster.clock.advance(1_000);
  expect(waiting.state).toBe("pending");
  expect(await cluster.queueOf("x")).toEqual(["3", "2"]);

  await cluster.run(second.release());
  await cluster.clock.advance(100);
  expect(waiting.value?.fencingToken).toBeGreaterThan(second.fencingToken);
});

test("2. if the holder's packets vanish, its signal aborts before anybody else gets the lock", async () => {
  const cluster = await StoreCluster.started();
  const [holder, waiter] = [await cluster.connect(), await cluster.connect()];
  const lock = await cluster.run(holder.store.lock("x"));
  const waiting = outcomeOf(waiter.store.lock("x"));
  holder.network.isUp = false;

  expect(await cluster.until(() => lock.signal.aborted)).toBe(0.8 * TTL_MS);
  expect(lock.signal.reason).toBeInstanceOf(LockLostError);
  expect(String(lock.signal.reason)).toMatch(/no renewal was confirmed for 8000 ms \(a: .*; b: no answer within/);
  const marginMs = await cluster.until(() => waiting.state === "resolved");
  expect(marginMs).toBeGreaterThanOrEqual(0.2 * TTL_MS);
  expect(marginMs).toBeLessThanOrEqual(0.2 * TTL_MS + 300);
});

test("3. if the leader is killed while a lock is held, the holder, its token and the queue stay", async () => {
  const cluster = await StoreCluster.started();
  const { id } = await cluster.leader();
  const members = [id, ...cluster.ids.filter((other) => other !== id)];
  const [holder, ...waiters] = [
    await cluster.connect({ members }),
    await cluster.connect({ members }),
    await cluster.connect({ members }),
  ];
  const lock = await cluster.run(holder.store.lock("x"));
  for (const { store } of waiters) {
    outcomeOf(store.lock("x"));
    await cluster.clock.advance(10);
  }
  await cluster.clock.advance(TTL_MS / 3 - 100); // the renewals are due during the election

  cluster.crash(id);
  await cluster.clock.advance(3 * TTL_MS);
  expect(lock.held).toBe(true);
  expect(await cluster.queueOf("x")).toEqual(["1", "2", "3"]);
  await expect(cluster.run(holder.store.dispatch("still mine", { lock }))).resolves.toMatchObject({ value: 1 });
});

test("4. a leader that stalls, is replaced and wakes up with overdue timers ends no renewed claim", async () => {
  const cluster = await StoreCluster.started();
  const old = await cluster.leader();
  const holder = await cluster.connect({ members: cluster.ids.filter((id) => id !== old.id) });
  const lock = await cluster.run(holder.store.lock("x"));
  await cluster.clock.advance(500);
  const [stale] = old.service.coordinationService.tables.locks.claims();
  const resume = old.clock.pause();
  cluster.network.isolate(old.id);
  await cluster.clock.advance(3 * TTL_MS);

  resume();
  cluster.network.heal();
  await cluster.clock.advance(2_000);
  // Even an expiry that the old leader has decided on before its stall is void.
  const { name, id, index } = defined(stale);
  await cluster.run(
    old.store.node.propose({ type: "locks", format: 2, steps: [{ type: "expire", name, id, index }] } as never),
  );
  await cluster.clock.advance(TTL_MS);
  expect(lock.held).toBe(true);
  expect(await cluster.queueOf("x")).toEqual(["1"]);
});

test("5. a dead holder's lock passes on after about one TTL, although leaders change more often", async () => {
  const cluster = await StoreCluster.started();
  const [holder, waiter] = [await cluster.connect(), await cluster.connect()];
  await cluster.run(holder.store.lock("x"));
  const waiting = outcomeOf(waiter.store.lock("x"));
  cluster.kill(holder);

  const killedAt = cluster.clock.now();
  let changes = 0;
  for (; waiting.state === "pending" && changes < 20; changes += 1) {
    await cluster.run((await cluster.leader()).store.node.transferLeadership());
    await cluster.clock.advance(1_000);
  }
  expect(changes).toBeGreaterThanOrEqual(9);
  expect(cluster.clock.now() - killedAt).toBeLessThanOrEqual(TTL_MS + 2_000);
});

test.each([3_600_000, -3_600_000])(
  "6. if the leader's wall clock jumps by %d ms, no claim, session or key ends early or late",
  async (jumpMs) => {
    const cluster = await StoreCluster.started({ sessions: { sessionTimeoutMs: 20_000 } });
    const leader = await cluster.leader();
    const [living, dead] = [await cluster.connect({ members: [leader.id] }), await cluster.connect()];
    const expired: number[] = [];
    leader.store.events.pipe(ofType("SessionExpired")).subscribe(() => expired.push(cluster.clock.now()));
    const lock = await cluster.run(living.store.lock("kept"));
    await cluster.run(dead.store.lock("left"));
    const first = await cluster.run(dead.store.dispatch("once", { key: "k" }));
    cluster.kill(dead);
    const killedAt = cluster.clock.now();

    leader.clock.wallOffsetMs = jumpMs;
    await cluster.run(leader.store.dispatch("with the wrong time"));
    await cluster.clock.advance(TTL_MS - 500);
    expect(await cluster.queueOf("left")).toEqual(["2"]);
    await cluster.clock.advance(2_000);
    expect(await cluster.queueOf("left")).toEqual([]);
    await cluster.clock.advance(15_000);
    expect(expired).toHaveLength(1);
    expect(Math.abs(defined(expired[0]) - killedAt - 21_500)).toBeLessThanOrEqual(1_500);
    expect(lock.held).toBe(true);
    expect(await cluster.run(living.store.dispatch("once", { key: "k" }))).toEqual(first);
  },
);

long(test.each([5_000, 30_000, 600_000]))(
  "7. if the whole cluster is down for %d ms, a job never runs twice at once, and afterwards runs once",
  async (downMs) => {
    const cluster = await StoreCluster.started();
    const running = new Set<number>();
    const errors = new Set<string>();
    let mostAtOnce = 0;
    for (let i = 0; i < 3; i += 1) {
      const { store } = await cluster.connect({ hasState: false });
      const job = () => {
        mostAtOnce = Math.max(mostAtOnce, running.add(i).size);
        return () => void running.delete(i);
      };
      whileHolding(store, "job", job, { onError: (error) => errors.add((error as Error).name) });
    }
    await cluster.clock.advance(1_000);
    expect(running.size).toBe(1);

    for (const id of cluster.ids) cluster.crash(id);
    await cluster.clock.advance(downMs);
    expect(running.size).toBe(downMs < 0.8 * TTL_MS ? 1 : 0);
    for (const id of cluster.ids) await cluster.start(id);
    await cluster.clock.advance(TTL_MS + 5_000);
    expect({ running: running.size, mostAtOnce }).toEqual({ running: 1, mostAtOnce: 1 });
    expect([...errors]).toEqual(downMs < 0.8 * TTL_MS ? [] : ["LockLostError", "TimeoutError"]);
  },
);

test.each(["a member", "a client"])(
  "8. of two calls for one lock in %s, the second waits for the first",
  async (kind) => {
    const cluster = await StoreCluster.started();
    const { store } = kind === "a member" ? await cluster.follower() : await cluster.connect();
    const [first, second] = [outcomeOf(store.lock("x")), outcomeOf(store.lock("x"))];
    await cluster.clock.advance(2 * TTL_MS);
    expect([first.value?.held, second.state]).toEqual([true, "pending"]);

    await cluster.run(defined(first.value).release());
    await cluster.clock.advance(50);
    expect([first.value?.held, second.value?.held]).toEqual([false, true]);
  },
);

describe("9. a request for a lock takes effect, but its answer is lost", () => {
  test("the retry finds the same claim", async () => {
    const cluster = await StoreCluster.started();
    const { store, network } = await cluster.connect();
    network.fateOf = (_, member) => (member === "a" ? "loseAnswer" : "deliver");
    const lock = await cluster.run(store.tryLock("x"));
    expect(lock?.held).toBe(true);
    expect(network.calls.map(({ member }) => member)).toEqual(["a", "b"]);
    expect(await cluster.queueOf("x")).toEqual(["1"]);
  });

  test.each([
    ["at once", "loseAnswer", 100],
    ["within a TTL, if its release is lost too", "loseCall", TTL_MS],
  ] as const)("if the caller gives up, the lock is free %s", async (_, fateOfRelease, limitMs) => {
    const cluster = await StoreCluster.started();
    const { store, network } = await cluster.connect();
    network.fateOf = ({ type }) => (type === "claim" ? "loseAnswer" : fateOfRelease);
    await expect(cluster.run(store.lock("x", { timeoutMs: 500 }))).rejects.toThrow("lock did not finish within 500 ms");
    await cluster.clock.advance(limitMs);
    expect(await cluster.queueOf("x")).toEqual([]);
  });
});

test("10. if a stream's member is cut off, the client is stale within seconds, then live through another", async () => {
  const cluster = await StoreCluster.started();
  const { store } = await cluster.connect();
  const connections: string[] = [];
  store.connection.subscribe((connection) => connections.push(connection));
  cluster.network.isolate("a");
  const writing = cluster.member("b").store.dispatch("news");

  expect(await cluster.until(() => connections.length === 3)).toBeLessThan(6_000);
  expect(connections).toEqual(["live", "stale", "live"]);
  await cluster.run(writing);
  expect(store.state.value).toEqual(["news"]);
});

test("11. a client that reconnects to a member that lags never shows an older state", async () => {
  const cluster = await StoreCluster.started();
  const [leader, lagging] = [await cluster.leader(), await cluster.follower()];
  const { store, network } = await cluster.connect({ members: [leader.id, lagging.id] });
  const lengths: number[] = [];
  store.state.subscribe((words) => lengths.push(words.length));
  cluster.network.setFaults({ delayMs: [300, 300] }, { from: leader.id, to: lagging.id });
  await cluster.run(store.dispatch("one"));
  await cluster.run(store.dispatch("two"));

  network.breakStreams();
  await cluster.clock.advance(100);
  expect([lagging.store.state.value.length, store.connection.value]).toEqual([0, "stale"]);
  await cluster.until(() => store.connection.value === "live");
  expect(lengths).toEqual([0, 1, 2]);
});

test("12. clients that stop reading hold one frame each, delay nobody, and get the right state when they resume", async () => {
  const cluster = await StoreCluster.started({ limits: { maxUnreadBytes: 50_000 } });
  const { store: member, service } = cluster.member("a");
  const { store } = await cluster.connect();
  const stalled = (n: number) => {
    const reader = { frames: [] as Uint8Array[], resume: (): void => undefined, hasEnded: false };
    const rights = rightsOf({ user: n, view: (words: Words) => ({ n, words }) });
    service.openStream({ id: `${n}`.repeat(16), owner: "stalled" }, rights, {
      write: (frame, onWritten) => void (reader.frames.push(frame), (reader.resume = onWritten)),
      end: () => (reader.hasEnded = true),
    });
    return reader;
  };
  await cluster.run(member.dispatch("x".repeat(20_000)));
  await cluster.clock.advance(50);
  const readers = [1, 2, 3, 4].map(stalled);
  for (let i = 0; i < 50; i += 1) {
    await cluster.run(member.dispatch(`word ${i}`));
    await cluster.clock.advance(50);
    expect(store.state.value).toHaveLength(i + 2);
  }
  for (const { frames } of readers) frames.shift(); // the greeting
  expect(readers.map(({ frames, hasEnded }) => [frames.length, hasEnded])).toEqual([
    [1, true],
    [1, true],
    [1, false],
    [1, false],
  ]);

  const last = defined(readers[3]);
  last.resume();
  await cluster.clock.advance(50);
  const [whole, change] = last.frames.map((bytes) =>
    msgpackCodec<Frame & { view: unknown; patch: never }>().decode(bytes),
  );
  expect(patched(whole?.view, defined(change).patch)).toEqual({ n: 4, words: member.state.value });
});
