import { execFileSync } from "node:child_process";
import { closeSync, existsSync, openSync, readdirSync, rmSync } from "node:fs";
import { access, mkdir, open, readFile } from "node:fs/promises";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import threads, { Worker } from "node:worker_threads";
import { openRaftNode, waitFor } from "../../../lib/index.js";
import { Disk, POOL } from "../../../lib/node/storage/file/disk.js";
import { assertEntries, bytesOf, commands, Store } from "../../../lib/testing/storage-fixture.js";
import { fileFixture } from "../../support/file-fixture.js";
import { ListMachine } from "../../support/list-machine.js";
import { itOnPosix } from "../../support/platform.js";
import { eventually } from "../../support/eventually.js";

let fixture: ReturnType<typeof fileFixture>;
let store: Store;
const descriptors: number[] = [];

beforeEach(() => {
  fixture = fileFixture();
  store = new Store(fixture);
});

afterEach(async () => {
  jest.restoreAllMocks();
  await fixture.dispose();
  for (const descriptor of descriptors.splice(0)) closeSync(descriptor);
});

/** Replaces a file with a FIFO. A thread that opens it hangs in the kernel until the returned function is called. */
function hangAt(name: string): () => void {
  const file = join(fixture.path, name);
  rmSync(file, { force: true });
  execFileSync("mkfifo", [file]);
  return () => descriptors.push(openSync(file, "r+"));
}

/** Appends entries of 100 kB, one at a time. The first segment holds two of them, and the second five. */
async function append(from: number, to: number): Promise<void> {
  for (const entry of commands(from, to, 1, 100_000)) await store.write({ entries: [entry] });
}

const hasSegment = (number: number): boolean => existsSync(join(fixture.path, `log-000000000${number}`));

itOnPosix(
  "S105 the storage opens, appends, saves a snapshot, compacts, reads and closes while Node's pool is blocked",
  async () => {
    const release = hangAt("fifo");
    const length = Number(process.env["UV_THREADPOOL_SIZE"] ?? 4);
    const blockers = Array.from({ length }, () => open(join(fixture.path, "fifo"), "r"));
    const onPoolAnswer = jest.fn();
    const probe = access(fixture.path).then(onPoolAnswer);
    try {
      await store.open();
      await append(1, 8);
      await store.save(4, 1, bytesOf(300_000, 1));
      await store.storage.compact(4);
      expect([1, 2, 3].map(hasSegment)).toEqual([false, true, true]);
      await store.reopen();
      assertEntries(await store.readAll(5, 8), commands(5, 8, 1, 100_000));
      expect(Buffer.compare(await store.snapshotBytes(), bytesOf(300_000, 1))).toBe(0);
      expect(onPoolAnswer).not.toHaveBeenCalled();
    } finally {
      release();
      await probe;
      for (const blocker of blockers) await (await blocker).close();
    }
  },
);

itOnPosix("S106 appends, new segments and truncations go on while a read hangs", async () => {
  await store.open();
  await append(1, 3);
  const release = hangAt("log-0000000001");
  const onSettled = jest.fn();
  const read = store.storage.read(1, 1, Infinity).finally(onSettled);
  try {
    await append(4, 9);
    await store.write({ truncateAfter: 8 });
    expect(hasSegment(3)).toBe(true);
    expect(onSettled).not.toHaveBeenCalled();
  } finally {
    release();
  }
  await expect(read).rejects.toThrow("ESPIPE"); // a FIFO can't be read at a position
});

it("S106 a read returns the entries from the time of its call, despite a truncation, a compaction and close()", async () => {
  await store.open();
  await append(1, 9);
  await store.save(8, 1, bytesOf(10, 1));
  const [entries] = await Promise.all([
    store.storage.read(1, 9, Infinity),
    store.write({ truncateAfter: 8, entries: commands(9, 9, 2) }),
    store.storage.compact(8),
  ]);
  assertEntries(entries, commands(1, 9, 1, 100_000));
  const [last] = await Promise.all([store.storage.read(9, 9, Infinity), store.storage.close()]);
  assertEntries(last, commands(9, 9, 2));
});

