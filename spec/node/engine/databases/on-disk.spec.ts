import { text } from "node:stream/consumers";
import { isCheckpoint, CHECKPOINT_HEADER, watchForCheckpoint } from "../../../../lib/base/checkpoint.js";
import { databaseOf } from "../../../../lib/base/database.js";
import { ConfigError, msgpackCodec, onDisk, StoppedError, withSessions } from "../../../../lib/index.js";
import { openTestNodes } from "../../../../lib/testing/test-cluster.js";
import { DatabaseMachine, SimulatedDatabase } from "../../../system/simulation/database.js";
import { defined } from "../../../support/defined.js";
import { DiskCluster, type ListDatabase } from "../../../support/disk-cluster.js";
import { ListMachine } from "../../../support/list-machine.js";
import { outcomeOf } from "../../../support/memory-cluster.js";
import { ThreadedCluster } from "../../../support/threaded-cluster.js";

function listDatabase(): ListDatabase {
  return new DatabaseMachine(new SimulatedDatabase<string>(), new ListMachine());
}

describe("onDisk", () => {
  it("names the methods that a machine lacks", () => {
    expect(() => onDisk(new ListMachine() as never)).toThrow(ConfigError);
    expect(() => onDisk(new ListMachine() as never)).toThrow(/an object that has open\(\), sync\(\), close\(\)/);
  });

  it("needs stored results only under withSessions", async () => {
    const forget = (machine: ListDatabase): ListDatabase =>
      Object.defineProperty(machine, "results", { value: undefined });
    expect(() => withSessions(onDisk(forget(listDatabase())), { resultCodec: msgpackCodec() })).toThrow(
      /machine\.results/,
    );
    const cluster = new DiskCluster(["a"]);
    cluster.onMachine = forget;
    await cluster.start("a");
    await cluster.write("a", "x");
    await cluster.restart("a");
    expect(await cluster.words("a")).toEqual(["x"]);
  });

  it("refuses a wrapper that hides the database from the node", async () => {
    const { apply, snapshot, restore, reset } = onDisk(listDatabase());
    const starting = new DiskCluster(["a"]).start("a", { stateMachine: { apply, snapshot, restore, reset } });
    await expect(starting).rejects.toThrow(/is from onDisk\(\).*wrap the DiskMachine instead/);
  });

  it("refuses a second node, and leaves the database open for the first", async () => {
    const cluster = new DiskCluster(["a"]);
    const stateMachine = onDisk(listDatabase());
    await cluster.start("a", { stateMachine });
    await expect(cluster.join("b", { stateMachine })).rejects.toThrow(/another node uses this state machine/);
    await cluster.write("a", "x");
    expect(await cluster.words("a")).toEqual(["x"]);
  });
});

describe("the database", () => {
  it("is closed even if the node's thread has to be terminated", async () => {
    const machine = listDatabase();
    const close = jest.spyOn(machine, "close");
    const cluster = new ThreadedCluster({ ids: ["a"], settings: () => ({ stateMachine: onDisk(machine) }) });
    const [{ node, worker }] = await cluster.start();
    worker.freeze();
    await expect(cluster.result(node.stop())).rejects.toThrow(/has not answered/);
    expect(close).toHaveBeenCalledTimes(1);
  });

  it("may take real time in a test cluster, whose clock skips idle time", async () => {
    const delay = async (): Promise<void> => {
      for (let round = 0; round < 2_000; round += 1) await new Promise(setImmediate);
    };
    const databases = new Map(["a", "b", "c"].map((id) => [id, new SimulatedDatabase<string>()]));
    await using cluster = await openTestNodes({
      stateMachine: (id) => onDisk(new DatabaseMachine(defined(databases.get(id)), new ListMachine(), { delay })),
      node: { snapshotPolicy: { keepEntries: 0 } },
    });
    await cluster.stop("c");
    const leader = await cluster.leader();
    await leader.propose("x");
    await leader.takeSnapshot();
    const restarted = await cluster.restart("c");
    await cluster.caughtUp();
    expect(await restarted.read("", { consistency: "stale" })).toEqual(["x"]);
  });
});

