import { text } from "node:stream/consumers";
import {
  msgpackCodec,
  NotLeaderError,
  onDisk,
  OutdatedError,
  StorageFullError,
  withSessions,
} from "../../../../lib/index.js";
import { DatabaseMachine, SimulatedDatabase } from "../../../system/simulation/database.js";
import { defined } from "../../../support/defined.js";
import { DiskCluster, withLaggard } from "../../../support/disk-cluster.js";
import type { ListMachine } from "../../../support/list-machine.js";
import { MemoryCluster, outcomeOf } from "../../../support/memory-cluster.js";

const IDS = ["a", "b", "c"];

describe("a leader with a database", () => {
  it("goes on compacting its log while every copy for a peer fails", async () => {
    const { cluster, leader, behind } = await withLaggard(["x"], { snapshotPolicy: { entries: 10, keepEntries: 0 } });
    defined(cluster.machines.get(leader)).snapshot = () => {
      throw new Error("no room");
    };
    await cluster.start(behind);
    for (let i = 0; i < 36; i += 1) {
      await cluster.write(leader, "w");
      await cluster.advance(500);
    }
    const { compacted, lastLog } = cluster.disk(leader).image;
    expect(cluster.eventsOf(leader, "SnapshotFailed").length).toBeGreaterThan(3);
    expect(lastLog.index - compacted.index).toBeLessThanOrEqual(20); // the peer holds one more span
  });

  it("makes no copy for a peer that has fallen silent, until it answers again", async () => {
    const cluster = await DiskCluster.of(IDS, { maxInflightMessages: 1 });
    const { id: leader } = await cluster.leader();
    const silent = defined(IDS.find((id) => id !== leader));
    await cluster.advance(200);
    const copies = jest.spyOn(defined(cluster.machines.get(leader)), "snapshot");
    cluster.network.intercept((from, to) => (from === silent || to === silent ? "drop" : "deliver"));
    for (const word of "xyz") await cluster.write(leader, word);
    await cluster.checkpoint(leader);
    await cluster.advance(200);
    expect(copies).not.toHaveBeenCalled();
    cluster.network.intercept(null);
    await cluster.until(() => cluster.eventsOf(silent, "SnapshotInstalled").length === 1);
    expect(await cluster.words(silent)).toEqual(["x", "y", "z"]);
  });

  it("needs one transfer for a voter that comes back empty", async () => {
    const { cluster, leader, behind } = await withLaggard(["x"]);
    cluster.empty(behind);
    cluster.databases.delete(behind);
    await cluster.start(behind);
    await cluster.until(() => cluster.eventsOf(leader, "SnapshotSent").some(({ outcome }) => outcome !== "superseded"));
    expect(cluster.eventsOf(leader, "SnapshotSent")).toMatchObject([{ outcome: "acknowledged" }]);
  });

  it("keeps a copy for its peer although a checkpoint has become due while the copy was opened", async () => {
    const { cluster, leader, behind } = await withLaggard(["x"], { snapshotPolicy: { entries: 3, keepEntries: 0 } });
    const { storage } = cluster.run(leader).options;
    const readSnapshot = storage.readSnapshot.bind(storage);
    storage.readSnapshot = async (offset) => {
      await cluster.node(leader).proposeBatch(["1", "2", "3"]);
      return readSnapshot(offset);
    };
    cluster.network.intercept((_from, _to, { type }) => (type === "installSnapshot" ? "drop" : "deliver"));
    await cluster.start(behind);
    await cluster.advance(500);
    expect([cluster.stored(leader), await cluster.words(leader)]).toEqual(["copy", ["x", "1", "2", "3"]]);
  });

  it("exports no checkpoint, even if its storage has not replaced that with the copy", async () => {
    const cluster = await DiskCluster.of(["a"]);
    await cluster.write("a", "x");
    await cluster.checkpoint("a");
    const { node, options } = cluster.run("a");
    options.storage.saveSnapshot = async (_meta, chunks) => {
      await text(chunks);
      return defined(cluster.disk("a").image.snapshot).meta;
    };
    const exported = cluster.result(node.exportSnapshot().then(({ chunks }) => text(chunks)));
    await expect(exported).rejects.toThrow(/returned a checkpoint.*must replace/);
  });
});

describe("a follower that can't store entries which it knows to be committed", () => {
  it.each([
    ["stalled", NotLeaderError],
    ["full", StorageFullError],
  ])("refuses a read before its time is up, if its disk is %s", async (trouble, refusal) => {
    const cluster = await DiskCluster.of(IDS);
    const { id: leader } = await cluster.leader();
    const follower = defined(IDS.find((id) => id !== leader));
    await cluster.advance(200);
    cluster.disk(follower).holdSync();
    await cluster.write(leader, "x");
    await cluster.write(leader, "y");
    await cluster.advance(200);
    if (trouble === "full") cluster.run(follower).full.next("ENOSPC");
    const { committed, applied } = cluster.node(follower).metrics.value;
    expect(committed.index).toBeGreaterThan(applied.index);
    await expect(cluster.result(cluster.node(follower).read(""))).rejects.toThrow(refusal);
  });
});

describe("an export straight from the database", () => {
  it("is ended if nobody reads it for a minute, so that peers and other backups can get a copy", async () => {
    const cluster = await DiskCluster.of(["a"]);
    const { node, full } = cluster.run("a");
    await cluster.write("a", "x".repeat(1 << 18));
    full.next("ENOSPC");
    await cluster.settle();
    const forgotten = await cluster.result(node.exportSnapshot());
    await cluster.advance(60_001);
    const slow = (await cluster.result(node.exportSnapshot())).chunks[Symbol.asyncIterator]();
    await expect(cluster.result(text(forgotten.chunks))).rejects.toThrow(/nobody has read it for 60000 ms/);
    for (let i = 0; i < 3; i += 1) {
      await cluster.advance(40_000);
      expect((await cluster.result(slow.next())).done).toBe(false);
    }
  });
});

describe("a database under withSessions that is too old for a command", () => {
  it("skips no earlier command of that batch", async () => {
    const database = new SimulatedDatabase<string>();
    let isOld = true;
    const wrap = (list: ListMachine) => {
      const machine = new DatabaseMachine(database, list);
      const apply = machine.apply.bind(machine);
      machine.apply = (batch, mark) => {
        const unknown = batch.find(({ command }) => isOld && command === "new");
        if (unknown !== undefined) throw new OutdatedError(0, 1, unknown.index);
        return apply(batch, mark);
      };
      return withSessions(onDisk(machine), { resultCodec: msgpackCodec<number>() });
    };
    const cluster = new MemoryCluster({ ids: ["a"], wrap });
    const { node } = await cluster.start("a");
    await cluster.leader();
    const opened = outcomeOf(node.propose({ type: "openSession", wallTime: 0 }));
    await cluster.until(() => opened.value !== null);
    const session = defined(opened.value).index;
    outcomeOf(
      node.proposeBatch([
        { type: "command", session, sequence: 1, ackedThrough: 0, wallTime: 0, command: "numbered" },
        { type: "plain", command: "plain" },
        { type: "plain", command: "new" },
      ]),
    );
    await cluster.until(() => cluster.eventsOf("a", "ApplyingStopped").length === 1);
    isOld = false;
    const { machine } = await cluster.restart("a");
    await cluster.until(() => machine.words.includes("new"));
    expect(machine.words).toEqual(["numbered", "plain", "new"]);
  });
});
