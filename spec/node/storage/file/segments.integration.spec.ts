import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { Entries } from "../../../../lib/core/entries.js";
import type { Entry } from "../../../../lib/core/entry.js";
import { Disk, POOL } from "../../../../lib/node/storage/file/disk.js";
import { readSegment, Segment } from "../../../../lib/node/storage/file/segment.js";
import { Segments } from "../../../../lib/node/storage/file/segments.js";
import { commands } from "../../../../lib/testing/storage-fixture.js";
import { temporaryDirectory } from "../../../support/file-fixture.js";

describe("a log of several segments", () => {
  it("waits for the current write before it closes a segment", async () => {
    const path = temporaryDirectory();
    const segment = await Segment.create(path, 1, 256 * 1024, POOL);
    let isWritten = false;
    void segment.write(new Uint8Array(128 * 1024), 1024).then(() => (isWritten = true));
    await segment.close();
    expect(isWritten).toBe(true);
    rmSync(path, { recursive: true });
  });

  it("refuses a segment of a newer version, and does not tell the user to replace the server", async () => {
    const path = temporaryDirectory();
    await (await Segment.create(path, 1, 256 * 1024, POOL)).close();
    const file = join(path, "log-0000000001");
    const bytes = readFileSync(file);
    bytes.writeUInt32BE(2, 8); // the version
    bytes.writeUInt32BE(crc32(bytes.subarray(4, 32)), 0);
    writeFileSync(file, bytes);
    await expect(readSegment(path, 1, POOL)).rejects.toThrow(
      /log-0000000001 has version 2, .*upgrade rxraft here to at least that release$/,
    );
    rmSync(path, { recursive: true });
  });

  it("keeps the last record, which has the state, until the next segment has a record", async () => {
    const path = temporaryDirectory();
    const segments = await Segments.create(path, new Disk());
    const append = async (last: number, compacted: number, entries: Entry[]): Promise<void> => {
      const state = {
        hardState: { term: 7, votedFor: "a" },
        compacted: { index: compacted, term: 1 },
        last: { index: last, term: 1 },
      };
      await segments.append({ previousIndex: last - entries.length, entries: Entries.of(entries), state });
    };
    const firstRecordOf = (name: string): Uint8Array => {
      try {
        return readFileSync(join(path, name)).subarray(512, 1024);
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
        // The segment was removed after the directory was listed, so a later segment has records.
        return new Uint8Array();
      }
    };
    const holdsRecords = (name: string): boolean =>
      /^log-\d+$/.test(name) && firstRecordOf(name).some((byte) => byte !== 0);
    const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
    const write = Segment.prototype.write;
    // Slows each write down, so that `removeUnused` runs during the write.
    const slow = jest.spyOn(Segment.prototype, "write").mockImplementation(async function (
      this: Segment,
      bytes,
      position,
    ) {
      for (let turns = 30; turns > 0; turns--) await turn();
      await write.call(this, bytes, position);
    });
    try {
      for (let index = 1; index <= 20; index++) {
        // All entries are compacted, so only the state in the last record matters.
        let isOver = false;
        const next = append(index, index, commands(index, index, 1, 60_000)).finally(() => (isOver = true));
        while (!isOver) {
          void segments.removeUnused();
          await turn();
          if (index > 1) expect(readdirSync(path).filter(holdsRecords)).not.toEqual([]);
        }
        await next;
      }
    } finally {
      slow.mockRestore();
    }
    await segments.close();
    expect(readdirSync(path).length).toBeLessThan(4);
    rmSync(path, { recursive: true });
  });
});
