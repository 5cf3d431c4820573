import { rmSync } from "node:fs";
import type * as FileSystem from "node:fs/promises";
import { RaftError } from "../../../../lib/base/errors.js";
import type { RecoveredState } from "../../../../lib/base/ports.js";
import { FileStorage } from "../../../../lib/node/storage/file.js";
import { temporaryDirectory } from "../../../support/file-fixture.js";
import { rejectionsReported } from "../../../support/unhandled.js";
import "../../../support/without-disk-threads.js";
import type * as FailingCalls from "../crashes/failing-calls.js";
import { FAULTS } from "../crashes/failing-calls.js";
import { after, type Content, EMPTY, type Operation, perform } from "../crashes/history.js";
import { IDENTITY, checkAfterCrash } from "../crashes/verdict.js";

jest.mock("node:fs/promises", () =>
  jest
    .requireActual<typeof FailingCalls>("../crashes/failing-calls.js")
    .failingFileSystem(jest.requireActual<typeof FileSystem>("node:fs/promises")),
);

const write = (term: number, count: number, truncateAfter: number | null = null): Operation => ({
  type: "write",
  hardState: { term, votedFor: "a" },
  truncateAfter,
  count,
  term,
});
const snapshot = (index: number, term: number, replaceLog = false): Operation => ({
  type: "snapshot",
  last: { index, term },
  replaceLog,
});
/** Every kind of call. */
const OPERATIONS: readonly Operation[] = [
  write(1, 20),
  snapshot(10, 1),
  { type: "compact", through: 8 },
  write(2, 3, 15),
  snapshot(14, 1),
  { type: "compact", through: 12 },
  snapshot(30, 2, true),
  write(3, 2),
  // This write needs a new file of the log.
  write(3, 700),
];

describe("FileStorage on a failing file system", () => {
  afterEach(() => void Object.assign(FAULTS, { failing: 0, mostBytes: Infinity }));

  it.each(["EIO", "ENOSPC"])(
    "reports a failed system call (%s), loses no acknowledged data, and can be opened again",
    async (code) => {
      const { calls } = await useWithFailure(0, code, Infinity);
      const failed = new Set<string | null>();
      for (let failing = 1; failing <= calls; failing++)
        failed.add((await useWithFailure(failing, code, Infinity)).failed);
      expect([...failed].map((name) => name?.replace(/(tmp|lock|starting)-.*/, "$1"))).toEqual(
        expect.arrayContaining([
          "writeFile",
          "sync",
          "close",
          "stat",
          "read",
          "rename snapshot.tmp",
          "open snapshot.tmp",
          "rename rxraft.json.tmp",
          "write",
          "rename log-0000000001.tmp",
          "open log-0000000001",
          "open log-0000000002.tmp",
          "rename log-0000000002.tmp",
        ]),
      );
    },
  ); // this test creates about a hundred stores on a real disk

  it("writes the rest when a system call has written only some of the bytes", async () => {
    const { calls } = await useWithFailure(0, "EIO", Infinity);
    FAULTS.mostBytes = 500;
    expect((await useWithFailure(0, "EIO", Infinity)).calls).toBeGreaterThan(calls);
  });

  it("reports an error and rejects all later calls when a system call has written no bytes", async () => {
    const path = temporaryDirectory();
    const storage = new FileStorage({ path });
    await storage.open(IDENTITY);
    FAULTS.mostBytes = 0;
    const appended = storage.append({ id: 1, hardState: { term: 1, votedFor: "a" }, truncateAfter: null, entries: [] });
    await expect(appended).rejects.toThrow(/log-0000000001 takes no more bytes/);
    FAULTS.mostBytes = Infinity;
    await expect(
      storage.append({ id: 2, hardState: { term: 2, votedFor: null }, truncateAfter: null, entries: [] }),
    ).rejects.toThrow(/takes no more bytes/);
    await storage.close();
    rmSync(path, { recursive: true });
  });

  it("acknowledges no later write and loses no earlier write when it can't write a log record", async () => {
    const { writes } = await useWithFailure(0, "EIO", Infinity);
    expect(writes).toBe(OPERATIONS.length - 2);
    for (let failing = 0; failing < writes; failing++) await useWithFailure(0, "EIO", failing);
  });
});

/**
 * Uses a new store while one call fails: the system call with the number `failing`, or the write of a log record after
 * `writesBefore` writes. Then opens the store again and checks its content.
 */
async function useWithFailure(
  failing: number,
  code: string,
  writesBefore: number,
): Promise<{ readonly calls: number; readonly failed: string | null; readonly writes: number }> {
  const path = temporaryDirectory();
  Object.assign(FAULTS, { calls: 0, failing, code, failed: null });
  let writes = 0;
  const storage = new FileStorage({
    path,
    aroundWrite: (write) => (writes++ < writesBefore ? write() : Promise.reject(new Error(`${code}: injected, write`))),
  });
  try {
    const opened = await storage.open(IDENTITY).catch((error: unknown) => error);
    const isOpen = !(opened instanceof Error);
    if (!isOpen) {
      expect(opened).toBeInstanceOf(RaftError);
      expect(String(opened)).toContain(`${code}: injected`);
    }
    const legal = isOpen ? await runOperations(storage, opened as RecoveredState, code) : [EMPTY];
    // `close` may fail, but still closes all files.
    await storage.close().catch((error: unknown) => expect(String(error)).toContain("injected"));
    if (isOpen && FAULTS.failed === null) await reread(path, code);
    await rejectionsReported();
    const result = { calls: FAULTS.calls, failed: FAULTS.failed, writes };
    FAULTS.failing = 0;
    await checkAfterCrash(path, legal);
    return result;
  } catch (error) {
    throw new Error(`call ${failing} (${String(FAULTS.failed)}), ${code}, ${writesBefore} writes: ${String(error)}`, {
      cause: error,
    });
  } finally {
    rmSync(path, { recursive: true, force: true });
  }
}

/** Opens and reads the store again. One call may fail. */
async function reread(path: string, code: string): Promise<void> {
  const storage = new FileStorage({ path });
  try {
    await storage.open(IDENTITY);
    const found = await storage.readSnapshot();
    for await (const chunk of found?.chunks ?? []) expect(chunk.length).toBeGreaterThan(0);
    await storage.close();
  } catch (error) {
    expect(String(error)).toContain(`${code}: injected`);
    await storage.close().catch((again: unknown) => expect(String(again)).toContain("injected"));
  }
}

/**
 * Runs all operations. Returns the contents that are valid afterwards. A failed operation may have had no effect or its
 * full effect.
 */
async function runOperations(storage: FileStorage, state: RecoveredState, code: string): Promise<readonly Content[]> {
  expect(state.lastLog.index).toBe(0);
  let legal: readonly Content[] = [EMPTY];
  let expected = EMPTY;
  let poison: Error | null = null;
  for (const [i, operation] of OPERATIONS.entries()) {
    const error = await perform(storage, expected, operation, i + 1).then(
      () => null,
      (reason: unknown) => reason as Error,
    );
    // A failed store rejects all later calls with the first error. A failed snapshot leaves the store as it was.
    if (poison !== null) expect(error).toBe(poison);
    else if (error !== null) {
      expect(error).toBeInstanceOf(RaftError);
      if (/the previous snapshot is kept|no durable snapshot covers/.test(String(error))) continue;
      expect(String(error)).toContain(`${code}: injected`);
      poison = error;
      legal = [...legal, after(expected, operation)];
    } else {
      expected = after(expected, operation);
      legal = [expected];
    }
  }
  return legal;
}
