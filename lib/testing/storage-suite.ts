import assert from "node:assert/strict";
import { noChunks } from "../base/chunks.js";
import { StorageError } from "../base/errors.js";
import type { Storage } from "../base/ports.js";
import { entriesBytes, type Entry } from "../core/entry.js";
import { COMMIT_CASES } from "./storage-commits.js";
import {
  assertEntries,
  bytesOf,
  chunked,
  commands,
  type ComplianceCase,
  configurationEntry,
  IDENTITY,
  metaOf,
  noop,
  runCase,
  type StorageFixture,
  storeCase,
  type StoreCase,
} from "./storage-fixture.js";
import { RANDOM_CASES } from "./storage-model.js";

/**
 * Tests that a storage adapter keeps the contract of `Storage`. Returns cases for any test runner.
 *
 * ```ts
 * const fixture = () => {
 *   const disk = new MemoryDisk();
 *   return { create: () => new MemoryStorage(disk), crash: () => disk.crash(), dispose: () => undefined };
 * };
 * for (const { name, run } of storageSuite(fixture)) it(name, run);
 * ```
 */
export function storageSuite(newFixture: () => StorageFixture | Promise<StorageFixture>): readonly ComplianceCase[] {
  const cases = [...LOG_CASES, ...SNAPSHOT_CASES, ...COMMIT_CASES, ...LIFECYCLE_CASES, ...RANDOM_CASES];
  return cases.map(({ name, body }) => ({ name, run: () => runCase(newFixture, body) }));
}

