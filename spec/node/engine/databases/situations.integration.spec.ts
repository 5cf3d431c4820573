import { Random } from "../../../../lib/core/random.js";
import { defined } from "../../../support/defined.js";
import { DiskCluster, withLaggard } from "../../../support/disk-cluster.js";
import { outcomeOf } from "../../../support/memory-cluster.js";

const IDS = ["a", "b", "c"];

async function expectEqualLists(cluster: DiskCluster, leader: string): Promise<string[]> {
  const { index } = cluster.node(leader).metrics.value.lastLog;
  await cluster.until(() => IDS.every((id) => cluster.node(id).metrics.value.applied.index >= index));
  const words = await cluster.words(leader);
  for (const id of IDS) expect((await cluster.words(id)).join() === words.join()).toBe(true);
  return words;
}

describe("situations that broke other systems", () => {
  it("killed again and again under load, each command takes effect once, and all databases are equal", async () => {
    const cluster = await DiskCluster.of(IDS, { snapshotPolicy: { entries: 7, keepEntries: 3 } });
    const random = new Random(1);
    const acknowledged: string[] = [];
    for (let round = 0; round < 30; round += 1) {
      const { node } = await cluster.leader();
      for (const word of [1, 2, 3].map((n) => `${round}.${n}`)) {
        outcomeOf(node.propose(word).then(() => acknowledged.push(word)));
        if (random.next() < 0.7) await cluster.advance(1);
      }
      const victim = defined(IDS[Math.floor(random.between(0, 3))]);
      const database = cluster.database(victim);
      cluster.crash(victim);
      database.crash(Math.floor(random.between(0, database.unsynced + 1)));
      await cluster.start(victim);
    }
    const words = await expectEqualLists(cluster, (await cluster.leader()).id);
    expect(acknowledged.length).toBeGreaterThan(45);
    expect(words).toEqual([...new Set(words)]);
    expect(words).toEqual(expect.arrayContaining(acknowledged));
  });

  it("a leader starts after a crash although its followers have committed while its own write hung", async () => {
    const cluster = await DiskCluster.of(IDS);
    const { id, node } = await cluster.leader();
    await cluster.write(id, "x");
    cluster.disk(id).holdSync();
    outcomeOf(node.propose("y"));
    await cluster.advance(50);
    const { image } = cluster.disk(id);
    expect(node.metrics.value.committed.index).toBe(image.lastLog.index + 1);
    cluster.crash(id);
    expect(cluster.database(id).reached).toBe(image.lastLog.index);
    expect(image.commit?.last.index).toBe(image.lastLog.index);
    await cluster.start(id);
    expect(await expectEqualLists(cluster, (await cluster.leader()).id)).toEqual(["x", "y"]);
  });

  it("a node whose database is deleted after a compaction is refused, and rejoins as the advice says", async () => {
    const cluster = await DiskCluster.of(IDS);
    await cluster.write("a", "x");
    await cluster.advance(200);
    for (const id of IDS) await cluster.checkpoint(id);
    cluster.databases.delete("a");
    await expect(cluster.restart("a")).rejects.toThrow(/database is empty.*data directory and its database aside/);
    cluster.empty("a");
    await cluster.start("a");
    expect(await expectEqualLists(cluster, (await cluster.leader()).id)).toEqual(["x"]);
  });

  it("after a crash between saving the leader's snapshot and restoring it, the next start restores it", async () => {
    const { cluster, behind } = await withLaggard(["x", "y"]);
    cluster.onMachine = (machine) => (machine.restore = () => new Promise(() => undefined));
    await cluster.start(behind);
    await cluster.until(() => cluster.stored(behind) === "copy");
    cluster.onMachine = () => undefined;
    cluster.network.isolate(behind);
    await cluster.restart(behind);
    expect(await cluster.words(behind)).toEqual(["x", "y"]);
  });

  describe("a large database under steady writes", () => {
    const LARGE = Array.from({ length: 6 }, (_, i) => String(i).repeat(1 << 18));
    const POLICY = { snapshotPolicy: { entries: 5, keepEntries: 0, catchUpBytes: 1000 } };

    /** The peer gets no byte of a snapshot from this offset on, but it answers. */
    function blockFrom(cluster: DiskCluster, offset: () => number): void {
      cluster.network.intercept((_from, _to, message) =>
        message.type === "installSnapshot" && message.data.length > 0 && message.offset >= offset()
          ? "drop"
          : "deliver",
      );
    }

    it("needs one transfer, however slow, and one copy, which both sides then remove", async () => {
      const { cluster, leader, behind } = await withLaggard(LARGE, POLICY);
      const copies = jest.spyOn(defined(cluster.machines.get(leader)), "snapshot");
      const { term } = cluster.node(leader).metrics.value;
      let allowedBytes = 0;
      blockFrom(cluster, () => allowedBytes);
      await cluster.start(behind);
      for (; cluster.eventsOf(leader, "SnapshotSent").length === 0; allowedBytes += 1 << 16) {
        await cluster.write(leader, "w".repeat(1000), "w", "w");
        await cluster.advance(300);
      }
      expect((await expectEqualLists(cluster, leader)).length).toBeGreaterThan(50);
      await cluster.until(() => IDS.every((id) => cluster.stored(id) === "checkpoint"));
      expect(cluster.eventsOf(leader, "SnapshotSent")).toMatchObject([{ peer: behind, outcome: "acknowledged" }]);
      expect(copies).toHaveBeenCalledTimes(1);
      expect(cluster.node(leader).metrics.value.term).toBe(term);
    });

    it("doesn't fill the disk if the transfer is stuck", async () => {
      const { cluster, leader, behind } = await withLaggard(LARGE.slice(0, 2), POLICY);
      blockFrom(cluster, () => 1);
      await cluster.start(behind);
      await cluster.until(() => cluster.stored(leader) === "copy");
      const logBytes: number[] = [];
      for (let i = 0; i < 40; i += 1) {
        await cluster.write(leader, "w".repeat(1 << 15));
        await cluster.advance(10);
        logBytes.push(cluster.disk(leader).image.entries.bytes);
      }
      const stuckAt = logBytes.findIndex((bytes, i) => bytes > (logBytes[i + 1] ?? Infinity));
      expect(logBytes[stuckAt]).toBeGreaterThan(15 << 15); // the log stays until it is as large as the copy
      expect(logBytes[stuckAt]).toBeLessThan(18 << 15);
      cluster.network.intercept(null);
      await expectEqualLists(cluster, leader);
    });
  });
});