it("S106 a compaction removes no segment until an earlier read has ended", async () => {
  const files = { ...POOL };
  jest.spyOn(Disk.prototype, "thread").mockReturnValue(files);
  await store.open();
  await append(1, 4);
  await store.save(3, 1, bytesOf(10, 1));
  let release = (): void => undefined;
  const held = new Promise<void>((resolve) => (release = resolve));
  jest.spyOn(files, "open").mockImplementationOnce((path, flags) => held.then(() => POOL.open(path, flags)));
  const remove = jest.spyOn(files, "rm");
  const { count } = fixture.writes;
  const results = Promise.all([store.storage.read(1, 4, Infinity), store.storage.compact(3)]);
  while (fixture.writes.count === count) await nextTurn();
  await store.write({ entries: commands(5, 5, 1) }); // this record follows the record of the compaction
  release();
  expect(remove).not.toHaveBeenCalled();
  assertEntries((await results)[0], commands(1, 4, 1, 100_000));
  expect(hasSegment(1)).toBe(false);
});

it("S106 close() waits for a compaction", async () => {
  await store.open();
  await append(1, 3);
  await store.save(2, 1, bytesOf(10, 1));
  await Promise.all([store.storage.compact(2), store.storage.close()]);
  expect(hasSegment(1)).toBe(false);
});

it.each(["at once", "later"])("S107 the storage keeps working when the start of a thread fails %s", async (when) => {
  const RealWorker = Worker;
  const start = jest.spyOn(threads, "Worker").mockImplementation(() => {
    if (when === "at once") throw new Error("EAGAIN");
    return new RealWorker("throw new Error('EMFILE')", { eval: true });
  });
  await store.open();
  await append(1, 4);
  await store.save(2, 1, bytesOf(10, 1));
  await store.storage.compact(2);
  assertEntries(await store.readAll(3, 4), commands(3, 4, 1, 100_000));
  expect(start).toHaveBeenCalledTimes(3);
});

it("S107: stop() rejects while the disk hangs, and the directory stays locked until the disk answers", async () => {
  const node = await openRaftNode({
    id: "a",
    peers: { a: "127.0.0.1:1" },
    listen: "127.0.0.1:0",
    dataDir: fixture.path,
    stateMachine: new ListMachine(),
    isolate: false,
  });
  await waitFor(node, ({ leadership }) => leadership?.established === true, { timeoutMs: 600_000 });
  hangAt("log-0000000002.tmp");
  try {
    await node.propose("x".repeat(150_000), { timeoutMs: 600_000 }); // the storage begins to create the next segment
    const realTimeout = setTimeout;
    jest.spyOn(globalThis, "setTimeout").mockImplementation((run, ms) => realTimeout(run, ms === 2_000 ? 0 : ms));
    await expect(node.stop()).rejects.toThrow("has not finished its work after 2000 ms");
    jest.restoreAllMocks();
    await expect(store.open()).rejects.toThrow("is in use by process");
  } finally {
    // The thread has 512 KiB to write, so it needs a reader.
    await readFile(join(fixture.path, "log-0000000002.tmp"));
  }
  await eventually(() => !readdirSync(fixture.path).some((name) => name.startsWith("lock-")));
});

it("S107 appends reject when the disk thread dies, and the storage can be opened again", async () => {
  const ref = jest.spyOn(Worker.prototype, "ref");
  await store.open();
  await append(1, 1);
  await (ref.mock.contexts.at(-1) as Worker).terminate();
  await expect(append(2, 2)).rejects.toThrow("the disk thread has ended");
  expect((await store.reopen()).lastLog.index).toBe(1);
});

it("S105 writes that wait behind other calls share the thread's memory, one at a time", async () => {
  const disk = new Disk();
  const files = disk.thread("background");
  await mkdir(fixture.path, { recursive: true });
  const file = await files.open(join(fixture.path, "file"), "w");
  const posted = jest.spyOn(Worker.prototype, "postMessage");
  const write = (byte: number) => file.write(new Uint8Array(1_000).fill(byte), 0, 1_000, 1_000 * byte);
  await Promise.all([file.sync(), write(0), write(1)]);
  await Promise.all([file.sync(), write(2)]);
  const writes = posted.mock.calls.flatMap(([message]) => {
    const [name, args] = message as [string, [number, Uint8Array]];
    return name === "writeSync" ? [args[1].length > 1_000 ? "shared" : "cloned"] : [];
  });
  await file.close();
  disk.close();
  expect(writes).toEqual(["shared", "cloned", "shared"]);
  expect([...(await readFile(join(fixture.path, "file")))]).toEqual(
    [0, 1, 2].flatMap((byte) => Array<number>(1_000).fill(byte)),
  );
});