/** Appending, truncating, reading and compacting. */
const LOG_CASES: readonly StoreCase[] = [
  storeCase("a new store is empty, at term 0, without a vote", async (store) => {
    const { incarnation = 0, anotherPastSlot: _slot, ...state } = store.state ?? {};
    assert.deepEqual(state, {
      hardState: { term: 0, votedFor: null },
      snapshot: null,
      compacted: { index: 0, term: 0 },
      lastLog: { index: 0, term: 0 },
      terms: [],
      configurations: [],
    });
    assert.ok(Number.isSafeInteger(incarnation) && incarnation > 0, `the incarnation is ${incarnation}`);
  }),

  storeCase("a store keeps its incarnation, and a new store gets a different one", async (store, newFixture) => {
    const incarnation = store.state?.incarnation;
    await store.reopen();
    assert.equal(store.state?.incarnation, incarnation);
    await store.crash();
    assert.equal(store.state?.incarnation, incarnation);
    const other = await newFixture();
    const storage = other.create();
    assert.notEqual((await storage.open(IDENTITY)).incarnation, incarnation);
    await storage.close();
    await other.dispose();
  }),

  storeCase(
    "appended entries are read back, also after a restart, with their terms and configurations",
    async (store) => {
      const entries: Entry[] = [
        configurationEntry(1, 1),
        noop(2, 1),
        ...commands(3, 5, 1),
        noop(6, 4),
        ...commands(7, 9, 4, 3000),
        configurationEntry(10, 2 ** 40),
      ];
      await store.write({ entries });
      assertEntries(await store.readAll(1, 10), entries);
      const state = await store.reopen();
      assertEntries(await store.readAll(1, 10), entries);
      assert.deepEqual(state.lastLog, { index: 10, term: 2 ** 40 });
      assert.deepEqual(state.terms, [
        { term: 1, first: 1 },
        { term: 4, first: 6 },
        { term: 2 ** 40, first: 10 },
      ]);
      assertEntries(state.configurations, [entries[0] as Entry, entries[9] as Entry]);
    },
  ),

  storeCase("hard state is saved alone and together with entries, and survives a crash", async (store) => {
    await store.write({ hardState: { term: 3, votedFor: "b", promiseMs: 60_000 } });
    assert.deepEqual((await store.crash()).hardState, { term: 3, votedFor: "b", promiseMs: 60_000 });
    await store.write({ hardState: { term: 4, votedFor: null }, entries: [noop(1, 4)] });
    const state = await store.crash();
    assert.deepEqual(state.hardState, { term: 4, votedFor: null });
    assert.deepEqual(state.lastLog, { index: 1, term: 4 });
  }),

  storeCase("concurrent writes become durable and resolve in the order of the calls", async (store) => {
    const order: number[] = [];
    const writes: Promise<unknown>[] = [];
    for (let i = 1; i <= 50; i++) writes.push(store.write({ entries: commands(i, i, 1) }).then(() => order.push(i)));
    await Promise.all(writes);
    assert.deepEqual(
      order,
      Array.from({ length: 50 }, (_, i) => i + 1),
    );
    assertEntries(await store.readAll(1, 50), commands(1, 50, 1));
  }),

  storeCase("one write can truncate the log and append new entries", async (store) => {
    await store.write({ entries: commands(1, 100, 1) });
    await store.write({ truncateAfter: 42, entries: commands(43, 60, 2) });
    const expected = [...commands(1, 42, 1), ...commands(43, 60, 2)];
    assertEntries(await store.readAll(1, 60), expected);
    const state = await store.crash();
    assert.deepEqual(state.lastLog, { index: 60, term: 2 });
    assert.deepEqual(state.terms, [
      { term: 1, first: 1 },
      { term: 2, first: 43 },
    ]);
    assertEntries(await store.readAll(1, 60), expected);
  }),

  storeCase("concurrent truncations and appends have the same effect as sequential ones", async (store) => {
    await store.write({ entries: commands(1, 30, 1) });
    await Promise.all([
      store.write({ entries: commands(31, 40, 1) }),
      store.write({ truncateAfter: 35, entries: commands(36, 50, 2) }),
      store.write({ truncateAfter: 20 }),
      store.write({ entries: commands(21, 22, 3) }),
      store.write({ truncateAfter: 21, entries: commands(22, 24, 4) }),
    ]);
    const expected = [...commands(1, 20, 1), ...commands(21, 21, 3), ...commands(22, 24, 4)];
    assertEntries(await store.readAll(1, 24), expected);
    assert.deepEqual((await store.reopen()).lastLog, { index: 24, term: 4 });
    assertEntries(await store.readAll(1, 24), expected);
  }),

  storeCase("the whole log can be truncated", async (store) => {
    await store.write({ entries: commands(1, 30, 1) });
    await store.write({ truncateAfter: 0 });
    assert.deepEqual((await store.reopen()).lastLog, { index: 0, term: 0 });
    await store.write({ entries: commands(1, 2, 2) });
    assertEntries(await store.readAll(1, 2), commands(1, 2, 2));
  }),

  storeCase("a read sees every write that was issued before it", async (store) => {
    await store.write({ entries: commands(1, 5, 1) });
    const writes = [
      store.write({ entries: commands(6, 9, 1) }),
      store.write({ truncateAfter: 7, entries: commands(8, 8, 2) }),
    ];
    assertEntries(await store.storage.read(5, 100, 100_000), [...commands(5, 7, 1), ...commands(8, 8, 2)]);
    await Promise.all(writes);
  }),

  storeCase("a read returns at most maxBytes, but at least one entry", async (store) => {
    await store.write({ entries: commands(1, 10, 1, 100) });
    const two = entriesBytes(commands(1, 2, 1, 100));
    assertEntries(await store.storage.read(3, 10, two), commands(3, 4, 1, 100));
    assertEntries(await store.storage.read(3, 10, two - 1), commands(3, 3, 1, 100));
    assertEntries(await store.storage.read(3, 10, 0), commands(3, 3, 1, 100));
    assertEntries(await store.storage.read(3, 4, 100_000), commands(3, 4, 1, 100));
  }),

  storeCase("a read of compacted entries or past the end of the log is refused", async (store) => {
    await store.write({ entries: commands(1, 10, 1) });
    await store.save(4, 1, new Uint8Array(0));
    await store.storage.compact(4);
    await assert.rejects(store.storage.read(4, 10, 1000), StorageError);
    await assert.rejects(store.storage.read(11, 12, 1000), StorageError);
  }),

  storeCase("an entry of a megabyte is read back after a restart", async (store) => {
    const entries = [...commands(1, 1, 1), ...commands(2, 2, 1, 1_000_001), ...commands(3, 3, 1)];
    await store.write({ entries });
    await store.reopen();
    assertEntries(await store.readAll(1, 3), entries);
  }),

  storeCase("an append that leaves a gap is refused", async (store) => {
    await store.write({ entries: commands(1, 2, 1) });
    await assert.rejects(store.write({ entries: commands(4, 4, 1) }), StorageError);
    assert.deepEqual((await store.reopen()).lastLog, { index: 2, term: 1 });
  }),

  storeCase("compaction deletes the entries through an index and keeps the rest", async (store) => {
    await store.write({ entries: [...commands(1, 500, 1, 200), ...commands(501, 600, 2, 200)] });
    await store.save(399, 1, new Uint8Array(3));
    await store.storage.compact(399);
    await store.storage.compact(10);
    await store.storage.compact(399);
    const state = await store.crash();
    assert.deepEqual(state.compacted, { index: 399, term: 1 });
    assert.deepEqual(state.lastLog, { index: 600, term: 2 });
    assert.deepEqual(state.terms, [
      { term: 1, first: 400 },
      { term: 2, first: 501 },
    ]);
    assertEntries(await store.readAll(400, 600), [...commands(400, 500, 1, 200), ...commands(501, 600, 2, 200)]);
    await store.write({ truncateAfter: 399, entries: commands(400, 401, 3) });
    await store.reopen();
    assertEntries(await store.readAll(400, 401), commands(400, 401, 3));
  }),

  storeCase("the whole log can be compacted, and new entries follow", async (store) => {
    await store.write({ entries: commands(1, 5, 1) });
    await store.save(5, 1, new Uint8Array(0));
    await store.storage.compact(5);
    let state = await store.reopen();
    assert.deepEqual([state.compacted, state.lastLog, state.terms], [{ index: 5, term: 1 }, { index: 5, term: 1 }, []]);
    await store.write({ entries: commands(6, 7, 2) });
    state = await store.reopen();
    assert.deepEqual(state.compacted, { index: 5, term: 1 });
    assert.deepEqual(state.lastLog, { index: 7, term: 2 });
    assertEntries(await store.readAll(6, 7), commands(6, 7, 2));
  }),

  storeCase("compaction is refused for entries that no durable snapshot covers", async (store) => {
    await store.write({ entries: commands(1, 5, 1) });
    await assert.rejects(store.storage.compact(1), StorageError);
    await store.save(2, 1, new Uint8Array(0));
    await assert.rejects(store.storage.compact(3), StorageError);
    assertEntries(await store.readAll(1, 5), commands(1, 5, 1));
  }),

  storeCase("writes succeed while the log is being compacted", async (store) => {
    await store.write({ entries: commands(1, 1000, 1, 300) });
    await store.save(900, 1, new Uint8Array(0));
    const compaction = store.storage.compact(900);
    for (let i = 1001; i <= 1010; i++) await store.write({ entries: commands(i, i, 1, 300) });
    await compaction;
    await store.reopen();
    assertEntries(await store.readAll(901, 1010), commands(901, 1010, 1, 300));
  }),
];

