import { mkdirSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { makeDirectory } from "../../../lib/node/storage/file/directory.js";
import type { Files } from "../../../lib/node/storage/file/disk.js";
import {
  assertEntries,
  bytesOf,
  chunked,
  commands,
  IDENTITY,
  metaOf,
  Store,
} from "../../../lib/testing/storage-fixture.js";
import { type FaultyWrites, fileFixture, temporaryDirectory } from "../../support/file-fixture.js";
import { long } from "../../support/long.js";

describe("FileStorage", () => {
  async function withStore(body: (store: Store, writes: FaultyWrites, path: string) => Promise<void>): Promise<void> {
    const fixture = fileFixture();
    const store = new Store(fixture);
    await store.open();
    await body(store, fixture.writes, fixture.path);
    await store.storage.close();
    await fixture.dispose();
  }

  it("combines all appends that arrive during a write into the next write", () =>
    withStore(async (store, writes) => {
      const before = writes.count;
      const first = store.write({ entries: commands(1, 1, 1) });
      while (writes.count === before) await new Promise((resolve) => setImmediate(resolve));
      const rest = Array.from({ length: 100 }, (_, i) => store.write({ entries: commands(i + 2, i + 2, 1) }));
      await Promise.all([first, ...rest]);
      expect(writes.count - before).toBe(2);
    }));

  it("combines the appends of successive microtasks into one write", () =>
    withStore(async (store, writes) => {
      const before = writes.count;
      const appends: Promise<void>[] = [];
      for (let index = 1; index <= 100; index++) {
        appends.push(store.write({ entries: commands(index, index, 1) }));
        await Promise.resolve();
      }
      await Promise.all(appends);
      expect(writes.count - before).toBe(1);
    }));

  it("combines the appends of several callers, even if each caller waits for one append before it makes the next", () =>
    withStore(async (store, writes) => {
      const before = writes.count;
      let index = 0;
      const call = (): Promise<void> => store.write({ entries: commands(++index, index, 1) });
      const caller = async (): Promise<void> => {
        for (let round = 0; round < 10; round++) await call();
      };
      await Promise.all(Array.from({ length: 7 }, caller));
      expect(writes.count - before).toBe(10);
    }));

  it("removes old log files when all their entries are compacted", () =>
    withStore(async (store, _, path) => {
      const segments = (): string[] =>
        readdirSync(path)
          .filter((name) => name.startsWith("log-"))
          .sort();
      for (let index = 1; index <= 300; index++) await store.write({ entries: commands(index, index, 1, 15_000) });
      const before = segments();
      expect(before.length).toBeGreaterThan(4);
      await store.save(250, 1, bytesOf(1, 1));
      await store.storage.compact(100);
      const between = segments();
      await store.storage.compact(250);
      const after = segments();
      expect(between.length).toBeLessThan(before.length);
      expect(after.length).toBeLessThan(between.length);
      // The oldest files were removed first, without a gap.
      expect(before.slice(-between.length)).toEqual(between);
      expect(between.slice(-after.length)).toEqual(after);
      assertEntries(await store.readAll(251, 300), commands(251, 300, 1, 15_000));
      expect(await store.reopen()).toMatchObject({ compacted: { index: 250 }, lastLog: { index: 300 } });
      assertEntries(await store.readAll(251, 300), commands(251, 300, 1, 15_000));
    }));

  it("names the log file that can't be deleted, and the reason", () =>
    withStore(async (store, _, path) => {
      await store.write({ entries: commands(1, 1, 1, 200_000) });
      await store.write({ entries: commands(2, 2, 1, 200_000) });
      await store.save(2, 1, bytesOf(1, 1));
      // The call that deletes a file can't delete a directory.
      rmSync(join(path, "log-0000000001"));
      mkdirSync(join(path, "log-0000000001"));
      await expect(store.storage.compact(2)).rejects.toThrow(
        /^compact: .*log-0000000001 can't be deleted \(.*directory.*\); nothing more is written: .* start the node again$/,
      );
    }));

  it("creates the missing parents of its directory", async () => {
    const root = temporaryDirectory();
    const storage = new FileStorage({ path: join(root, "one", "two", "data") });
    await storage.open(IDENTITY);
    await storage.close();
    expect(readdirSync(join(root, "one", "two"))).toEqual(["data"]);
    rmSync(root, { recursive: true });
  });

  it("gives up where a file system finds no parent for a new directory, although the parent exists", async () => {
    const mkdir = jest.fn((path: string) =>
      Promise.reject(Object.assign(new Error(path), { code: path === "/virtual" ? "EEXIST" : "ENOENT" })),
    );
    const files = { mkdir, readdir: () => Promise.resolve([]) } as unknown as Files;
    await expect(makeDirectory("/virtual/x/data", files)).rejects.toMatchObject({ code: "ENOENT" });
    expect(mkdir.mock.calls.map(([path]) => path)).toEqual(["/virtual/x/data", "/virtual/x", "/virtual", "/virtual/x"]);
  });

  it("can be closed while it is being opened", async () => {
    const path = temporaryDirectory();
    const storage = new FileStorage({ path });
    const opening = storage.open(IDENTITY);
    await storage.close();
    await opening;
    await expect(storage.append({ id: 1, hardState: null, truncateAfter: null, entries: [] })).rejects.toThrow(
      "the storage is closed",
    );
    const again = new FileStorage({ path });
    await again.open(IDENTITY);
    await again.close();
    rmSync(path, { recursive: true });
  });

  long(it)("accepts an append that is larger than a log file", () =>
    withStore(async (store) => {
      await store.write({ entries: commands(1, 1, 1) });
      await store.write({ entries: commands(2, 4, 1, 9_000_000) });
      await store.write({ entries: commands(5, 5, 1) });
      expect((await store.reopen()).lastLog.index).toBe(5);
      assertEntries(await store.readAll(1, 5), [
        ...commands(1, 1, 1),
        ...commands(2, 4, 1, 9_000_000),
        ...commands(5, 5, 1),
      ]);
    }),
  );

  it("reads entries at once while a write of other entries is pending", () =>
    withStore(async (store, writes) => {
      await store.write({ entries: commands(1, 10, 1) });
      const release = writes.hold();
      let isDurable = false;
      const write = store.write({ entries: commands(11, 12, 1) }).then(() => (isDurable = true));
      assertEntries(await store.storage.read(3, 4, 1000), commands(3, 4, 1));
      expect(isDurable).toBe(false);
      release();
      await write;
      expect(writes.failure).toBeNull();
    }));

  it("never changes the payloads that a read has returned", () =>
    withStore(async (store) => {
      await store.write({ entries: commands(1, 50, 1, 500) });
      const read = await store.readAll(1, 50);
      await store.write({ truncateAfter: 0, entries: commands(1, 50, 2, 500) });
      await store.readAll(1, 50);
      assertEntries(read, commands(1, 50, 1, 500));
    }));

  it("keeps the newer of two snapshots that are saved at the same time", () =>
    withStore(async (store) => {
      await store.write({ entries: commands(1, 9, 1) });
      const newer = store.storage.saveSnapshot(metaOf(8, 1), chunked(bytesOf(500_000, 8), 1000), { replaceLog: false });
      const older = store.storage.saveSnapshot(metaOf(4, 1), chunked(bytesOf(500_000, 4), 1000), { replaceLog: false });
      await Promise.all([newer, older]);
      expect((await store.reopen()).snapshot?.last.index).toBe(8);
      expect(Buffer.from(bytesOf(500_000, 8)).equals(await store.snapshotBytes())).toBe(true);
    }));
});
