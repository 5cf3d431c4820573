import { cpSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { RecoveredState } from "../../../../lib/base/ports.js";
import { FileStorage } from "../../../../lib/node/storage/file.js";
import { POOL } from "../../../../lib/node/storage/file/disk.js";
import { SECTOR_BYTES } from "../../../../lib/node/storage/file/log-record.js";
import { Segment } from "../../../../lib/node/storage/file/segment.js";
import {
  assertEntries,
  bytesOf,
  chunked,
  commands,
  IDENTITY,
  metaOf,
} from "../../../../lib/testing/storage-fixture.js";
import { defined } from "../../../support/defined.js";
import { temporaryDirectory } from "../../../support/file-fixture.js";
import { flipBit } from "../../../support/flip-bit.js";
import "../../../support/without-disk-threads.js";

/** Entries 1 to 4 fill the first file of the log. The snapshot ends with entry 6, in the second file. */
const [COVERED, LAST, ENTRY_BYTES] = [6, 9, 50_000];
const HARD_STATE = { term: 3, votedFor: "b" };

let root: string;
let path: string;
const file = (name: string): string => join(path, name);

beforeAll(async () => {
  root = temporaryDirectory();
  path = join(root, "intact");
  await withStorage(async (storage) => {
    for (const entry of commands(1, LAST, 1, ENTRY_BYTES))
      await storage.append({ id: 0, hardState: HARD_STATE, truncateAfter: null, entries: [entry] });
    await storage.saveSnapshot(metaOf(COVERED, 1), chunked(bytesOf(1_000, 7), 1_000), { replaceLog: false });
  });
  await (await Segment.create(path, 3, 1 << 20, POOL)).close();
  path = join(root, "damaged");
});
beforeEach(() => cpSync(join(root, "intact"), path, { recursive: true }));
afterEach(() => {
  jest.restoreAllMocks();
  rmSync(path, { recursive: true });
});
afterAll(() => rmSync(root, { recursive: true }));

async function withStorage<T>(use: (storage: FileStorage, state: RecoveredState) => Promise<T>): Promise<T> {
  const storage = new FileStorage({ path });
  return await use(storage, await storage.open(IDENTITY)).finally(() => storage.close());
}

/** Flips a bit of the record that holds an entry: in the entry, or in the record's header. */
function damageRecord(index: number, part: "entry" | "header"): void {
  const segment = file(index <= 4 ? "log-0000000001" : "log-0000000002");
  const at = readFileSync(segment).indexOf(defined(commands(index, index, 1, ENTRY_BYTES)[0]).payload);
  flipBit(segment, part === "entry" ? at : at - (at % SECTOR_BYTES) + 9);
}

/** Opens the directory, checks all that it must still have, and returns what was repaired. */
function openWhole(compacted: number): Promise<RecoveredState["repaired"]> {
  return withStorage(async (storage, state) => {
    expect(state).toMatchObject({ hardState: HARD_STATE, compacted: { index: compacted }, lastLog: { index: LAST } });
    assertEntries(await storage.read(compacted + 1, LAST, Infinity), commands(compacted + 1, LAST, 1, ENTRY_BYTES));
    return state.repaired;
  });
}

const contents = (): unknown => readdirSync(path).map((name) => [name, readFileSync(file(name)).toString("base64")]);
const damageSnapshotData = (): void => flipBit(file("snapshot"), 100);
const damageSnapshotMeta = (): void => flipBit(file("snapshot"), statSync(file("snapshot")).size - 20);

it.each<[string, () => void]>([
  ["an old entry", () => damageRecord(2, "entry")],
  ["the snapshot's last entry", () => damageRecord(COVERED, "entry")],
  ["the header of an old record", () => damageRecord(2, "header")],
  ["the header of a record in the newest file", () => damageRecord(COVERED, "header")],
  ["the header of an old file", () => flipBit(file("log-0000000001"), 9)],
  ["a missing old file", () => rmSync(file("log-0000000001"))],
])("the snapshot replaces the log after damage to %s, and the next start is clean", async (_, damage) => {
  damage();
  expect(await openWhole(COVERED)).toMatchObject({ damaged: "log", from: "snapshot" });
  expect(readdirSync(path)).not.toContain("log-0000000001");
  expect(await openWhole(COVERED)).toBeUndefined();
});

it("a repair whose record is torn by a power cut is repeated", async () => {
  damageRecord(2, "entry");
  const [old, before] = [readFileSync(file("log-0000000001")), readFileSync(file("log-0000000002"))];
  await openWhole(COVERED);
  writeFileSync(file("log-0000000001"), old); // the record is durable, but the removal is not
  expect(await openWhole(COVERED)).toBeUndefined();
  writeFileSync(file("log-0000000001"), old); // neither is
  writeFileSync(file("log-0000000002"), before);
  expect(await openWhole(COVERED)).toMatchObject({ damaged: "log", index: 2 });
});

it("a whole log replaces a snapshot with damaged metadata", async () => {
  damageSnapshotMeta();
  expect(await openWhole(0)).toMatchObject({ damaged: "snapshot", from: "log" });
  expect(await openWhole(0)).toBeUndefined();
});

it("damage in the unused space of the next file is cleaned", async () => {
  flipBit(file("log-0000000003"), 5_000);
  await openWhole(0);
  expect(readFileSync(file("log-0000000003"))[5_000]).toBe(0);
});

it("a compaction that knows the term doesn't read its damaged last entry", async () => {
  await withStorage(async (storage) => {
    damageRecord(5, "entry");
    await storage.compact(5, 1);
  });
  expect(await openWhole(5)).toBeUndefined();
});

it.each<[string, (() => void)[]]>([
  ["the first entry after the snapshot", [() => damageRecord(COVERED + 1, "entry")]],
  ["the header of the first record after the snapshot", [() => damageRecord(COVERED + 1, "header")]],
  ["the header of the last record", [() => damageRecord(LAST, "header")]],
  ["the header of the newest file", [() => flipBit(file("log-0000000002"), 9)]],
  ["an old entry and a new one", [() => damageRecord(2, "entry"), () => damageRecord(LAST, "entry")]],
  ["an old entry and the snapshot's data", [() => damageRecord(2, "entry"), damageSnapshotData]],
  ["an old entry and the snapshot's metadata", [() => damageRecord(2, "entry"), damageSnapshotMeta]],
])("damage to %s is refused, and no file changes", async (_, damages) => {
  for (const damage of damages) damage();
  const before = JSON.stringify(contents());
  await expect(openWhole(COVERED)).rejects.toMatchObject({ name: "CorruptLogError" });
  expect(JSON.stringify(contents()) === before).toBe(true);
});

it("a damaged log that a snapshot from the leader was about to replace is not taken for its continuation", async () => {
  await withStorage((storage) =>
    storage.saveSnapshot(metaOf(COVERED + 1, 2), chunked(bytesOf(10, 7), 10), { replaceLog: false }),
  );
  damageRecord(COVERED + 1, "entry");
  await expect(openWhole(COVERED + 1)).rejects.toMatchObject({ name: "CorruptLogError", index: COVERED + 1 });
});