/** Saving and reading snapshots. */
const SNAPSHOT_CASES: readonly StoreCase[] = [
  storeCase("a new store has no snapshot", async (store) => {
    assert.equal(await store.storage.readSnapshot(), null);
  }),

  storeCase("a snapshot is read back from any offset after a crash", async (store) => {
    const content = bytesOf(700_001, 1);
    await store.write({ entries: commands(1, 9, 2) });
    const meta = await store.save(7, 2, content);
    assert.deepEqual(meta, { ...metaOf(7, 2), bytes: 700_001 });
    assert.deepEqual((await store.crash()).snapshot, meta);
    for (const offset of [0, 1, 262_143, 262_144, 262_145, 700_000, 700_001]) {
      assert.ok(
        Buffer.from(content.subarray(offset)).equals(await store.snapshotBytes(offset)),
        `a read from offset ${offset} must return the rest of the snapshot`,
      );
    }
    assert.deepEqual((await store.storage.readSnapshot())?.meta, meta);
  }),

  storeCase("an empty snapshot is saved and read back", async (store) => {
    await store.write({ entries: commands(1, 1, 1) });
    await store.save(1, 1, new Uint8Array(0));
    assert.equal((await store.reopen()).snapshot?.bytes, 0);
    assert.equal((await store.snapshotBytes()).length, 0);
  }),

  storeCase("a newer snapshot replaces an older one, but an older one never replaces a newer one", async (store) => {
    await store.write({ entries: commands(1, 9, 1) });
    const newer = bytesOf(300_000, 2);
    await store.save(5, 1, bytesOf(400_000, 1));
    const meta = await store.save(8, 1, newer);
    assert.deepEqual(await store.save(6, 1, bytesOf(10, 3)), meta);
    assert.deepEqual((await store.reopen()).snapshot, meta);
    assert.ok(Buffer.from(newer).equals(await store.snapshotBytes()));
  }),

  storeCase(
    "if the source of a snapshot fails, the call rejects with the same error, and the previous snapshot stays",
    async (store) => {
      await store.write({ entries: commands(1, 9, 1) });
      const meta = await store.save(5, 1, bytesOf(1000, 1));
      const broken = async function* (): AsyncGenerator<Uint8Array> {
        yield bytesOf(300_000, 2);
        throw new RangeError("the state machine failed");
      };
      await assert.rejects(store.storage.saveSnapshot(metaOf(8, 1), broken(), { replaceLog: false }), RangeError);
      await store.write({ entries: commands(10, 10, 1) });
      assert.deepEqual((await store.reopen()).snapshot, meta);
      assert.ok(Buffer.from(bytesOf(1000, 1)).equals(await store.snapshotBytes()));
    },
  ),

  storeCase("a crash while a snapshot is being saved leaves the previous snapshot", async (store) => {
    await store.write({ entries: commands(1, 9, 1) });
    const meta = await store.save(5, 1, bytesOf(1000, 1));
    let goOn = (): void => undefined;
    const paused = new Promise<void>((resolve) => (goOn = resolve));
    const underWay = new Promise<void>((started) => {
      const slow = async function* (): AsyncGenerator<Uint8Array> {
        yield bytesOf(600_000, 2);
        started();
        await paused;
      };
      store.storage.saveSnapshot(metaOf(8, 1), slow(), { replaceLog: true }).catch(() => undefined);
    });
    await underWay;
    const state = await store.crash();
    goOn();
    assert.deepEqual([state.snapshot, state.lastLog], [meta, { index: 9, term: 1 }]);
    assert.ok(Buffer.from(bytesOf(1000, 1)).equals(await store.snapshotBytes()));
  }),

  storeCase(
    "a snapshot that replaces the log drops all entries, and the next entry follows the snapshot",
    async (store) => {
      await store.write({ hardState: { term: 7, votedFor: "b", promiseMs: 500 }, entries: commands(1, 400, 1, 300) });
      const meta = await store.save(1000, 5, bytesOf(10, 1), true);
      await assert.rejects(store.storage.read(400, 400, 1000));
      let state = await store.crash();
      assert.deepEqual([state.snapshot, state.compacted, state.lastLog, state.terms], [meta, meta.last, meta.last, []]);
      assert.deepEqual(state.hardState, { term: 7, votedFor: "b", promiseMs: 500 });
      await store.write({ entries: commands(1001, 1003, 7) });
      state = await store.reopen();
      assert.deepEqual([state.compacted, state.lastLog], [meta.last, { index: 1003, term: 7 }]);
      assertEntries(await store.readAll(1001, 1003), commands(1001, 1003, 7));
    },
  ),

  storeCase("a snapshot that replaces the log also drops the entries after the snapshot's index", async (store) => {
    await store.write({ entries: commands(1, 50, 1) });
    const meta = await store.save(20, 3, bytesOf(10, 1), true);
    await store.write({ entries: commands(21, 22, 3) });
    const state = await store.reopen();
    assert.deepEqual([state.compacted, state.lastLog], [meta.last, { index: 22, term: 3 }]);
    assertEntries(await store.readAll(21, 22), commands(21, 22, 3));
  }),

  storeCase("appends do not wait for a snapshot that is being saved", async (store) => {
    await store.write({ entries: commands(1, 3, 1) });
    let goOn = (): void => undefined;
    const paused = new Promise<void>((resolve) => (goOn = resolve));
    const slow = async function* (): AsyncGenerator<Uint8Array> {
      await paused;
      yield* chunked(bytesOf(10, 1), 3);
    };
    const saved = store.storage.saveSnapshot(metaOf(3, 1), slow(), { replaceLog: false });
    await store.write({ entries: commands(4, 4, 1) });
    goOn();
    assert.equal((await saved).bytes, 10);
  }),

  storeCase("while a snapshot is being saved, a reader gets the previous snapshot", async (store) => {
    await store.write({ entries: commands(1, 9, 1) });
    const [older, newer] = [bytesOf(800_000, 1), bytesOf(900_000, 2)];
    const meta = await store.save(5, 1, older);
    let goOn = (): void => undefined;
    const paused = new Promise<void>((resolve) => (goOn = resolve));
    const slow = async function* (): AsyncGenerator<Uint8Array> {
      yield* chunked(newer.subarray(0, 600_000), 100_000);
      assert.deepEqual((await store.storage.readSnapshot())?.meta, meta);
      await paused;
      yield* chunked(newer.subarray(600_000), 100_000);
    };
    const saving = store.storage.saveSnapshot(metaOf(6, 1), slow(), { replaceLog: false });
    assert.ok(Buffer.from(await store.snapshotBytes()).equals(older));
    assert.ok(Buffer.from(await store.snapshotBytes(300_000)).equals(older.subarray(300_000)));
    goOn();
    await saving;
    assert.ok(Buffer.from(await store.snapshotBytes()).equals(newer));
  }),

  storeCase("a snapshot can be read to the end even if a newer one replaces it", async (store) => {
    await store.write({ entries: commands(1, 9, 1) });
    const [older, newer] = [bytesOf(800_000, 1), bytesOf(900_000, 2)];
    await store.save(5, 1, older);
    const opened = await store.storage.readSnapshot();
    const begun = await store.storage.readSnapshot(300_000);
    const parts: Uint8Array[] = [];
    for await (const chunk of begun?.chunks ?? []) {
      if (parts.length === 0) await store.save(6, 1, newer);
      parts.push(chunk);
    }
    assert.ok(
      Buffer.concat(parts).equals(older.subarray(300_000)),
      "a reader that had begun must get the rest of the older snapshot",
    );
    assert.equal(opened?.meta.last.index, 5);
    const whole: Uint8Array[] = [];
    for await (const chunk of opened.chunks) whole.push(chunk);
    assert.ok(Buffer.concat(whole).equals(older), "a reader that had opened the older snapshot must get all of it");
    assert.ok(Buffer.from(await store.snapshotBytes()).equals(newer), "a new reader must get the newer snapshot");
  }),

  storeCase("the store can be closed after a reader stopped early", async (store) => {
    await store.write({ entries: commands(1, 9, 1) });
    await store.save(5, 1, bytesOf(800_000, 1));
    const stopped = await store.storage.readSnapshot();
    for await (const _chunk of stopped?.chunks ?? []) break;
    const untouched = await store.storage.readSnapshot();
    assert.equal(untouched?.meta.bytes, 800_000);
  }),
];

