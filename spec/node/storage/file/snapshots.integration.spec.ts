import { readdirSync, rmSync, symlinkSync, truncateSync } from "node:fs";
import { setImmediate } from "node:timers/promises";
import { FileStorage } from "../../../../lib/node/storage/file.js";
import { POOL } from "../../../../lib/node/storage/file/disk.js";
import {
  openSnapshot,
  prepareSnapshot,
  removeTemporaries,
  SNAPSHOT_CHUNK_BYTES,
  type SnapshotReader,
} from "../../../../lib/node/storage/file/snapshots.js";
import { bytesOf, chunked, metaOf } from "../../../../lib/testing/storage-fixture.js";
import { defined } from "../../../support/defined.js";
import { temporaryDirectory } from "../../../support/file-fixture.js";
import { itOnPosix } from "../../../support/platform.js";

describe("the snapshot file", () => {
  let directory: string;
  beforeEach(() => (directory = temporaryDirectory()));
  afterEach(() => rmSync(directory, { recursive: true, force: true }));

  const names = (): string[] =>
    readdirSync(directory)
      .map((name) => (name.startsWith("snapshot.tmp-") ? "temporary" : name))
      .sort();
  const prepared = (index: number, content: Uint8Array) =>
    prepareSnapshot(directory, metaOf(index, 1), chunked(content, 100_000), POOL);
  const opened = async (): Promise<SnapshotReader> => defined(await openSnapshot(directory), "the snapshot");
  const rest = async (reader: SnapshotReader, offset = 0): Promise<Buffer> => {
    const parts: Uint8Array[] = [];
    for await (const chunk of reader.chunks(offset)) parts.push(chunk);
    return Buffer.concat(parts);
  };
  const [older, newer] = [bytesOf(2 * SNAPSHOT_CHUNK_BYTES + 5, 1), bytesOf(3 * SNAPSHOT_CHUNK_BYTES, 2)];

  it("is a temporary file until it is published; then it replaces the old snapshot", async () => {
    await (await prepared(5, older)).publish();
    expect(names()).toEqual(["snapshot"]);
    const next = await prepared(6, newer);
    expect(names()).toEqual(["snapshot", "temporary"]);
    expect((await rest(await opened())).equals(older)).toBe(true);
    await next.publish();
    expect(names()).toEqual(["snapshot"]);
    expect((await rest(await opened())).equals(newer)).toBe(true);
  });

  it("is synced after every 4 MiB, so that no sync takes long", async () => {
    const syncedMiB: number[] = [];
    const open: typeof POOL.open = async (path, flags) => {
      const file = await POOL.open(path, flags);
      file.sync = file.datasync = async () => void syncedMiB.push((await file.stat()).size >> 20);
      return file;
    };
    await prepareSnapshot(directory, metaOf(5, 1), chunked(new Uint8Array(9 << 20), 1 << 20), { ...POOL, open });
    expect(syncedMiB).toEqual([4, 8, 9]);
  });

  it.each([8, 9.5])("of %d chunks is read from any offset, also if the disk is slow to take them", async (chunks) => {
    const content = bytesOf(chunks * SNAPSHOT_CHUNK_BYTES, 3);
    const open: typeof POOL.open = async (path, flags) => {
      const file = await POOL.open(path, flags);
      const writeFile = file.writeFile.bind(file);
      file.writeFile = (bytes) => file.stat().then(() => writeFile(bytes));
      return file;
    };
    await (await prepareSnapshot(directory, metaOf(5, 1), chunked(content, 100_000), { ...POOL, open })).publish();
    for (const offset of [0, 1, 3.5, 4, 5.25, chunks, chunks + 4].map((at) => at * SNAPSHOT_CHUNK_BYTES))
      expect((await rest(await opened(), offset)).equals(content.subarray(offset))).toBe(true);
  });

  it.each([1, 2, 3])("is removed if write %d of three fails", async (failing) => {
    let writes = 0;
    const open: typeof POOL.open = async (path, flags) => {
      const file = await POOL.open(path, flags);
      const writeFile = file.writeFile.bind(file);
      file.writeFile = (bytes) => ((writes += 1) === failing ? Promise.reject(new Error("EIO")) : writeFile(bytes));
      return file;
    };
    const content = chunked(new Uint8Array(9 * SNAPSHOT_CHUNK_BYTES), 100_000);
    await expect(prepareSnapshot(directory, metaOf(5, 1), content, { ...POOL, open })).rejects.toThrow("EIO");
    expect([writes, names()]).toEqual([failing, []]);
  });

  it("is given up with the first bytes after a failed write", async () => {
    const open: typeof POOL.open = async (path, flags) =>
      Object.assign(await POOL.open(path, flags), { writeFile: () => Promise.reject(new Error("EIO")) });
    let drops = 0;
    const trickle = async function* (): AsyncGenerator<Uint8Array> {
      yield new Uint8Array(4 * SNAPSHOT_CHUNK_BYTES);
      while ((drops += 1) < 100) yield await setImmediate(new Uint8Array(1));
    };
    await expect(prepareSnapshot(directory, metaOf(5, 1), trickle(), { ...POOL, open })).rejects.toThrow("EIO");
    expect([drops, names()]).toEqual([1, []]);
  });

  it("fails for a read ahead only when the reader gets there", async () => {
    await (await prepared(5, bytesOf(9 * SNAPSHOT_CHUNK_BYTES, 3))).publish();
    const reader = await opened();
    truncateSync(`${directory}/snapshot`, 5 * SNAPSHOT_CHUNK_BYTES);
    let chunks = 0;
    const reading = async (): Promise<void> => {
      for await (const { length } of reader.chunks(0)) chunks += length / SNAPSHOT_CHUNK_BYTES;
    };
    await expect(reading()).rejects.toThrow("the file is cut short");
    expect(chunks).toBe(4);
  });

  it("can be read to its end after another snapshot has replaced it", async () => {
    await (await prepared(5, older)).publish();
    const reader = await opened();
    const parts: Uint8Array[] = [];
    for await (const chunk of reader.chunks(0)) {
      if (parts.length === 0) await (await prepared(6, newer)).publish();
      parts.push(chunk);
    }
    expect(Buffer.concat(parts).equals(older)).toBe(true);
    expect((await rest(await opened())).equals(newer)).toBe(true);
  });

  it("is removed when it is discarded or when its source fails", async () => {
    await (await prepared(5, older)).publish();
    await (await prepared(6, newer)).discard();
    const broken = async function* (): AsyncGenerator<Uint8Array> {
      yield newer;
      throw new RangeError("no more");
    };
    await expect(prepareSnapshot(directory, metaOf(6, 1), broken(), POOL)).rejects.toThrow("no more");
    expect(names()).toEqual(["snapshot"]);
    expect((await rest(await opened(), 7)).equals(older.subarray(7))).toBe(true);
  });

  it("is removed by `removeTemporaries` if a crash left it unfinished", async () => {
    await (await prepared(5, older)).publish();
    await prepared(6, newer);
    await removeTemporaries(directory, POOL);
    expect(names()).toEqual(["snapshot"]);
    expect((await rest(await opened())).equals(older)).toBe(true);
  });

  itOnPosix("gives a StorageError if it can't be opened", async () => {
    const storage = new FileStorage({ path: directory });
    await storage.open({ clusterId: "shop", nodeId: "a" });
    symlinkSync("snapshot", `${directory}/snapshot`); // a link to itself
    await expect(storage.readSnapshot().finally(() => storage.close())).rejects.toMatchObject({ name: "StorageError" });
  });
});
