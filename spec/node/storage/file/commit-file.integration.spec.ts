import { cpSync, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { CommitFile } from "../../../../lib/node/storage/file/commit-file.js";
import { type Files, POOL } from "../../../../lib/node/storage/file/disk.js";
import { commands, Store } from "../../../../lib/testing/storage-fixture.js";
import { fileFixture } from "../../../support/file-fixture.js";
import "../../../support/without-disk-threads.js";

const LAST = { index: 4, term: 2 };
let fixture: ReturnType<typeof fileFixture>;
let file: string;

beforeEach(() => {
  fixture = fileFixture();
  file = join(fixture.path, "commit");
});
afterEach(() => fixture.dispose());

describe("the file with the commit index", () => {
  async function stoppedCleanly(place = fixture): Promise<Store> {
    const store = new Store(place);
    await store.open();
    await store.write({ hardState: { term: 2, votedFor: null }, entries: commands(1, 5, 2) });
    store.storage.saveCommit?.(LAST, true);
    await store.storage.close();
    return store;
  }

  /** Changes the log as a release does that doesn't know the file. */
  async function behindItsBack(store: Store, write: Parameters<Store["write"]>[0]): Promise<void> {
    const bytes = readFileSync(file);
    await store.reopen();
    await store.write(write);
    await store.storage.close();
    writeFileSync(file, bytes);
  }

  it("is ignored if it is empty, cut short or has a changed byte", async () => {
    const store = await stoppedCleanly();
    const whole = readFileSync(file);
    const changed = [0, 5, 11, 15, 30, 55].map((at) => whole.map((byte, i) => (i === at ? byte ^ 1 : byte)));
    for (const bytes of [whole.subarray(0, 0), whole.subarray(0, 30), ...changed]) {
      writeFileSync(file, bytes);
      expect((await store.reopen()).commit).toBeUndefined();
    }
  });

  it("keeps a note, and loses only the note if that is damaged", async () => {
    const store = await stoppedCleanly();
    await store.reopen();
    store.storage.saveCommit?.(LAST, true, "a note");
    await store.storage.close();
    const whole = readFileSync(file);
    expect((await store.reopen()).commit).toEqual({ last: LAST, isFinal: true, note: "a note" });
    expect((await store.crash()).commit).toEqual({ last: LAST, isFinal: false, note: "a note" });
    await store.storage.close();
    writeFileSync(file, whole.with(whole.indexOf("note"), 0));
    expect((await store.reopen()).commit).toEqual({ last: LAST, isFinal: true });
  });

  it("keeps the applied index, and loses only that if it is damaged", async () => {
    const store = await stoppedCleanly();
    const note = "n".repeat(255);
    await store.reopen();
    store.storage.saveCommit?.(LAST, true, note, 2);
    await store.storage.close();
    const whole = readFileSync(file);
    expect((await store.reopen()).commit).toEqual({ last: LAST, isFinal: true, note, applied: 2 });
    await store.storage.close();
    writeFileSync(file, whole.with(whole.findLastIndex(Boolean), 1));
    expect((await store.reopen()).commit).toEqual({ last: LAST, isFinal: true, note });
  });

  it("is ignored if it belongs to other data", async () => {
    const store = await stoppedCleanly();
    const other = fileFixture();
    await stoppedCleanly(other);
    cpSync(join(other.path, "commit"), file);
    await other.dispose();
    expect((await store.reopen()).commit).toBeUndefined();
  });

  it.each([
    ["appended entries", { entries: commands(6, 7, 2) }],
    ["raised the term", { hardState: { term: 3, votedFor: null } }],
  ])("is not final after an older release has %s", async (_, write) => {
    const store = await stoppedCleanly();
    await behindItsBack(store, write);
    expect((await store.reopen()).commit).toEqual({ last: LAST, isFinal: false });
  });

  it("is ignored after an older release has recovered a log that lacks the entry", async () => {
    const store = await stoppedCleanly();
    await behindItsBack(store, { hardState: { term: 1002, votedFor: null }, truncateAfter: 3 });
    expect((await store.reopen()).commit).toBeUndefined();
  });

  it("still counts if the log has lost the entry", async () => {
    const store = await stoppedCleanly();
    await behindItsBack(store, { truncateAfter: 3 });
    expect((await store.reopen()).commit?.last).toEqual(LAST);
  });

  it("does not make close fail if the directory is gone", async () => {
    const store = await stoppedCleanly();
    await store.reopen();
    rmSync(fixture.path, { recursive: true });
    store.storage.saveCommit?.(LAST, true);
    await expect(store.storage.close()).resolves.toBeUndefined();
  });
});

describe("the commit index is written in the background", () => {
  /** A `CommitFile` in virtual time. `calls` has the time of each write and sync. */
  function bench() {
    const calls: string[] = [];
    const faults: string[] = [];
    let now = 0;
    let resume = (): void => undefined;
    let onPause = (): void => undefined;
    const writer = {
      state: { hardState: { term: 2, votedFor: null }, compacted: LAST, last: { index: 1_000, term: 2 } },
      failure: null as Error | null,
      barrier: Promise.resolve(),
      submit: () => writer.barrier,
      fail: (error: unknown) => (writer.failure = error as Error),
    };
    const open: Files["open"] = async (path, ...rest) => {
      const code = faults.shift();
      if (code !== undefined) throw Object.assign(new Error(code), { code });
      const handle = await POOL.open(path, ...rest);
      if (path !== file) return handle;
      calls.push(`write ${now}`);
      return Object.assign(handle, { datasync: async () => void calls.push(`sync ${now}`) });
    };
    const pause = (ms: number): Promise<void> =>
      new Promise((resolve) => {
        resume = () => resolve(void (now += ms));
        onPause();
      });
    const commits = new CommitFile(fixture.path, 1, writer, { thread: () => ({ ...POOL, open }) }, pause);
    const untilPause = (act: () => void): Promise<void> => new Promise((resolve) => ((onPause = resolve), act()));
    const save = (index: number): void => commits.save({ last: { index, term: 2 }, isFinal: false });
    return { calls, faults, writer, save, untilPause, step: () => untilPause(resume) };
  }

  it("at most every 100 ms, and synced once a second", async () => {
    const { calls, save, untilPause, step } = bench();
    await untilPause(() => save(1));
    for (let index = 2; index <= 4; index += 1) save(index);
    for (let i = 0; i < 9; i += 1) await step();
    expect(calls).toEqual(["write 0", "write 100", "write 900", "sync 900"]);
    expect(readFileSync(file).readDoubleBE(24)).toBe(4);
  });

  it("only once the earlier appends are durable", async () => {
    const { calls, writer, save, untilPause } = bench();
    writer.barrier = new Promise((resolve) => setImmediate(() => resolve(void calls.push("durable"))));
    await untilPause(() => save(1));
    expect(calls).toEqual(["durable", "write 0"]);
  });

  it("again after the disk was full", async () => {
    const { faults, writer, save, untilPause, step } = bench();
    faults.push("ENOSPC");
    await untilPause(() => save(1));
    expect(existsSync(file)).toBe(false);
    await step();
    expect([existsSync(file), writer.failure]).toEqual([true, null]);
  });

  it("and stops the log if the disk fails", async () => {
    const { faults, writer, save, untilPause } = bench();
    faults.push("EIO");
    await untilPause(() => save(1));
    expect(writer.failure).toMatchObject({ name: "StorageError", message: expect.stringContaining("EIO") });
  });
});
