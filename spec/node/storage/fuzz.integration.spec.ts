import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { ByteReader } from "../../../lib/base/chunks.js";
import { CorruptLogError, EncodingError, OutdatedError, StorageError } from "../../../lib/base/errors.js";
import { configurationOf, decodeConfiguration, encodeConfiguration } from "../../../lib/core/configuration.js";
import { Entries } from "../../../lib/core/entries.js";
import { encodeStore, StoreDecoder } from "../../../lib/cli/kv-service/kv-snapshot.js";
import { createIdentity, readIdentity } from "../../../lib/node/storage/file/directory.js";
import { POOL } from "../../../lib/node/storage/file/disk.js";
import { BlockReader, encodeBlock, splitIntoBlocks } from "../../../lib/node/storage/file/log-block.js";
import { decodeState, encodeState } from "../../../lib/node/storage/file/log-record.js";
import { openSnapshot, prepareSnapshot } from "../../../lib/node/storage/file/snapshots.js";
import { decodeTable, encodeTable } from "../../../lib/store/sessions/table-codec.js";
import { bytesOf, chunked, commands, metaOf } from "../../../lib/testing/storage-fixture.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { type Decode, fuzz } from "../../support/fuzz.js";
import { BTree } from "../../../lib/store/table/tree.js";
import { long } from "../../support/long.js";

const isOneOf =
  (...classes: (abstract new (...args: never[]) => Error)[]) =>
  (error: unknown): boolean =>
    classes.some((each) => error instanceof each);
const isCorruptLog = isOneOf(CorruptLogError);
/** True for a plain `Error` with such a message. A `TypeError` or a `RangeError` would show a bug. */
const says = (error: unknown, message: RegExp): boolean =>
  error instanceof Error && error.constructor === Error && message.test(error.message);

describe("given damaged or random bytes, the following functions return valid data or throw the right error, and need little memory:", () => {
  const entries = commands(5, 9, 3, 40);
  const block = new Uint8Array(splitIntoBlocks(Entries.of(entries))[0]?.length ?? 0);
  encodeBlock(Entries.of(entries), block);
  const walk: Decode = (bytes) => {
    const reader = new BlockReader(bytes, 5);
    const found: number[] = [];
    while (reader.next()) found.push(reader.entry().payload.length);
    return found;
  };
  const sealed =
    (decode: Decode): Decode =>
    (bytes) => {
      const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
      if (bytes.length >= 4) view.setUint32(0, crc32(bytes.subarray(4), 5), true);
      return decode(bytes);
    };

  it("the decoder of blocks", () => fuzz(block, walk, isCorruptLog));

  it("the decoder of blocks, with a correct checksum", () =>
    // Under a correct checksum, an unknown kind of entry means that a newer rxraft has written it.
    fuzz(block, sealed(walk), isOneOf(CorruptLogError, OutdatedError), 1500));

  it("the decoder of the log’s state", () => {
    const valid = Uint8Array.from(
      encodeState({
        hardState: { term: 3, votedFor: "somebody" },
        compacted: { index: 3, term: 1 },
        last: { index: 9, term: 3 },
      }),
    );
    return fuzz(valid, decodeState, isCorruptLog);
  });

  it("the decoder of configurations", () =>
    fuzz(encodeConfiguration(configurationOf({ a: "a:1", b: "b:1" })), decodeConfiguration, (error) =>
      says(error, /^configuration entry /),
    ));

  it("the decoder of session tables", () => {
    const results = new Map([
      [1, { index: 3, term: 1, bytes: bytesOf(50, 1) }],
      [2, { index: 4, term: 1, bytes: null }],
    ]);
    const session = {
      id: 3,
      sessionTimeoutMs: 7,
      maxResultsPerSession: 9,
      lastActiveAt: 5,
      activeIndex: 0,
      lapsedAt: 0,
      remote: null,
      ackedThrough: 0,
      results,
      generation: 0,
    };
    const valid = Buffer.concat([
      ...encodeTable({
        neededVersion: 0,
        time: 9,
        sessions: [session, { ...session, id: 4 }],
        skippedFrom: 1,
        entriesWithoutEffect: [2, 7],
        schedules: [["report", { slot: 8, attempt: 1, term: 2 }]],
      }),
    ]);
    return fuzz(
      valid,
      (bytes) => decodeTable(new ByteReader(chunked(bytes, 17))),
      isOneOf(EncodingError, OutdatedError),
    );
  });

  it("the decoder of the key-value store’s snapshots", () => {
    const map = new BTree<string, { readonly value: Uint8Array; readonly revision: number }>();
    for (const [i, key] of ["a", "b", "ccc"].entries()) map.set(key, { value: bytesOf(20, i), revision: i + 1 });
    const decode: Decode = (bytes) => {
      const decoder = new StoreDecoder();
      for (let at = 0; at < bytes.length; at += 13) decoder.push(bytes.subarray(at, at + 13));
      return decoder.end();
    };
    return fuzz(
      Buffer.concat([...encodeStore(7, map.clone())]),
      decode,
      (error) => says(error, /\bsnapshot\b/) || error instanceof OutdatedError,
    );
  });

  describe("in files:", () => {
    let directory: string;
    beforeAll(() => (directory = temporaryDirectory()));
    afterAll(() => rmSync(directory, { recursive: true, force: true }));

    long(it)("the reader of snapshots", async () => {
      await (await prepareSnapshot(directory, metaOf(5, 1), chunked(bytesOf(700, 1), 100), POOL)).publish();
      const file = join(directory, "snapshot");
      const read: Decode = async (bytes) => {
        writeFileSync(file, bytes);
        const reader = await openSnapshot(directory);
        for await (const chunk of reader?.chunks(0) ?? [])
          expect(Buffer.from(chunk).equals(bytesOf(700, 1))).toBe(true);
      };
      const resealed: Decode = async (bytes) => {
        const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
        const length = bytes.length < 16 ? Infinity : view.getUint32(bytes.length - 16);
        if (length <= bytes.length - 16)
          view.setUint32(bytes.length - 12, crc32(bytes.subarray(bytes.length - 16 - length, bytes.length - 16)));
        await read(bytes);
      };
      const valid = new Uint8Array(readFileSync(file));
      await fuzz(valid, read, isOneOf(CorruptLogError, OutdatedError), 150);
      await fuzz(valid, resealed, isOneOf(CorruptLogError, OutdatedError), 300);
    });

    it("the reader of the identity", async () => {
      const file = join(directory, "rxraft.json");
      await createIdentity(file, { clusterId: "c", nodeId: "a" }, POOL);
      const valid = new Uint8Array(readFileSync(file));
      await fuzz(
        valid,
        async (bytes) => {
          writeFileSync(file, bytes);
          expect(await readIdentity(file)).toMatchObject({ clusterId: "c", nodeId: "a" });
        },
        isOneOf(CorruptLogError, OutdatedError, StorageError),
        200,
      );
    });
  });
});
