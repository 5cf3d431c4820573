import { copyFileSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { CorruptLogError } from "../../../../lib/base/errors.js";
import type { RecoveredState } from "../../../../lib/base/ports.js";
import type { Entry } from "../../../../lib/core/entry.js";
import { FileStorage } from "../../../../lib/node/storage/file.js";
import { POOL } from "../../../../lib/node/storage/file/disk.js";
import {
  encodeEndOfSegment,
  placeRecord,
  readRecordHeader,
  type RecordHeader,
  SECTOR_BYTES,
} from "../../../../lib/node/storage/file/log-record.js";
import { readSegment, Segment } from "../../../../lib/node/storage/file/segment.js";
import { assertEntries, commands, IDENTITY, Store } from "../../../../lib/testing/storage-fixture.js";
import { defined } from "../../../support/defined.js";
import { fileFixture } from "../../../support/file-fixture.js";
import { long } from "../../../support/long.js";
import "../../../support/without-disk-threads.js";

/** An entry that fills two sectors and part of a third one. No sector is all zeros. */
const DENSE: readonly Entry[] = commands(3, 3, 1, 1200);
/** An entry whose record has only zeros in all sectors but the first and the last. */
const SPARSE: readonly Entry[] = [{ index: 3, term: 1, kind: "command", payload: new Uint8Array(4000).fill(7, 3990) }];

describe("the last record of the log", () => {
  it.each([
    ["dense", DENSE],
    ["sparse", SPARSE],
  ])(
    "is dropped when a crash left any of its sectors unwritten; new entries take its place (%s)",
    async (_, entries) => {
      await withLog(entries, async ({ path, file, bytes, last }) => {
        for (let at = last.offset; at < last.offset + last.length; at += SECTOR_BYTES) {
          if (isZero(bytes.subarray(at, at + SECTOR_BYTES))) continue;
          const torn = Buffer.from(bytes).fill(0, at, at + SECTOR_BYTES);
          writeFileSync(file, torn);
          const storage = new FileStorage({ path });
          expect((await storage.open(IDENTITY)).lastLog.index).toBe(2);
          await storage.append({ id: 1, hardState: null, truncateAfter: null, entries: commands(3, 3, 2, 10) });
          await storage.close();
          const again = new FileStorage({ path });
          expect((await again.open(IDENTITY)).lastLog).toEqual({ index: 3, term: 2 });
          assertEntries(await again.read(1, 3, Infinity), [...commands(1, 2, 1), ...commands(3, 3, 2, 10)]);
          await again.close();
        }
      });
    },
  );

  long(
    it.each([
      ["dense", DENSE],
      ["sparse", SPARSE],
    ]),
  )("is refused when it was written completely and one of its bytes has changed since (%s)", async (_, entries) => {
    await withLog(entries, async ({ path, file, bytes, last }) => {
      const used = last.offset + bytes.subarray(last.offset).reduce((end, byte, at) => (byte === 0 ? end : at + 1), 0);
      for (let at = last.offset; at < used; at += at < last.offset + 60 ? 1 : 97) {
        const damaged = Buffer.from(bytes);
        damaged[at] = (damaged[at] ?? 0) ^ 0x24;
        writeFileSync(file, damaged);
        await expect(new FileStorage({ path }).open(IDENTITY)).rejects.toThrow(CorruptLogError);
      }
      writeFileSync(file, bytes);
      const storage = new FileStorage({ path });
      await storage.open(IDENTITY);
      assertEntries(await storage.read(1, 3, Infinity), [...commands(1, 2, 1), ...entries]);
      await storage.close();
    });
  });

  it.each([
    ["its header", 0, "entries after 2"],
    ["a later sector", 1, "entries 3 to 3"],
  ])("is reported once when it is dropped for lack of %s", async (_, sector, entries) => {
    await withLog(DENSE, async ({ path, file, bytes, last }) => {
      const at = last.offset + sector * SECTOR_BYTES;
      writeFileSync(file, Buffer.from(bytes).fill(0, at, at + SECTOR_BYTES));
      expect((await openAndClose(path)).discarded).toContain(`${entries}, at byte ${last.offset} of ${file}`);
      expect((await openAndClose(path)).discarded).toBeUndefined();
    });
  });

  it("is refused when one of its sectors has turned into zeros after a close", async () => {
    await withLog(DENSE, async ({ path, file, last }) => {
      await openAndClose(path);
      const closed = readFileSync(file);
      for (let at = last.offset; at < last.offset + last.length; at += SECTOR_BYTES) {
        writeFileSync(file, Buffer.from(closed).fill(0, at, at + SECTOR_BYTES));
        await expect(openAndClose(path)).rejects.toThrow(CorruptLogError);
      }
    });
  });

  it("gets one closing record, however often the store is closed, and loses nothing with it", async () => {
    await withLog(DENSE, async ({ path, file, bytes, last }) => {
      const state = await openAndClose(path);
      await openAndClose(path);
      const closed = readFileSync(file);
      const end = last.offset + last.length;
      expect(isZero(closed.subarray(end, end + SECTOR_BYTES))).toBe(false);
      expect(closed.fill(0, end, end + SECTOR_BYTES).equals(bytes)).toBe(true);
      writeFileSync(file, closed);
      expect(await openAndClose(path)).toEqual(state);
    });
  });

  it("does not hide a missing earlier record: the log is refused", async () => {
    await withLog(DENSE, async ({ path, file, bytes, records }) => {
      for (const record of records.slice(0, -1)) {
        for (const length of [SECTOR_BYTES, record.length]) {
          writeFileSync(file, Buffer.from(bytes).fill(0, record.offset, record.offset + length));
          await expect(new FileStorage({ path }).open(IDENTITY)).rejects.toThrow(/later records follow/);
        }
      }
    });
  });

  it("is dropped when its header was not written, even if its entries contain bytes that look like later records", async () => {
    let copied: Uint8Array = new Uint8Array(0);
    await withLog(
      DENSE,
      async ({ bytes, records }) => void (copied = bytes.subarray(0, 10 * records.length * SECTOR_BYTES)),
    );
    const looksLikeRecords: Entry = { index: 3, term: 1, kind: "command", payload: copied };
    await withLog([looksLikeRecords], async ({ path, file, bytes, last }) => {
      writeFileSync(file, Buffer.from(bytes).fill(0, last.offset, last.offset + SECTOR_BYTES));
      const storage = new FileStorage({ path });
      expect((await storage.open(IDENTITY)).lastLog.index).toBe(2);
      await storage.close();
    });
  });
});

describe("the last write of a killed process, which may not be on the disk yet,", () => {
  afterEach(() => jest.restoreAllMocks());

  it("is written again before the store opens", async () => {
    await withLog(DENSE, async ({ path, bytes, last }) => {
      const write = jest.spyOn(Segment.prototype, "write");
      const storage = new FileStorage({ path });
      await storage.open(IDENTITY);
      expect(write.mock.calls.map(([written, at]) => [Buffer.from(written), at])).toEqual([
        [bytes.subarray(last.offset, last.offset + last.length), last.offset],
      ]);
      await storage.close();
    });
  });

  it("is written again when it is the end mark of a segment", async () => {
    await withLog(DENSE, async ({ path, file, bytes, last }) => {
      const { salt } = (await readSegment(path, 1, POOL)).header;
      const at = last.offset + last.length;
      const mark = encodeEndOfSegment();
      placeRecord(mark, { salt, offset: at, sequence: last.sequence + 1 });
      writeFileSync(file, Buffer.concat([bytes.subarray(0, at), mark, bytes.subarray(at + mark.length)]));
      await (await Segment.create(path, 2, 64 * 1024, POOL)).close();
      const write = jest.spyOn(Segment.prototype, "write");
      const storage = new FileStorage({ path });
      expect((await storage.open(IDENTITY)).lastLog.index).toBe(3);
      expect(write.mock.calls.map(([written, place]) => [Buffer.from(written), place])).toEqual([
        [Buffer.from(mark), at],
      ]);
      await storage.append({ id: 1, hardState: null, truncateAfter: null, entries: commands(4, 4, 1) });
      await storage.close();
      assertEntries(await readAgain(path, 4), [...commands(1, 2, 1), ...DENSE, ...commands(4, 4, 1)]);
    });
  });

  it("prevents the store from opening if it can't be written again", async () => {
    await withLog(DENSE, async ({ path }) => {
      jest.spyOn(Segment.prototype, "write").mockRejectedValue(new Error("EIO: i/o error, write"));
      await expect(new FileStorage({ path }).open(IDENTITY)).rejects.toMatchObject({
        name: "StorageError",
        message: expect.stringContaining("EIO") as string,
      });
      jest.restoreAllMocks();
      assertEntries(await readAgain(path, 3), [...commands(1, 2, 1), ...DENSE]);
    });
  });
});

describe("a closing record that can't be written", () => {
  afterEach(() => jest.restoreAllMocks());

  it.each([
    ["is left out on a full disk", "ENOSPC", "closed"],
    ["makes close reject after any other error", "EIO", "StorageError"],
  ])("%s", async (_, code, outcome) => {
    await withLog(DENSE, async ({ path }) => {
      const storage = new FileStorage({ path });
      await storage.open(IDENTITY);
      jest.spyOn(Segment.prototype, "write").mockRejectedValueOnce(Object.assign(new Error(code), { code }));
      const closing = storage.close().then(() => "closed");
      expect(await closing.catch((error: unknown) => (error as Error).name)).toBe(outcome);
      assertEntries(await readAgain(path, 3), [...commands(1, 2, 1), ...DENSE]);
    });
  });
});

async function openAndClose(path: string): Promise<RecoveredState> {
  const storage = new FileStorage({ path });
  const { anotherPastSlot: _slot, ...state } = await storage.open(IDENTITY).finally(() => storage.close());
  return state;
}

async function readAgain(path: string, last: number): Promise<Entry[]> {
  const storage = new FileStorage({ path });
  await storage.open(IDENTITY);
  const entries = await storage.read(1, last, Infinity);
  await storage.close();
  return entries;
}

describe("damage outside the entries", () => {
  it("is ignored in the padding after the entries", async () => {
    await withLog(commands(3, 3, 1, 100), async ({ path, file, bytes, last }) => {
      for (const lengthOfRecord of [0xffffffd8, 0x80000000, 0]) {
        const damaged = Buffer.from(bytes);
        const at = last.offset + last.length - 60;
        expect(isZero(damaged.subarray(at))).toBe(true);
        bytes.copy(damaged, at + 4, last.offset + 4, last.offset + 8); // looks like the start of a record
        damaged.writeUInt32BE(lengthOfRecord, at + 20);
        writeFileSync(file, damaged);
        const storage = new FileStorage({ path });
        await storage.open(IDENTITY);
        assertEntries(await storage.read(1, 3, Infinity), [...commands(1, 2, 1), ...commands(3, 3, 1, 100)]);
        await storage.close();
      }
    });
  });

  it("causes an error when it is in the header of a record; the error names the missing entry", async () => {
    await withLog(commands(3, 3, 1, 100), async ({ path, file, bytes, last }) => {
      const storage = new FileStorage({ path });
      await storage.open(IDENTITY);
      const damaged = Buffer.from(bytes);
      damaged.writeUInt32BE(0x80000030, last.offset + 20);
      writeFileSync(file, damaged);
      await expect(storage.read(1, 3, Infinity)).rejects.toMatchObject({ name: "CorruptLogError", index: 3 });
      await storage.close();
    });
  });
});

interface Log {
  readonly path: string;
  readonly file: string;
  readonly bytes: Buffer;
  readonly records: readonly RecordHeader[];
  readonly last: RecordHeader;
}

/** Creates a log of four records, as a crash leaves it: the initial state, entry 1, entry 2, and `entries`. */
async function withLog(entries: readonly Entry[], body: (log: Log) => Promise<void>): Promise<void> {
  const fixture = fileFixture();
  try {
    const store = new Store(fixture);
    await store.open();
    await store.write({ hardState: { term: 1, votedFor: "a" }, entries: commands(1, 1, 1) });
    await store.write({ entries: commands(2, 2, 1) });
    await store.write({ entries: [...entries] });
    const file = join(fixture.path, "log-0000000001");
    const bytes = readFileSync(file);
    await store.storage.close();
    writeFileSync(file, bytes); // removes the closing record
    const { salt } = (await readSegment(fixture.path, 1, POOL)).header;
    const records: RecordHeader[] = [];
    for (
      let at = SECTOR_BYTES, head = readRecordHeader(bytes, salt, at);
      head !== null;
      head = readRecordHeader(bytes, salt, at)
    ) {
      records.push(head);
      at += head.length;
    }
    expect(records).toHaveLength(4);
    await body({ path: fixture.path, file, bytes, records, last: defined(records.at(-1), "a record") });
  } finally {
    await fixture.dispose();
  }
}

function isZero(bytes: Buffer): boolean {
  return bytes.every((byte) => byte === 0);
}

const CUTS: readonly (readonly [name: string, lengthOf: (size: number) => number])[] = [
  ["to length 0", () => 0],
  ["inside its header", () => 20],
  ["after its header", () => 512],
  ["to a tenth of its length", (size) => Math.floor(size / 10)],
  ["to half of its length", (size) => Math.floor(size / 2)],
  ["by 4096 bytes", (size) => size - 4096],
  ["by one byte", (size) => size - 1],
];

describe("a log of several files is refused with a reason when one file", () => {
  let fixture: ReturnType<typeof fileFixture>;
  let segments: string[];

  beforeEach(async () => {
    fixture = fileFixture();
    const store = new Store(fixture);
    await store.open();
    for (let index = 1; index <= 400; index += 1) await store.write({ entries: commands(index, index, 1, 2000) });
    await store.storage.close();
    segments = readdirSync(fixture.path)
      .filter((name) => name.startsWith("log-"))
      .sort()
      .map((name) => join(fixture.path, name));
    expect(segments.length).toBeGreaterThan(1);
  });

  afterEach(() => fixture.dispose());

  it.each(CUTS)("was cut %s", async (_, lengthOf) => {
    for (const file of segments) {
      const whole = readFileSync(file);
      truncateSync(file, lengthOf(whole.length));
      await expectRefusal();
      writeFileSync(file, whole);
    }
    await expectWhole();
  });

  it("is missing", async () => {
    for (const file of segments) {
      const whole = readFileSync(file);
      rmSync(file);
      await expectRefusal();
      writeFileSync(file, whole);
    }
    await expectWhole();
  });

  it("was replaced by a copy of another file", async () => {
    const [first = "", second = ""] = segments;
    const whole = readFileSync(first);
    copyFileSync(second, first);
    await expectRefusal();
    writeFileSync(first, whole);
    await expectWhole();
  });

  async function expectRefusal(): Promise<void> {
    await expect(new FileStorage({ path: fixture.path }).open(IDENTITY)).rejects.toThrow(CorruptLogError);
    await expect(new FileStorage({ path: fixture.path }).open(IDENTITY)).rejects.toThrow(
      /move this node's data directory aside, and start the node with an empty directory.*Keep the damaged directory/,
    );
  }

  async function expectWhole(): Promise<void> {
    const storage = new FileStorage({ path: fixture.path });
    await storage.open(IDENTITY);
    assertEntries(await storage.read(1, 400, Infinity), commands(1, 400, 1, 2000));
    await storage.close();
  }
});