describe("a copy for a peer", () => {
  it("replaces a checkpoint of the same index, and is replaced by one in an idle cluster", async () => {
    const { cluster, leader, behind } = await withLaggard(["x", "y"]);
    const { last } = defined(cluster.disk(leader).image.snapshot).meta;
    await cluster.start(behind);
    expect(await expectEqualLists(cluster, leader)).toEqual(["x", "y"]);
    expect(cluster.stored(leader)).toBe("copy");
    await cluster.until(() => [leader, behind].every((id) => cluster.stored(id) === "checkpoint"));
    expect(cluster.eventsOf(leader, "SnapshotSaved")).toMatchObject([{ last }, { last, bytes: 3 }, { last }]);
  });

  it("is never mixed with an earlier copy of the same state", async () => {
    const { cluster, leader, behind } = await withLaggard(["x"]);
    let copies = 0;
    defined(cluster.machines.get(leader)).snapshot = async function* () {
      yield new Uint8Array(1 << 19).fill(48 + (copies += 1));
    };
    cluster.network.intercept((_from, _to, message) =>
      message.type === "installSnapshot" && message.offset > 0 ? "drop" : "deliver",
    );
    await cluster.start(behind);
    await cluster.until(() => cluster.eventsOf(behind, "SnapshotReceived").length > 0);
    cluster.network.isolate(behind);
    await cluster.until(() => cluster.stored(leader) === "checkpoint", "the end of the transfer", 60_000);
    cluster.network.intercept(null);
    cluster.network.heal();
    await cluster.until(() => cluster.eventsOf(behind, "SnapshotInstalled").length > 0);
    expect(new Set((await cluster.words(behind)).join())).toEqual(new Set("2"));
  });

  it("is made again if it is damaged", async () => {
    const { cluster, leader, behind } = await withLaggard(["x"]);
    const { events } = cluster.node(leader);
    const damage = events.subscribe(({ type }) => {
      if (type !== "SnapshotSaved") return;
      cluster.disk(leader).corruptSnapshot();
      damage.unsubscribe();
    });
    await cluster.start(behind);
    expect(await expectEqualLists(cluster, leader)).toEqual(["x"]);
    expect(cluster.eventsOf(leader, "DataRepaired")).toMatchObject([{ damaged: "snapshot" }]);
  });

  it("takes the place of a damaged entry that the peer needs", async () => {
    const cluster = await DiskCluster.of(IDS, { logCacheBytes: 0 });
    const { id: leader } = await cluster.leader();
    const behind = defined(IDS.find((id) => id !== leader));
    cluster.crash(behind);
    await cluster.write(leader, "x", "y");
    cluster.disk(leader).corruptEntry(3);
    await cluster.start(behind);
    expect(await expectEqualLists(cluster, leader)).toEqual(["x", "y"]);
    expect(cluster.eventsOf(leader, "DataRepaired")).toMatchObject([{ damaged: "log" }]);
  });

  it("is tried again after a pause if it fails, while the node goes on", async () => {
    const { cluster, leader, behind } = await withLaggard(["x"]);
    const failing = jest.spyOn(defined(cluster.machines.get(leader)), "snapshot").mockImplementation(() => {
      throw new Error("no room");
    });
    await cluster.start(behind);
    await cluster.advance(5_000);
    expect(cluster.eventsOf(leader, "SnapshotFailed")).toMatchObject(Array(3).fill({ error: "no room" }));
    failing.mockRestore();
    expect(await expectEqualLists(cluster, leader)).toEqual(["x"]);
  });

  it("is given up for the checkpoint of a clean stop", async () => {
    const { cluster, leader, behind } = await withLaggard(["x"]);
    await cluster.write(leader, "y");
    let state = "not begun";
    defined(cluster.machines.get(leader)).snapshot = async function* () {
      try {
        for (state = "open"; ; yield new Uint8Array(1))
          await new Promise<void>((resolve) => cluster.clock.schedule(10, resolve));
      } finally {
        state = "closed";
      }
    };
    await cluster.start(behind);
    await cluster.until(() => state === "open");
    await cluster.result(cluster.node(leader).stop());
    const { image } = cluster.disk(leader);
    expect([state, cluster.stored(leader)]).toEqual(["closed", "checkpoint"]);
    expect(image.snapshot?.meta.last.index).toBeGreaterThanOrEqual(4);
    expect(cluster.eventsOf(leader, "SnapshotFailed")).toEqual([]);
  });
});
