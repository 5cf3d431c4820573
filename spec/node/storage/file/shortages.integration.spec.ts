import { cpSync, promises, readdirSync, realpathSync, rmSync, statSync } from "node:fs";
import { constants } from "node:os";
import { join } from "node:path";
import threads from "node:worker_threads";
import { filter, firstValueFrom } from "rxjs";
import { openReplicated, StorageFullError, waitFor } from "../../../../lib/index.js";
import { FileStorage } from "../../../../lib/node/storage/file.js";
import { Segment } from "../../../../lib/node/storage/file/segment.js";
import {
  assertEntries,
  bytesOf,
  chunked,
  commands,
  IDENTITY,
  metaOf,
} from "../../../../lib/testing/storage-fixture.js";
import { temporaryDirectory } from "../../../support/file-fixture.js";
import { long } from "../../../support/long.js";

let root: string;
let storage: FileStorage;

beforeEach(async () => {
  // Without threads, the storage calls `node:fs/promises`, where the tests inject their faults.
  jest.spyOn(threads, "Worker").mockImplementation(() => {
    throw systemError("EMFILE");
  });
  root = realpathSync(temporaryDirectory());
  storage = new FileStorage({ path: root });
  await storage.open(IDENTITY);
});
afterEach(async () => {
  await storage.close();
  jest.restoreAllMocks();
  rmSync(root, { recursive: true });
});

const systemError = (code: string): Error => Object.assign(new Error(code), { code });
const fillDisk = (error = systemError("ENOSPC")): jest.SpyInstance =>
  jest.spyOn(Segment, "create").mockRejectedValue(error);
const untilFull = (isFull: boolean): Promise<unknown> =>
  firstValueFrom(storage.full.pipe(filter((error) => (error !== null) === isFull)));
const append = (index: number, bytes: number): Promise<void> =>
  storage.append({ id: index, hardState: null, truncateAfter: null, entries: commands(index, index, 1, bytes) });
const save = (index: number, replaceLog: boolean): Promise<unknown> =>
  storage.saveSnapshot(metaOf(index, 1), chunked(bytesOf(10, 1), 10), { replaceLog });

async function reopen(path = root): ReturnType<FileStorage["open"]> {
  await storage.close();
  storage = new FileStorage({ path });
  return storage.open(IDENTITY);
}

