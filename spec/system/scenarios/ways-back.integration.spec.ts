import { readFileSync, renameSync } from "node:fs";
import { join } from "node:path";
import { CorruptLogError, type RaftMetrics } from "../../../lib/index.js";
import { recoverAddresses, recoverLostMajority, restoreBackup, saveBackup } from "../../../lib/ops/recovery/index.js";
import { FileCluster } from "../../support/file-cluster.js";
import { flipBit } from "../../support/flip-bit.js";
import { long } from "../../support/long.js";
import "../../support/without-disk-threads.js";

const ALL = ["a", "b", "c"];
const SOURCES = ["the log", "a snapshot"];

let cluster: FileCluster;
beforeEach(async () => {
  cluster = await FileCluster.started();
  await cluster.write("first");
});
afterEach(() => cluster.dispose());

const onAll = (words: string): string[] => ALL.map(() => words);
const moveAside = (id: string): void => renameSync(cluster.directory(id), `${cluster.directory(id)}.old`);
const historyOf = (id: string): unknown => cluster.node(id).metrics.value.membership.effective.identity?.history;
const isVoterOfThree = ({ role, membership: { committed } }: RaftMetrics): boolean =>
  role !== "learner" && committed.voters.length === 3 && committed.votersOutgoing.length === 0;

function addressesIn(nodes: Readonly<Record<string, { readonly address: string }>>): Record<string, string> {
  return Object.fromEntries(Object.entries(nodes).map(([id, { address }]) => [id, address]));
}

async function moveAll(): Promise<void> {
  await cluster.stop();
  await cluster.changeAddresses(...ALL);
  for (const id of ALL) await recoverAddresses(cluster.directory(id), cluster.peers);
  await cluster.start(ALL);
}

