import { NEVER } from "rxjs";
import { StorageFullError } from "../../../../lib/index.js";
import { chunked } from "../../../../lib/testing/storage-fixture.js";
import { defined } from "../../../support/defined.js";
import { MemoryCluster, type NodeRun, outcomeOf } from "../../../support/memory-cluster.js";
import { CHUNK, SnapshotFixture, WORDS } from "../../../support/snapshot-fixture.js";

let cluster: MemoryCluster;
afterEach(() => cluster.stop());

const repairsOf = (id: string): unknown[] =>
  cluster.eventsOf(id, "DataRepaired").map(({ damaged, from }) => `${damaged} from ${from}`);

/** The only voter, with a damaged snapshot of one word. */
async function withDamagedSnapshot(keepEntries: number): Promise<NodeRun> {
  cluster = await MemoryCluster.started({ ids: ["a"], settings: { snapshotPolicy: { keepEntries } } });
  const run = await cluster.leader();
  await run.node.propose("precious");
  await run.node.takeSnapshot();
  await cluster.settle();
  cluster.disk("a").corruptSnapshot();
  return run;
}

async function wordsAfterPowerCut(id: string): Promise<string[]> {
  cluster.crash(id);
  const { machine } = await cluster.start(id);
  await cluster.leader();
  await cluster.advance(200);
  return machine.words;
}

describe("a damaged snapshot", () => {
  it.each(["takeSnapshot", "exportSnapshot"] as const)("is written again from memory by %s", async (call) => {
    const { node } = await withDamagedSnapshot(0);
    await node[call]();
    await cluster.settle();
    expect(repairsOf("a")).toEqual(["snapshot from memory"]);
    expect(await wordsAfterPowerCut("a")).toEqual(["precious"]);
  });

  it("is written again for a new member, as soon as the disk has space", async () => {
    const { node, options } = await withDamagedSnapshot(0);
    const save = jest.spyOn(options.storage, "saveSnapshot").mockRejectedValue(new StorageFullError("no space"));
    const b = await cluster.join("b");
    outcomeOf(node.changeMembership({ add: { b: { address: "b:1", autoPromote: false } } }));
    await cluster.advance(6_000);
    expect([node.metrics.value.runningState, save.mock.calls.length, repairsOf("a")]).toEqual(["running", 2, []]);
    save.mockRestore();
    await cluster.until(() => b.machine.words.length > 0);
    expect([b.machine.words, repairsOf("a")]).toEqual([["precious"], ["snapshot from memory"]]);
  });

  it("is replaced at the start by a log that is still whole, even if the power fails during the repair", async () => {
    const { node } = await withDamagedSnapshot(1_000);
    await node.propose("later");
    cluster.crash("a");
    cluster.disk("a").holdSync();
    await cluster.start("a");
    await cluster.advance(100);
    expect(repairsOf("a")).toEqual([]);
    expect(await wordsAfterPowerCut("a")).toEqual(["precious", "later"]);
    expect(repairsOf("a")).toEqual(["snapshot from log"]);
    expect(cluster.disk("a").image.isSnapshotCorrupt).toBe(false);
  });

  it.each(["at the start", "by takeSnapshot"])(
    "that is found %s keeps its whole log on a full disk, because that log is the last good copy",
    async (when) => {
      const long = "x".repeat(1_100_000);
      cluster = await MemoryCluster.started({ ids: ["a"] });
      let run = await cluster.leader();
      const { index } = await run.node.propose(long);
      await run.node.takeSnapshot();
      await cluster.settle();
      cluster.disk("a").corruptSnapshot();
      if (when === "at the start") {
        cluster.crash("a");
        run = cluster.create("a");
        // So much log behind the snapshot would be dropped at the start.
        const logBytesAfter = (after: number): number => (after < index ? 50 << 20 : 0);
        Object.assign(run.options.storage, { space: { usage: NEVER, freeBytes: 0, logBytesAfter } });
      }
      jest.spyOn(run.options.storage, "saveSnapshot").mockRejectedValue(new StorageFullError("no space"));
      outcomeOf<unknown>(when === "at the start" ? run.node.start() : run.node.takeSnapshot());
      await cluster.advance(200);
      run.full.next("ENOSPC");
      await cluster.advance(200);
      expect(cluster.eventsOf("a", "SnapshotFailed")).not.toEqual([]);
      expect((await wordsAfterPowerCut("a")).map(({ length }) => length)).toEqual([long.length]);
    },
  );

  it("is never mixed with its replacement on a peer that has received a part of it", async () => {
    const fixture = await SnapshotFixture.opened();
    const { leader } = fixture;
    cluster = fixture.cluster;
    fixture.watch({ chunk: ({ offset }) => (offset >= 5 * CHUNK ? "drop" : "deliver") });
    await fixture.join();
    await cluster.until(() => fixture.replies.at(-1)?.received === 5 * CHUNK);
    // The same state in another order: the last entry and the length are those of the old snapshot.
    const reordered = WORDS.toReversed();
    leader.machine.snapshot = () => chunked(Buffer.from(reordered.join("\n")), CHUNK);
    cluster.disk(leader.id).corruptSnapshot();
    outcomeOf(leader.node.takeSnapshot());
    await cluster.until(() => fixture.outcomes.length > 0, "the end of the first transfer", 40_000);
    fixture.watch();
    await fixture.arrival(60_000);
    expect(cluster.run("d").machine.words.map((word) => word[0])).toEqual(reordered.map((word) => word[0]));
  });
});

describe("a damaged entry that a follower needs", () => {
  let leader: NodeRun;
  let follower: string;
  const WRITTEN = ["one", "two", "three"];

  beforeEach(async () => {
    cluster = await MemoryCluster.started({ settings: { logCacheBytes: 0 } });
    leader = await cluster.leader();
    follower = defined(cluster.others(leader)[0]).id;
    cluster.crash(follower);
    for (const word of WRITTEN) await leader.node.propose(word);
    await cluster.advance(200);
    cluster.disk(leader.id).corruptEntry(leader.node.metrics.value.applied.index - 1);
  });

  it("is replaced by a snapshot from the leader's memory", async () => {
    const { machine } = await cluster.start(follower);
    await cluster.until(() => machine.words.length === 3);
    expect([machine.words, leader.ended, repairsOf(leader.id)]).toEqual([WRITTEN, null, ["log from memory"]]);
    expect(await wordsAfterPowerCut(leader.id)).toEqual(WRITTEN);
  });

  it("stays in the log until that snapshot is durable", async () => {
    const disk = cluster.disk(leader.id);
    disk.holdSync();
    await cluster.start(follower);
    await cluster.until(() => cluster.eventsOf(leader.id, "SnapshotStarted").length > 0);
    await cluster.advance(100);
    cluster.crash(leader.id);
    expect([cluster.eventsOf(leader.id, "LogCompacted"), repairsOf(leader.id)]).toEqual([[], []]);
    await expect(cluster.create(leader.id).node.start()).rejects.toMatchObject({ name: "CorruptLogError" });
  });
});
