import assert from "node:assert/strict"; // for the inner loops, because each `expect` takes 0.1 ms
import { copyFileSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { StorageError } from "../../../lib/base/errors.js";
import type { EntryKind } from "../../../lib/core/entry.js";
import { FileStorage } from "../../../lib/node/storage/file.js";
import { bytesOf, commands, Store } from "../../../lib/testing/storage-fixture.js";
import { Child } from "../../support/child.js";
import { fileFixture, temporaryDirectory } from "../../support/file-fixture.js";
import { flipBit } from "../../support/flip-bit.js";
import { long } from "../../support/long.js";
import { transpile, type Transpiled } from "../../support/transpile.js";
import "../../support/without-disk-threads.js";

const APPEND = "spec/node/storage/children/append-until-killed.ts";
let scripts: Transpiled;
const directories: string[] = [];

beforeAll(() => {
  scripts = transpile([APPEND]);
});
afterAll(() => {
  scripts.dispose();
  for (const path of directories) rmSync(path, { recursive: true, force: true });
});

function directory(): string {
  const made = temporaryDirectory();
  directories.push(made);
  return made;
}

describe("crashes of a process that uses FileStorage", () => {
  long(it)(
    "S64 a process that is killed while it appends, saves snapshots and compacts leaves every acknowledged write, without a gap or half a batch",
    async () => {
      const path = directory();
      // Each round continues with the files of the previous round. The kills hit startups, writes and compactions.
      for (const acknowledgements of [1, 2, 5, 17, 33, 61, 90, 118, 7, 150]) {
        const appending = Child.node(scripts.file(APPEND), path);
        await appending.printed(acknowledgements);
        const { lines, stderr } = await appending.kill();
        expect(stderr).toBe("");
        expect(lines.length).toBeGreaterThanOrEqual(acknowledgements);
        const [term, index] = (lines.at(-1) ?? "").split(" ").map(Number);
        await expectAcknowledged(path, Number(term), Number(index));
      }
    },
  );

  it("S64 after a crash between the installation of a snapshot and the removal of the old log, the next open continues from the snapshot", async () => {
    for (const writesBeforeTheCrash of [0, 1]) {
      const fixture = fileFixture();
      const store = new Store(fixture);
      await store.open();
      await store.write({ entries: commands(1, 40, 1, 10_000) });
      Object.assign(fixture.writes, { failure: new Error("the machine is off"), remaining: writesBeforeTheCrash });
      const saved = store.save(30, 2, bytesOf(10, 1), true);
      if (writesBeforeTheCrash === 0) await expect(saved).rejects.toThrow(StorageError);
      else await saved;
      const state = await store.reopen();
      expect([state.snapshot?.last, state.compacted, state.lastLog]).toEqual(Array(3).fill({ index: 30, term: 2 }));
      await store.write({ entries: commands(31, 35, 2) });
      expect((await store.reopen()).terms).toEqual([{ term: 2, first: 31 }]);
      await store.storage.close();
      await fixture.dispose();
    }
  });

  it("S64 after a crash during a compaction, the log opens, and the compaction is either complete or not begun", async () => {
    for (const writesBeforeTheCrash of [0, 1]) {
      const fixture = fileFixture();
      const store = new Store(fixture);
      await store.open();
      for (let first = 1; first <= 600; first += 20)
        await store.write({ entries: commands(first, first + 19, 1, 10_000) });
      await store.save(590, 1, bytesOf(10, 1));
      Object.assign(fixture.writes, { failure: new Error("the machine is off"), remaining: writesBeforeTheCrash });
      // A compaction is complete once its record is written. Then the old log files are removed one by one.
      // storage-power-cut.long.spec.ts tests crashes between these removals.
      const compacted = store.storage.compact(590);
      await (writesBeforeTheCrash === 0 ? expect(compacted).rejects.toThrow(StorageError) : compacted);
      const state = await store.reopen();
      expect(state.compacted.index).toBe(writesBeforeTheCrash === 0 ? 0 : 590);
      expect(state.lastLog.index).toBe(600);
      const segments = readdirSync(fixture.path).filter((name) => name.startsWith("log-"));
      expect(segments.includes("log-0000000001")).toBe(writesBeforeTheCrash === 0);
      await store.storage.close();
      await fixture.dispose();
    }
  });

  it("S47 a crash at any byte while a snapshot is saved leaves the previous snapshot intact and usable", async () => {
    const fixture = fileFixture();
    const store = new Store(fixture);
    await store.open();
    await store.write({ entries: commands(1, 9, 1) });
    const meta = await store.save(5, 1, bytesOf(1000, 1));
    await store.storage.close();
    const whole = readFileSync(join(fixture.path, "snapshot"));
    const temporary = join(fixture.path, `snapshot.tmp-${crypto.randomUUID()}`);
    for (let length = 0; length <= whole.length; length += 97) {
      writeFileSync(temporary, whole.subarray(0, length));
      store.storage = fixture.create();
      expect((await store.open()).snapshot).toEqual(meta);
      expect(existsSync(temporary)).toBe(false);
      await store.storage.close();
    }
    await fixture.dispose();
  });

  it("S48 a damaged or truncated snapshot file is detected when the storage opens or reads it", async () => {
    const fixture = fileFixture();
    const store = new Store(fixture);
    await store.open();
    await store.write({ entries: commands(1, 9, 1) });
    await store.save(5, 1, bytesOf(1000, 1));
    await store.storage.compact(5); // otherwise the log could replace the snapshot
    await store.storage.close();
    const file = join(fixture.path, "snapshot");
    const whole = readFileSync(file);
    const expectReported = async () => {
      store.storage = fixture.create();
      const restored = store.open().then(() => store.snapshotBytes());
      await expect(restored).rejects.toMatchObject({
        name: expect.stringMatching(/CorruptLogError|StorageError/) as string,
      });
      await store.storage.close();
    };
    for (let offset = 0; offset < whole.length; offset += 53) {
      flipBit(file, offset);
      await expectReported();
      flipBit(file, offset);
    }
    for (let length = 0; length < whole.length; length += 101) {
      writeFileSync(file, whole.subarray(0, length));
      await expectReported();
    }
    await fixture.dispose();
  });
});

/** Opens the files of a killed process, and compares them with the last write that the process reported. */
async function expectAcknowledged(path: string, term: number, acknowledged: number): Promise<void> {
  // Checks a copy, so that the check changes nothing for the next round.
  const copy = directory();
  for (const name of readdirSync(path))
    if (/^(rxraft|log-|snapshot)/.test(name)) copyFileSync(join(path, name), join(copy, name));
  const storage = new FileStorage({ path: copy });
  const state = await storage.open({ clusterId: "kill", nodeId: "a" });
  expect(state.hardState).toEqual({ term, votedFor: "a" });
  expect(state.lastLog.index).toBeGreaterThanOrEqual(acknowledged);
  let lastKind: EntryKind | null = null;
  for (let index = state.compacted.index + 1; index <= state.lastLog.index;) {
    for (const entry of await storage.read(index, state.lastLog.index, 1_000_000)) {
      assert.equal(entry.index, index);
      lastKind = entry.kind;
      assert.equal(new TextDecoder().decode(entry.payload), `entry ${index} `.repeat(1 + (index % 30)));
      index++;
    }
  }
  // Each write of the child ends with a noop.
  expect(lastKind).toBe("noop");
  const snapshot = await storage.readSnapshot();
  for await (const chunk of snapshot?.chunks ?? [])
    expect(chunk.every((byte) => byte === ((snapshot?.meta.last.index ?? 0) & 255))).toBe(true);
  await storage.close();
}
