import { crc32 } from "node:zlib";
import { OutdatedError } from "../../../../lib/base/errors.js";
import { Entries } from "../../../../lib/core/entries.js";
import type { Entry } from "../../../../lib/core/entry.js";
import {
  BLOCK_HEADER_BYTES,
  BlockReader,
  encodeBlock,
  MAX_BLOCK_BYTES,
  splitIntoBlocks,
} from "../../../../lib/node/storage/file/log-block.js";
import { decodeState, encodeState } from "../../../../lib/node/storage/file/log-record.js";
import { assertEntries, commands } from "../../../../lib/testing/storage-fixture.js";
import { defined } from "../../../support/defined.js";

/** Encodes the first block of the entries. */
function packed(entries: readonly Entry[]): Uint8Array {
  const { entries: first, length } = defined(splitIntoBlocks(Entries.of(entries))[0], "a block");
  const bytes = new Uint8Array(length).fill(0xee);
  encodeBlock(first, bytes);
  return bytes;
}

describe("a block of a log record", () => {
  it("decodes to the entries that were encoded", () => {
    const entries: Entry[] = [
      ...commands(7, 9, 2 ** 40 + 3, 13),
      { index: 10, term: 2 ** 47, kind: "noop", payload: new Uint8Array(0) },
      ...commands(11, 11, 2 ** 47, 4),
    ];
    const block = new BlockReader(packed(entries), 7);
    const unpacked: Entry[] = [];
    while (block.next()) unpacked.push(block.entry());
    assertEntries(unpacked, entries);
    expect(block.last).toBe(11);
  });

  it("has at most 64 KiB, unless it has a single larger entry", () => {
    const entries = [...commands(1, 100, 1, 1000), ...commands(101, 102, 1, 2 * MAX_BLOCK_BYTES)];
    expect(splitIntoBlocks(Entries.of(entries)).map((block) => block.entries.last?.index)).toEqual([64, 100, 101, 102]);
    expect(packed(entries).length).toBeLessThanOrEqual(MAX_BLOCK_BYTES);
  });

  it("is refused when the reader expects another index", () => {
    const entries = commands(1, 3, 1);
    expect(() => new BlockReader(packed(entries), 2)).toThrow("checksum");
  });

  it("is refused when one bit is flipped; the error names the entry", () => {
    const entries = commands(5, 8, 1, 20);
    const bytes = packed(entries);
    const entryLength = (bytes.length - BLOCK_HEADER_BYTES) / 4;
    for (let bit = 0; bit < bytes.length * 8; bit++) {
      const damaged = bytes.slice();
      damaged[bit >> 3] = (damaged[bit >> 3] ?? 0) ^ (1 << (bit & 7));
      const index = bit < 8 * BLOCK_HEADER_BYTES ? 5 : 5 + Math.floor(((bit >> 3) - BLOCK_HEADER_BYTES) / entryLength);
      let reported: unknown = null;
      try {
        new BlockReader(damaged, 5);
      } catch (error) {
        reported = error;
      }
      expect(reported).toMatchObject({ name: "CorruptLogError", index });
    }
  });
});

describe("the state in a log record", () => {
  it("decodes to the state that was encoded, also without a vote and with a non-ASCII id", () => {
    for (const votedFor of [null, "a", "x".repeat(64), "é"]) {
      const state = {
        hardState: { term: 2 ** 50, votedFor },
        compacted: { index: 3, term: 1 },
        last: { index: 2 ** 40, term: 2 ** 50 },
      };
      expect(decodeState(encodeState(state))).toEqual(state);
    }
  });

  it("is refused when its checksum is correct but its content is invalid", () => {
    const valid = Uint8Array.from(
      encodeState({
        hardState: { term: 1, votedFor: "a" },
        compacted: { index: 0, term: 0 },
        last: { index: 9, term: 1 },
      }),
    );
    const changes: ((view: DataView) => void)[] = [
      (view) => view.setUint8(4, 9),
      (view) => view.setUint8(5, 7),
      (view) => view.setFloat64(8, NaN),
      (view) => view.setFloat64(16, 10),
      (view) => view.setFloat64(32, -1),
      (view) => view.setFloat64(40, 0.5),
    ];
    for (const change of changes) {
      const bytes = valid.slice();
      const view = new DataView(bytes.buffer);
      change(view);
      view.setUint32(0, crc32(bytes.subarray(4)));
      expect(() => decodeState(bytes)).toThrow(view.getUint8(4) === 9 ? OutdatedError : /can't read the record/);
    }
  });

  it("is refused when a byte is missing", () => {
    const bytes = Uint8Array.from(
      encodeState({
        hardState: { term: 1, votedFor: "a" },
        compacted: { index: 0, term: 0 },
        last: { index: 0, term: 0 },
      }),
    );
    expect(() => decodeState(bytes.subarray(0, -1))).toThrow("checksum");
    expect(crc32(bytes.subarray(4))).toBe(new DataView(bytes.buffer).getUint32(0));
  });
});
