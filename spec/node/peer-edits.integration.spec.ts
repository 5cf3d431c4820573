import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { openReplicated } from "../../lib/index.js";
import { FileStorage } from "../../lib/node/storage/file.js";
import { scratchDirectories } from "../sqlite/support.js";
import { defined } from "../support/defined.js";
import { RolloutCluster } from "../support/rollout-cluster.js";

const SUM = { initial: 0, reducer: (sum: number, add: number) => sum + add };
const withPeers = (peers: object) => ({ ...SUM, node: { peers } });
const scratch = scratchDirectories();

afterEach(() => jest.restoreAllMocks());

async function commandsOf(cluster: RolloutCluster) {
  await cluster.settle(12_000);
  return cluster.running
    .flatMap(({ metrics }) => defined(metrics.value.problems))
    .flatMap(({ code, nextStep }) => (code === "peersDiffer" ? [nextStep.split("`")[1]] : []));
}

async function compact(cluster: RolloutCluster) {
  await cluster.dispatch(1);
  await cluster.settle(1_000);
  for (const { node, metrics } of cluster.running) {
    const { index } = metrics.value.applied;
    await cluster.run(node.takeSnapshot());
    node.compactLog(index);
  }
  await cluster.settle(1_000);
}

describe.each(["this release", "an earlier release"])("on the data of %s,", (release) => {
  function age({ disks }: RolloutCluster) {
    if (release === "an earlier release") for (const { image } of disks.values()) image.peers = null;
  }

  const d = { address: "d", priority: 2, metadata: { http: "http://d/a b" } };
  it.each([
    ["add d", { a: "a", b: "b", c: "c", d }, { add: { d } }],
    ["remove c", { a: "a", b: "b" }, { remove: ["c"] }],
    ["set-address c x", { a: "a", b: "b", c: "x" }, { setAddress: { c: "x" } }],
  ])("an edit of peers asks for %s, until it is undone or applied", async (words, peers, change) => {
    const [cluster, command] = [await RolloutCluster.started(SUM), `rxraft member ${words}`];
    await compact(cluster);
    age(cluster);
    for (const isEdited of [true, true, false, true]) {
      await cluster.start("a", isEdited ? withPeers(peers) : SUM);
      expect(await commandsOf(cluster)).toEqual(isEdited ? [command] : []);
    }
    await cluster.lead("a");
    await cluster.run(cluster.store("a").node.changeMembership(change));
    expect(await commandsOf(cluster)).toEqual([]);
    expect(cluster.warnings).toEqual(Array(3).fill(expect.stringContaining(command)));
  });

  it.each([false, true])("a stale list is no problem, also on a new disk (compacted: %s)", async (isCompacted) => {
    const cluster = await RolloutCluster.started(SUM, {}, ["a", "b", "c", "e"]);
    await cluster.run(cluster.store("a").node.changeMembership({ remove: ["e"], add: { d } }));
    await cluster.stop("e");
    if (isCompacted) await compact(cluster);
    await cluster.replace("b", SUM);
    await cluster.settle();
    age(cluster);
    await cluster.rollOut(SUM, ["a", "b", "c"]);
    expect([await commandsOf(cluster), cluster.warnings]).toEqual([[], []]);
  });

  it("an added HTTP address is an edit, and one that differs from the stored one is only an event", async () => {
    const cluster = await RolloutCluster.started(SUM);
    const b = (http: string) => ({ address: "b", metadata: { http } });
    await compact(cluster);
    age(cluster);
    await cluster.start("a", withPeers({ a: "a", b: b("b:80"), c: "c" }));
    expect(await commandsOf(cluster)).toEqual(["rxraft member set-address b b --http b:80"]);
    await cluster.run(cluster.store("a").node.changeMembership({ voters: ["a", "b", "c"], nodes: { b: b("b:81") } }));
    expect(await commandsOf(cluster)).toEqual([]);
    cluster.events.length = 0;
    await cluster.start("a", withPeers({ a: "a", b: b("b:80"), c: "c" }));
    expect(await commandsOf(cluster)).toEqual([]);
    expect(cluster.eventsOf("PeersIgnored")).toMatchObject([{ message: expect.stringContaining("metadata: b;") }]);
  });

  it("a member may have addresses of its own for the others", async () => {
    const proxied = withPeers({ a: "a", b: "b", c: "proxy" });
    const cluster = await RolloutCluster.started(SUM, { b: proxied });
    await cluster.settle();
    age(cluster);
    await cluster.start("b", proxied);
    expect([await commandsOf(cluster), cluster.warnings]).toEqual([[], []]);
  });

  it("a member that has missed the change is silent until it has caught up", async () => {
    const cluster = await RolloutCluster.started(SUM);
    await cluster.settle();
    await cluster.stop("c");
    await cluster.run((await cluster.leader()).node.changeMembership({ add: { d } }));
    await compact(cluster);
    await cluster.stopAndCollect();
    age(cluster);
    for (const id of "cab") {
      await cluster.start(id, withPeers({ a: "a", b: "b", c: "c", d }));
      expect([await commandsOf(cluster), cluster.warnings]).toEqual([[], []]);
    }
  });

  it("a sole member names the peers that wait for it, although its first configuration is gone", async () => {
    const cluster = new RolloutCluster();
    const { node } = await cluster.start("a", withPeers({ a: "a" }));
    await cluster.leader();
    for (const change of [{ add: { d } }, { remove: ["d"] }]) await cluster.run(node.changeMembership(change));
    await compact(cluster);
    age(cluster);
    for (const id of cluster.ids) await cluster.start(id, SUM);
    expect(await commandsOf(cluster)).toEqual(["rxraft member add b", "rxraft member add c"]);
  });
});

it.each([
  ["a sole member", { a: "elsewhere" }],
  ["a member that listens on all interfaces", { a: "0.0.0.0:7101", b: "b" }],
])("%s needs no new address", async (_, peers) => {
  const cluster = await RolloutCluster.started(SUM, {}, Object.keys(peers));
  await cluster.start("a", withPeers(peers));
  expect(await commandsOf(cluster)).toEqual([]);
});

it("a directory keeps the peers, and forgets them if their file is damaged", async () => {
  const [path, peers] = [scratch(), new Map([["a", "host:1"]])];
  const storage = new FileStorage({ path });
  await storage.open({ clusterId: "shop", nodeId: "a" });
  await storage.peersSlot.savePeers(peers);
  expect(await storage.peersSlot.readPeers()).toEqual(peers);
  writeFileSync(join(path, "rxraft.peers"), '{"peers":7}');
  expect(await storage.peersSlot.readPeers()).toBeNull();
  await storage.close();
});

it("a member starts although it can neither read nor write the file of its peers", async () => {
  const node = { id: "a", peers: { a: "127.0.0.1:0" }, dataDir: scratch() };
  const first = await openReplicated({ ...SUM, node });
  await first.dispatch(1);
  await first.stop();
  rmSync(join(node.dataDir, "rxraft.peers"));
  mkdirSync(join(node.dataDir, "rxraft.peers"));
  await using second = await openReplicated({ ...SUM, node });
  await second.dispatch(1);
  expect(await second.read()).toBe(2);
});