describe("a full disk", () => {
  it.each([
    ["ENOSPC", systemError("ENOSPC")],
    ["EDQUOT", Object.assign(systemError("UNKNOWN"), { errno: -constants.errno.EDQUOT })],
  ])("after %s, an append waits for space while the log stays readable", async (_, error) => {
    const fault = fillDisk(error);
    await append(1, 150_000);
    await untilFull(true);
    const waiting = append(2, 150_000);
    assertEntries(await storage.read(1, 2, Infinity), commands(1, 1, 1, 150_000));
    fault.mockRestore();
    await Promise.all([waiting, untilFull(false)]);
    expect((await reopen()).lastLog.index).toBe(2);
  });

  it.each([
    ["says so if it can't keep the final commit", false],
    ["keeps a final commit that a snapshot covers", true],
  ])("close %s", async (_, isCovered) => {
    await append(1, 150_000);
    if (isCovered) await save(2, false);
    const fault = fillDisk();
    append(2, 2_000_000).catch(() => undefined); // it fails when the storage closes
    await untilFull(true);
    storage.saveCommit({ index: 2, term: 1 }, true);
    const error = await storage.close().catch((error: unknown) => error);
    const refusal = { name: "StorageFullError", message: expect.stringContaining("only through entry 0 of 2") };
    expect(error).toEqual(isCovered ? undefined : expect.objectContaining(refusal));
    fault.mockRestore();
    storage = new FileStorage({ path: root });
    expect((await storage.open(IDENTITY)).lastLog.index).toBe(isCovered ? 2 : 1);
  });

  long(it)(
    "a compaction overtakes an append that waits for space, and survives a crash before that append",
    async () => {
      for (const index of [1, 2, 3]) await append(index, 200_000);
      await save(2, false);
      const fault = fillDisk();
      const waiting = append(4, 2_000_000);
      await untilFull(true);
      await storage.compact(2);
      expect(readdirSync(root)).not.toContain("log-0000000001");
      const crashed = temporaryDirectory();
      cpSync(root, crashed, { recursive: true, filter: (path) => !path.includes("lock-") });
      fault.mockRestore();
      await waiting;
      expect(await reopen()).toMatchObject({ compacted: { index: 2 }, lastLog: { index: 4 } });
      const state = await reopen(crashed);
      expect([state.compacted.index, state.lastLog.index, state.repaired]).toEqual([2, 3, undefined]);
      assertEntries(await storage.read(3, 3, Infinity), commands(3, 3, 1, 200_000));
      await storage.close();
      rmSync(crashed, { recursive: true });
    },
  );

  it("a full disk that then breaks fails an append, instead of staying full for ever", async () => {
    const fault = fillDisk();
    await append(1, 150_000);
    await untilFull(true);
    fault.mockRejectedValue(systemError("EIO"));
    await untilFull(false);
    await expect(append(2, 150_000)).rejects.toThrow("EIO");
  });

  it("a record whose write lacked space is written again as a whole", async () => {
    const write = jest.spyOn(Segment.prototype, "write").mockRejectedValueOnce(systemError("ENOSPC"));
    await append(1, 2_000);
    expect(write.mock.calls).toEqual([write.mock.calls[0], write.mock.calls[0]]);
    await reopen();
    assertEntries(await storage.read(1, 1, Infinity), commands(1, 1, 1, 2_000));
  });

  it("close() rejects a waiting append, and votes still fit after the restart", async () => {
    fillDisk();
    await append(1, 225_000);
    const refused = expect(append(2, 30_000)).rejects.toThrow("ENOSPC");
    await reopen();
    await refused;
    for (let term = 1; term <= 20; term++)
      await storage.append({ id: term, hardState: { term, votedFor: "a" }, truncateAfter: null, entries: [] });
    expect(await reopen()).toMatchObject({ hardState: { term: 20 }, lastLog: { index: 1 } });
  });

  it("a restart uses the segment that the previous run created ahead", async () => {
    await append(1, 150_000);
    const create = fillDisk();
    await reopen();
    await append(2, 150_000);
    expect(create).not.toHaveBeenCalled();
    expect((await reopen()).lastLog.index).toBe(2);
  });

  it.each(["open", "rename"] as const)("a snapshot whose %s lacks space leaves nothing behind", async (call) => {
    const before = readdirSync(root);
    jest.spyOn(promises, call).mockRejectedValueOnce(systemError("ENOSPC"));
    await expect(save(5, true)).rejects.toThrow(StorageFullError);
    expect(readdirSync(root)).toEqual(before);
    expect(await firstValueFrom(storage.full)).toBe("ENOSPC");
    await save(5, true);
    expect(await firstValueFrom(storage.full)).toBeNull();
  });

  it("dispatch rejects by name, and works again when there is space", async () => {
    const timeoutMs = 600_000;
    const store = await openReplicated({
      node: {
        id: "a",
        peers: { a: "127.0.0.1:1" },
        listen: "127.0.0.1:0",
        dataDir: join(root, "a"),
        isolate: false,
        requestTimeoutMs: timeoutMs,
      },
      reducer: (length: number, text: string) => length + text.length,
      initial: 0,
    });
    const fault = fillDisk();
    await store.dispatch("x".repeat(150_000));
    await waitFor(store.node, ({ isStorageFull }) => isStorageFull, { timeoutMs });
    await expect(store.dispatch("refused")).rejects.toThrow(StorageFullError);
    fault.mockRestore();
    await waitFor(store.node, ({ isStorageFull }) => !isStorageFull, { timeoutMs });
    await store.dispatch("x");
    expect(await store.node.read()).toBe(150_001);
    await store.stop();
  });
});

it.each(["EMFILE", "ENFILE"])("every call of the storage outlasts a passing %s", async (code) => {
  const { open } = promises;
  let calls = 0;
  jest
    .spyOn(promises, "open")
    .mockImplementation((...args) => (calls++ % 2 === 0 ? Promise.reject(systemError(code)) : open(...args)));
  await append(1, 200_000);
  await append(2, 200_000);
  await save(1, false);
  await storage.compact(1);
  expect((await storage.readSnapshot())?.meta.last.index).toBe(1);
  assertEntries(await storage.read(2, 2, Infinity), commands(2, 2, 1, 200_000));
  expect(calls).toBeGreaterThan(10);
});

(process.platform === "linux" ? describe : describe.skip)("the data directory", () => {
  it("a long path is locked without a temporary directory", async () => {
    jest.spyOn(promises, "mkdtemp").mockRejectedValue(systemError("EROFS"));
    const path = join(root, "long".repeat(50));
    await reopen(path);
    await expect(new FileStorage({ path }).open(IDENTITY)).rejects.toThrow("is in use by process");
  });

  it("new files and directories are private", async () => {
    jest.restoreAllMocks();
    const path = join(root, "new");
    await reopen(path);
    await save(1, true);
    const modes = [".", "rxraft.json", "log-0000000001", "snapshot"].map(
      (name) => statSync(join(path, name)).mode & 0o777,
    );
    expect(modes).toEqual([0o700, 0o600, 0o600, 0o600]);
  });

  it("a network file system is refused, but not a local disk beside or below it", async () => {
    const mounts = `sda / ext4 rw\nsdb ${root}/a\\040b/local xfs rw\nhost:/ ${root}/a\\040b nfs4 rw\n`;
    const openAt = (name: string): ReturnType<typeof reopen> => {
      jest.spyOn(promises, "readFile").mockResolvedValueOnce(mounts);
      return reopen(join(root, name));
    };
    await expect(openAt("a b/data")).rejects.toThrow("is on a network file system (nfs4)");
    for (const name of ["a b/local", "a bc"]) expect((await openAt(name)).lastLog.index).toBe(0);
  });
});