/** Opening, closing, crashing. */
const LIFECYCLE_CASES: readonly StoreCase[] = [
  storeCase("two stores can't have the same data open at once", async (store) => {
    await store.write({ entries: commands(1, 1, 1) });
    await assert.rejects(store.fixture.create().open(IDENTITY), StorageError);
    await store.write({ entries: commands(2, 2, 1) });
    assert.equal((await store.reopen()).lastLog.index, 2);
  }),

  storeCase("the data of another node or another cluster is refused", async (store) => {
    await store.write({ entries: commands(1, 1, 1) });
    await store.storage.close();
    for (const other of [
      { ...IDENTITY, nodeId: "b" },
      { ...IDENTITY, clusterId: "elsewhere" },
    ]) {
      const storage = store.fixture.create();
      await assert.rejects(storage.open(other), StorageError);
      await storage.close();
    }
    store.storage = store.fixture.create();
    assert.equal((await store.open()).lastLog.index, 1);
  }),

  storeCase("close waits for all issued writes", async (store) => {
    const writes = [1, 2, 3].map((i) => store.write({ entries: commands(i, i, 1) }));
    await store.storage.close();
    await Promise.all(writes);
    store.storage = store.fixture.create();
    assert.equal((await store.open()).lastLog.index, 3);
  }),

  storeCase("a second close does nothing, and a closed store refuses every call", async (store) => {
    const { storage } = store;
    await storage.close();
    await storage.close();
    await assertRefusesCalls(storage);
    await assert.rejects(storage.open(IDENTITY), StorageError);
  }),

  storeCase("a store that was not opened refuses every call", async (store) => {
    await assertRefusesCalls(store.fixture.create());
  }),

  storeCase("a crash loses no acknowledged write, and leaves no gap and no partial write", async (store) => {
    let acknowledged = 0;
    for (let i = 0; i < 20; i++)
      await store.write({ entries: commands(3 * i + 1, 3 * i + 3, 1) }).then(() => (acknowledged = 3 * i + 3));
    for (let i = 20; i < 40; i++)
      store.write({ entries: commands(3 * i + 1, 3 * i + 3, 1) }).then(
        () => (acknowledged = 3 * i + 3),
        () => undefined,
      );
    await Promise.resolve();
    const { lastLog } = await store.crash();
    assert.ok(lastLog.index >= acknowledged, `${acknowledged} entries were acknowledged, ${lastLog.index} are left`);
    assert.equal(lastLog.index % 3, 0, "a write must be there as a whole or not at all");
    assertEntries(await store.readAll(1, lastLog.index), commands(1, lastLog.index, 1));
    await store.write({ entries: commands(lastLog.index + 1, lastLog.index + 1, 2) });
  }),
];

async function assertRefusesCalls(storage: Storage): Promise<void> {
  const write = { id: 1, hardState: null, truncateAfter: null, entries: commands(1, 1, 1) };
  await assert.rejects(storage.append(write), StorageError);
  await assert.rejects(storage.read(1, 1, 1), StorageError);
  await assert.rejects(storage.compact(1), StorageError);
  await assert.rejects(storage.readSnapshot(), StorageError);
  await assert.rejects(storage.saveSnapshot(metaOf(1, 1), noChunks(), { replaceLog: false }), StorageError);
}