describe("a damaged directory", () => {
  long(it)("S87 the advice in the error loses no write, even if only one other node has the write", async () => {
    await cluster.stop(["c"]);
    await cluster.write("acknowledged");
    await cluster.stop();
    const log = join(cluster.directory("b"), "log-0000000001");
    flipBit(log, readFileSync(log).indexOf("first"));
    const start = cluster.start(["b"]);
    await expect(start).rejects.toThrow(CorruptLogError);
    await expect(start).rejects.toThrow(/move this node's data directory aside.*empty directory and without `peers`/);

    // The operator even skips the check for a leader. Together, b and c would be a majority without the write.
    moveAside("b");
    cluster.events.length = 0;
    await cluster.start(["b"], { hasPeers: false });
    await cluster.start(["c"]);
    await cluster.until(() => cluster.events.some(({ type }) => type === "MemberLostData"), ["c"]);
    expect(cluster.events.filter(({ type }) => type === "ElectionStarted")).toEqual([]);

    await cluster.start(["a"]);
    await cluster.until(isVoterOfThree);
    expect(await cluster.write("last")).toEqual(onAll("first acknowledged last"));
  });
});

describe("new addresses for all nodes", () => {
  long(it)("members that return one by one with corrected `peers` keep a leader, and each serves calls", async () => {
    for (const id of ["c", "b", "a"]) {
      await cluster.stop([id]);
      await cluster.changeAddresses(id);
      await cluster.start([id]);
      await cluster.write(id);
    }
    // Only a knows all addresses. The others reach it over its own connections.
    await cluster.onLeader(async (leader) => leader.id === "a" || leader.transferLeadership("a"));
    for (const id of ["b", "c"]) {
      expect(cluster.node(id).metrics.value.unreachable).toHaveProperty("a");
      const words = await cluster.onLeader(() => cluster.node(id).read(""));
      expect([...new Set(words)]).toEqual(["first", "c", "b", "a"]);
    }
  });

  long(it)("members that all return with corrected `peers` elect a leader, which can store the addresses", async () => {
    await cluster.stop();
    await cluster.changeAddresses(...ALL);
    await cluster.start(ALL);
    for (const [id, address] of Object.entries(cluster.peers))
      await cluster.onLeader((leader) => leader.changeMembership({ setAddress: { [id]: address } }));
    await cluster.stop();
    await cluster.start(ALL, { hasPeers: false });
    expect(await cluster.write("last")).toEqual(onAll("first last"));
  });

  long(it)("S91 every node reports the changed `peers` with the way back, until it is recovered", async () => {
    const reports = (): string[] =>
      cluster.events.flatMap((event) => (event.type === "PeersIgnored" ? [event.message] : []));
    const onePerNode = ALL.map((): unknown => expect.stringContaining("rxraft recover --addresses"));
    await cluster.stop();
    await cluster.changeAddresses(...ALL);
    await cluster.start(ALL);
    expect(reports()).toEqual(onePerNode);

    await moveAll();
    expect(await cluster.write("last")).toEqual(onAll("first last"));
    expect(reports()).toEqual(onePerNode);
  });

  long(it.each(SOURCES))("S91 a node that lags keeps the new addresses when %s has the old ones", async (source) => {
    const history = historyOf("a");
    await cluster.stop(["c"]);
    await cluster.onLeader((leader) => leader.changeMembership({ setAddress: { c: "127.0.0.1:1" } }));
    await cluster.write("missed");
    if (source === "a snapshot") for (const id of ["a", "b"]) await cluster.compact(id);
    await cluster.stop();
    cluster.events.length = 0;
    await moveAll();
    await cluster.until(({ membership }) => membership.committed.identity?.moves === 1);

    expect(await cluster.write("last")).toEqual(onAll("first missed last"));
    expect(historyOf("c")).toBe(history);
    expect(cluster.events.some(({ type }) => type === "SnapshotInstalled")).toBe(source === "a snapshot");
    for (const event of cluster.events)
      if ("configuration" in event) expect(addressesIn(event.configuration.nodes)).toEqual(cluster.peers);
  });

  long(it)("S91 after two moves, an emptied node catches up, and a later change of an address lasts", async () => {
    for (const moves of [1, 2]) {
      await moveAll();
      await cluster.until(({ membership }) => membership.committed.identity?.moves === moves);
      await cluster.write("moved");
    }
    await cluster.stop(["a", "c"]);
    await recoverAddresses(cluster.directory("a"), cluster.peers); // repeated by mistake
    await cluster.start(["a"]);
    moveAside("c");
    await cluster.changeAddresses("c");
    await cluster.onLeader((leader) => leader.changeMembership({ setAddress: cluster.peers }));
    await cluster.start(["c"]);
    expect(await cluster.write("last")).toEqual(onAll("first moved last"));

    await cluster.stop();
    await cluster.start(ALL);
    for (const id of ALL)
      expect(addressesIn(cluster.node(id).metrics.value.membership.effective.nodes)).toEqual(cluster.peers);
  });
});

describe("a new history", () => {
  long(it.each(SOURCES))("begins with %s of one node, refuses old nodes, and takes them back empty", async (source) => {
    if (source === "a snapshot") await cluster.compact("c");
    await cluster.write("second");
    await cluster.stop(["c"]);
    await cluster.write("lost");
    const { term } = cluster.node("a").metrics.value;
    await cluster.stop();

    await recoverLostMajority(cluster.directory("c"));
    moveAside("a");
    await cluster.start(ALL);
    expect(await cluster.write("new", ["a", "c"])).toEqual(["first second new", "first second new"]);
    expect(cluster.node("c").metrics.value.term).toBeGreaterThan(term);
    await cluster.until(() => cluster.events.some((e) => JSON.stringify(e).includes("different clusters")), ["b"]);
    expect(await cluster.node("b").read("", { consistency: "stale" })).toContain("lost");
    expect(await cluster.node("b").read("", { consistency: "stale" })).not.toContain("new");

    await cluster.stop(["b"]);
    moveAside("b");
    await cluster.start(["b"]);
    await cluster.until(isVoterOfThree);
    expect(await cluster.write("last")).toEqual(onAll("first second new last"));
  });

  it("begins with a follower's backup, at other addresses and above all terms of the old cluster", async () => {
    const file = join(cluster.root, "backup");
    await cluster.onLeader(async (leader) => {
      await leader.propose("second");
      await saveBackup(cluster.node(leader.id === "a" ? "b" : "a"), file);
    });
    await cluster.onLeader((leader) => leader.transferLeadership());
    await cluster.write("lost");
    const [history, { term }] = [historyOf("a"), cluster.node("a").metrics.value];
    await cluster.stop();
    ALL.forEach(moveAside);
    await cluster.changeAddresses(...ALL);

    await restoreBackup(file, { id: "a", peers: cluster.peers, dataDir: cluster.directory("a") });
    await cluster.start(["c", "b", "a"]);
    expect(cluster.node("a").metrics.value.term).toBeGreaterThan(term);
    await cluster.until(isVoterOfThree);
    expect(await cluster.write("last")).toEqual(onAll("first second last"));
    expect(historyOf("b")).not.toBe(history);
  });
});
