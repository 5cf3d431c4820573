import { CorruptLogError, StorageError } from "../../../lib/base/errors.js";
import { NO_CONFIGURATION } from "../../../lib/core/configuration.js";
import { EMPTY_PAYLOAD, type Entry } from "../../../lib/core/entry.js";
import { MemoryDisk, MemoryStorage } from "../../../lib/node/storage/memory.js";

const identity = { clusterId: "c", nodeId: "a" };

function entries(from: number, to: number, term = 1): Entry[] {
  return Array.from({ length: to - from + 1 }, (_, i) => ({
    index: from + i,
    term,
    kind: "command",
    payload: EMPTY_PAYLOAD,
  }));
}

function write(id: number, from: number, to: number) {
  return { id, hardState: null, truncateAfter: null, entries: entries(from, to) };
}

describe("MemoryStorage", () => {
  it("copies the chunks of a snapshot, so that the state machine may reuse its Buffer", async () => {
    const storage = new MemoryStorage();
    await storage.open(identity);
    async function* chunks(): AsyncGenerator<Uint8Array> {
      const buffer = Buffer.alloc(1);
      for (const byte of [1, 2, 3]) yield await Promise.resolve(buffer.fill(byte));
    }
    const meta = { last: { index: 1, term: 1 }, configuration: NO_CONFIGURATION, configurationIndex: 0 };
    await storage.saveSnapshot(meta, chunks(), { replaceLog: true });
    const bytes: number[] = [];
    for await (const chunk of (await storage.readSnapshot())?.chunks ?? []) bytes.push(...chunk);
    expect(bytes).toEqual([1, 2, 3]);
  });

  it("returns the payloads that were appended, and no copies", async () => {
    const storage = new MemoryStorage();
    await storage.open(identity);
    const given = entries(1, 2);
    await storage.append({ id: 1, hardState: null, truncateAfter: null, entries: given });
    const read = await storage.read(1, 2, Infinity);
    expect(read).toEqual(given);
    expect(read[0]?.payload).toBe(given[0]?.payload);
    expect(read[1]?.payload).toBe(given[1]?.payload);
  });

  it("completes no append while syncs are held, and completes all appends in order when the syncs are released", async () => {
    const disk = new MemoryDisk();
    const storage = new MemoryStorage(disk);
    await storage.open(identity);
    disk.holdSync();
    const order: number[] = [];
    const all = [1, 2, 3].map((id) => storage.append(write(id, id, id)).then(() => order.push(id)));
    await Promise.resolve();
    expect(order).toEqual([]);
    expect((await storage.read(1, 3, Infinity)).map((entry) => entry.index)).toEqual([1, 2, 3]);
    disk.releaseSync();
    await Promise.all(all);
    expect(order).toEqual([1, 2, 3]);
  });

  it("loses unsynced writes in a crash, except for the first `survivingWrites`; the pending promises never settle", async () => {
    const disk = new MemoryDisk();
    const storage = new MemoryStorage(disk);
    await storage.open(identity);
    await storage.append(write(1, 1, 1));
    disk.holdSync();
    let settled = 0;
    const count = () => (settled += 1);
    void storage.append(write(2, 2, 3)).then(count, count);
    void storage.append(write(3, 4, 5)).then(count, count);
    disk.crash({ survivingWrites: 1 });
    void storage.append(write(4, 4, 5)).then(count, count);
    const state = await new MemoryStorage(disk).open(identity);
    expect(state.lastLog).toEqual({ index: 3, term: 1 });
    expect(settled).toBe(0);
  });

  it("does not let a sync from before a crash fail the writes after the crash", async () => {
    const disk = new MemoryDisk();
    const before = new MemoryStorage(disk);
    await before.open(identity);
    void before.append(write(1, 1, 1));
    disk.crash();
    disk.failNextSync();
    const after = new MemoryStorage(disk);
    await after.open(identity);
    await expect(after.read(1, 1, Infinity)).rejects.toThrow("entry 1 is not in the log");
    await expect(after.append(write(1, 1, 1))).rejects.toThrow("EIO");
  });

  it("syncs with the given latency, and adds writes that arrive during a sync to the next sync", async () => {
    const timers: { delayMs: number; callback: () => void }[] = [];
    const clock = {
      now: () => 0,
      wallTime: () => 0,
      yield: (callback: () => void) => callback(),
      schedule: (delayMs: number, callback: () => void) => {
        timers.push({ delayMs, callback });
        return () => undefined;
      },
    };
    const disk = new MemoryDisk({ clock, syncLatencyMs: 5 });
    const storage = new MemoryStorage(disk);
    await storage.open(identity);
    const first = storage.append(write(1, 1, 1));
    const second = storage.append(write(2, 2, 2));
    expect(timers.map((timer) => timer.delayMs)).toEqual([5]);
    timers[0]?.callback();
    await first;
    expect(disk.unsyncedWrites).toBe(1);
    timers[1]?.callback();
    await second;
    expect(disk.unsyncedWrites).toBe(0);
  });

  it("rejects all later calls after a failed sync", async () => {
    const disk = new MemoryDisk();
    const storage = new MemoryStorage(disk);
    await storage.open(identity);
    await storage.append(write(1, 1, 1));
    disk.failNextSync();
    await expect(storage.append(write(2, 2, 2))).rejects.toThrow(StorageError);
    await expect(storage.append(write(3, 3, 3))).rejects.toThrow(StorageError);
    await expect(storage.read(1, 1, Infinity)).rejects.toThrow(StorageError);
    await storage.close();
    expect((await new MemoryStorage(disk).open(identity)).lastLog.index).toBe(1);
  });

  it("reports a corrupt entry when it is read, and when the storage is opened again", async () => {
    const disk = new MemoryDisk();
    const storage = new MemoryStorage(disk);
    await storage.open(identity);
    await storage.append(write(1, 1, 3));
    disk.corruptEntry(2);
    await expect(storage.read(1, 3, Infinity)).rejects.toMatchObject({ name: "CorruptLogError", index: 2 });
    await storage.close();
    await expect(new MemoryStorage(disk).open(identity)).rejects.toThrow(CorruptLogError);
  });

  it("can't be opened after close, even if it was never open", async () => {
    const storage = new MemoryStorage();
    await storage.close();
    await expect(storage.open(identity)).rejects.toThrow("closed before");
  });
});
