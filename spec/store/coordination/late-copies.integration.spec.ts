import { CoordinationTables, type CoordinationCommand } from "../../../lib/store/coordination/tables.js";
import { msgpackCodec, sessionCodec } from "../../../lib/index.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { KvMachine } from "../../../lib/cli/kv-service/kv-machine.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { type Client, StoreCluster } from "../../support/store-cluster.js";

/** Delivers the client's first claim once more, as a member does that wakes from a stall. */
async function repeatFirstClaim(cluster: StoreCluster, { network }: Client): Promise<void> {
  const { call } = defined(network.calls.find(({ call }) => call.type === "claim"));
  await cluster.run(cluster.member("b").service.answer(call, { id: "i".repeat(16), owner: "late" }, rightsOf("write")));
}

describe("a late copy of a claim", () => {
  test("takes no lock after the claim's release, even after a snapshot and a restart", async () => {
    const cluster = await StoreCluster.started();
    const client = await cluster.connect();
    await cluster.run((await cluster.run(client.store.lock("x"))).release());
    await repeatFirstClaim(cluster, client);
    expect(await cluster.queueOf("x")).toEqual([]);

    for (const id of cluster.ids) await cluster.run(cluster.member(id).store.node.takeSnapshot());
    for (const id of cluster.ids) cluster.crash(id);
    for (const id of cluster.ids) await cluster.start(id);
    await cluster.leader();
    await repeatFirstClaim(cluster, client);
    expect(await cluster.queueOf("x")).toEqual([]);
  });

  test("takes no lock if the release has overtaken it", async () => {
    const cluster = await StoreCluster.started();
    const client = await cluster.connect();
    client.network.fateOf = ({ type }) => (type === "claim" ? "loseCall" : "deliver");
    await expect(cluster.run(client.store.lock("x", { timeoutMs: 20 }))).rejects.toThrow("did not finish");
    await cluster.clock.advance(100);
    await repeatFirstClaim(cluster, client);
    expect(await cluster.queueOf("x")).toEqual([]);
  });

  test("takes no lock after another copy of its try has found the lock taken", async () => {
    const cluster = await StoreCluster.started();
    const held = await cluster.run(cluster.member("c").store.lock("x"));
    const client = await cluster.connect({ hasState: false });
    client.network.fateOf = ({ type }, member) => (type === "claim" && member === "a" ? "loseCall" : "deliver");
    expect(await cluster.run(client.store.tryLock("x"))).toBeNull();
    await cluster.run(held.release());
    await repeatFirstClaim(cluster, client);
    expect(await cluster.queueOf("x")).toEqual([]);
  });

  long(test)("is not forgotten among many other releases, if its caller has missed an answer", async () => {
    const cluster = await StoreCluster.started();
    const client = await cluster.connect({ hasState: false });
    client.network.fateOf = ({ type }, member) => (type === "claim" && member === "a" ? "loseCall" : "deliver");
    await cluster.run((await cluster.run(client.store.lock("x"))).release());
    const { store } = await cluster.leader();
    await cluster.run(Promise.all(Array.from({ length: 4_200 }, async (_, i) => (await store.lock(`${i}`)).release())));
    await repeatFirstClaim(cluster, client);
    expect(await cluster.queueOf("x")).toEqual([]);
  });
});

test("a try that has got all its answers writes no release", async () => {
  const cluster = await StoreCluster.started();
  await cluster.run(cluster.member("a").store.lock("x"));
  const { store, network } = await cluster.connect({ hasState: false });
  await cluster.run(store.tryLock("x"));
  await cluster.clock.advance(100);
  expect(network.calls.map(({ call }) => call.type)).toEqual(["hello", "claim"]);
});

test("an answer counts although the next attempt has begun", async () => {
  const cluster = await StoreCluster.started();
  const { store, network } = await cluster.connect({ hasState: false });
  network.fateOf = (_, member) => (member === "a" ? "answerLate" : "loseCall");
  const taking = outcomeOf(store.lock("x", { ttlMs: 3_000 }));
  await cluster.clock.advance(900);
  expect(network.calls.map(({ member }) => member)).toEqual(["a", "a", "b"]);
  await cluster.clock.advance(200);
  expect(taking.value?.held).toBe(true);
});

test("a lock with a TTL of a second outlasts commits that take a quarter of it", async () => {
  const cluster = await StoreCluster.started();
  const lock = await cluster.run((await cluster.follower()).store.lock("x", { ttlMs: 1_000 }));
  cluster.network.setFaults({ delayMs: [60, 70] });
  await cluster.clock.advance(10_000);
  expect(lock.held).toBe(true);
});

describe("the released claims", () => {
  const claim = (id: number, user = "") => ({ name: "x", id: String(id).padStart(16, "0"), user });
  const take = (id: number, user = "") => ({ type: "claim", ...claim(id, user), owner: "o", ttlMs: 1_000 }) as const;
  const release = (id: number, user = "") => ({ type: "release", ...claim(id, user) }) as const;
  const entry = (format: 2 | 3, ...steps: object[]) => ({ type: "locks", format, steps }) as CoordinationCommand;

  test.each([
    [2, 2, "held"],
    [2, 3, "held"],
    [3, 2, "held"],
    [3, 3, "absent"],
  ] as const)("after a release of format %d, a claim of format %d is %s", (first, second, type) => {
    const tables = new CoordinationTables();
    tables.apply(entry(first, release(1)), 1);
    expect(tables.apply(entry(second, take(1)), 2)).toMatchObject({ states: [{ type }] });
  });

  test("of one user neither push out nor block those of another", () => {
    const tables = new CoordinationTables();
    tables.apply(entry(3, release(0, "bob")), 1);
    for (let id = 1; id <= 5_000; id += 1) tables.apply(entry(3, release(id, "ann")), 2);
    expect(tables.view().released?.doubtful).toHaveLength(257);
    expect(tables.apply(entry(3, take(0, "bob"), take(5_000, "bob")), 3)).toMatchObject({
      states: [{ type: "absent" }, { type: "held" }],
    });
  });

  test.each([
    [2, 1],
    [3, 3],
  ] as const)("of format %d give the snapshot of the key-value service version %d", async (format, version) => {
    const [machine, copy] = [new KvMachine(), new KvMachine()];
    machine.apply([{ index: 1, term: 1, command: entry(format, release(1)) }]);
    const chunks = [];
    for await (const chunk of machine.snapshot()) chunks.push(chunk);
    expect(Buffer.concat(chunks).readUInt32BE(4)).toBe(version);
    await copy.restore(machine.snapshot());
    expect(copy.coordination.view()).toEqual(machine.coordination.view());
  });

  test("are in entries whose first byte stops an earlier release", () => {
    const codec = sessionCodec(msgpackCodec());
    const [old, current] = ([2, 3] as const).map((format) => codec.encode(entry(format, release(1)) as never));
    expect([old?.[0], current?.[0], codec.decode(defined(current))]).toEqual([10, 12, entry(3, release(1))]);
  });
});