describe("a checkpoint", () => {
  it("copies nothing, and keeps the results since the checkpoint before it", async () => {
    const cluster = await DiskCluster.of(["a"], { snapshotPolicy: { entries: 3, keepEntries: 0 } });
    const copies = jest.spyOn(defined(cluster.machines.get("a")), "snapshot");
    for (const word of "abcdefg") await cluster.write("a", word);
    await cluster.settle();
    expect(cluster.database("a").transactions.filter(({ type }) => type === "sync")).toMatchObject([
      { mark: "rxraft 1 rxraft a 1 3 2", keepResultsAfter: 0 },
      { mark: "rxraft 1 rxraft a 1 6 2", keepResultsAfter: 3 },
      { mark: "rxraft 1 rxraft a 1 9 2", keepResultsAfter: 6 },
    ]);
    expect(cluster.disk("a").image.compacted.index).toBe(9);
    expect(copies).not.toHaveBeenCalled();
  });

  it("frees the log when the disk is full, without a copy", async () => {
    const cluster = await DiskCluster.of(["a"], { snapshotPolicy: {} });
    await cluster.write("a", "x".repeat(2 << 20));
    cluster.run("a").full.next("ENOSPC");
    await cluster.until(() => cluster.disk("a").image.entries.bytes === 0);
    expect(cluster.stored("a")).toBe("checkpoint");
  });

  it("stores no mark after a batch has failed, because the batch may have taken effect", async () => {
    const cluster = await DiskCluster.of(["a"]);
    const machine = defined(cluster.machines.get("a"));
    const sync = jest.spyOn(machine, "sync");
    machine.apply = () => new Promise((_, reject) => cluster.clock.schedule(5, () => reject(new Error("EIO"))));
    const { node, options } = cluster.run("a");
    outcomeOf(node.propose("x"));
    await cluster.advance(1);
    const syncing = defined(databaseOf(options.stateMachine)).sync({ index: 2, term: 2 }, 0);
    await expect(cluster.result(syncing)).rejects.toThrow("EIO");
    expect(sync).not.toHaveBeenCalled();
  });

  it("stops the node if the sync fails, and keeps the log", async () => {
    const cluster = await DiskCluster.of(["a"]);
    await cluster.write("a", "x");
    const machine = defined(cluster.machines.get("a"));
    const close = jest.spyOn(machine, "close");
    machine.sync = () => Promise.reject(new Error("EIO"));
    await expect(cluster.checkpoint("a")).rejects.toThrow(StoppedError);
    await cluster.result(cluster.node("a").stop());
    expect(cluster.eventsOf("a", "FatalErrorRaised")).toMatchObject([{ operation: "sync", error: "EIO" }]);
    expect([cluster.stored("a"), close.mock.calls.length]).toEqual(["nothing", 1]);
  });

  it("delays a stop by a second at most, and a database that hangs makes the stop fail in time", async () => {
    const cluster = await DiskCluster.of(["a"]);
    defined(cluster.machines.get("a")).sync = () => new Promise(() => undefined);
    const stopping = outcomeOf(cluster.node("a").stop());
    await cluster.advance(1_001);
    expect(cluster.node("a").metrics.value.runningState).toBe("stopped");
    await cluster.advance(10_001);
    expect(String(stopping.error)).toMatch(/the database has not closed after 10000 ms/);
  });

  it.each([1, 5, 100])("is recognized in chunks of %i bytes, and other snapshots pass unchanged", async (size) => {
    async function* chunksOf(bytes: readonly number[]): AsyncGenerator<Uint8Array> {
      for (let at = 0; at < bytes.length; at += size) yield Uint8Array.from(bytes.slice(at, at + size));
    }
    const stripped = async (bytes: readonly number[]): Promise<number[]> => {
      const read: number[] = [];
      for await (const chunk of watchForCheckpoint(chunksOf(bytes), () => "strip")) read.push(...chunk);
      return read;
    };
    const header = [...CHECKPOINT_HEADER];
    expect([await isCheckpoint(chunksOf(header)), await stripped([...header, 1, 2])]).toEqual([true, [1, 2]]);
    for (const other of [[], header.slice(0, -1), [...header.slice(0, -1), 0, 1]])
      expect([await isCheckpoint(chunksOf(other)), await stripped(other)]).toEqual([false, other]);
  });
});

describe("an export", () => {
  it("has the whole state although a checkpoint is up to date, and leaves no copy behind", async () => {
    const cluster = await DiskCluster.of(["a"]);
    await cluster.write("a", "x", "y");
    await cluster.checkpoint("a");
    const { meta, chunks } = await cluster.result(cluster.node("a").exportSnapshot());
    await cluster.until(() => cluster.stored("a") === "checkpoint");
    expect([meta.bytes, await cluster.result(text(chunks))]).toEqual([3, "x\ny"]);
  });

  it("comes straight from the database if the disk is full, one copy at a time", async () => {
    const cluster = await DiskCluster.of(["a"]);
    const { node, full } = cluster.run("a");
    await cluster.write("a", "x".repeat(1 << 17));
    full.next("ENOSPC");
    await cluster.settle();
    const { meta, chunks } = await cluster.result(node.exportSnapshot());
    await expect(cluster.result(node.exportSnapshot())).rejects.toThrow(/is being copied.*try again/);
    full.next(null);
    await cluster.settle();
    await cluster.write("a", "later");
    expect([meta.bytes, (await cluster.result(text(chunks))).length]).toEqual([1 << 17, 1 << 17]);
    expect(cluster.stored("a")).toBe("nothing");
    expect((await cluster.result(node.exportSnapshot())).meta.bytes).toBe((1 << 17) + 6);
  });

  it("gives up a copy that would take the last free space from the database", async () => {
    const cluster = new DiskCluster(["a"]);
    const { node, options } = cluster.create("a");
    Object.assign(options.storage, {
      space: { usage: { subscribe: () => undefined }, freeBytes: 1 << 20, logBytesAfter: () => 0 },
    });
    defined(cluster.machines.get("a")).snapshot = async function* () {
      yield new Uint8Array(9 << 20);
    };
    await cluster.result(node.start());
    await cluster.leader();
    expect((await cluster.result(node.exportSnapshot())).meta.bytes).toBe(9 << 20);
    expect(cluster.eventsOf("a", "SnapshotFailed")[0]?.error).toMatch(/a copy of the database does not fit/);
    expect(cluster.stored("a")).toBe("nothing");
  });
});
