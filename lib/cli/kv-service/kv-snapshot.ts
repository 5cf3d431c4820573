import { isUtf8 } from "node:buffer";
import { crc32 } from "node:zlib";
import { ByteReader } from "../../base/chunks.js";
import { OutdatedError } from "../../base/errors.js";
import { TIME_FORMAT } from "../../base/formats.js";
import { decodeSection, encodeSection } from "../../store/coordination/section.js";
import { type CoordinationView, formatOfTables } from "../../store/coordination/tables.js";
import { BTree, type SortedMap } from "../../store/table/tree.js";
import { keyProblem, KV_LIMITS } from "./kv-machine.js";

/*
 * The format of a snapshot, big-endian. Version 1 has the keys:
 *
 *   header   'RXKV'  version u32  index f64  count f64
 *   record   keyBytes u32  valueBytes u32  revision f64  key (UTF-8)  value      × count, in key order
 *   trailer  crc32 u32 of everything before it
 *
 * Version 2 is written only while there are locks or schedules, so older builds read every other snapshot:
 *
 *   header   'RXKV'  version u32
 *   tables   see `encodeSection`
 *   check    crc32 u32 of everything before it
 *   keys     a whole snapshot of version 1
 *
 * Version 3 has the layout of version 2, and says that the tables have what only format 3 of rxraft knows. From the
 * first put with a TTL on, that includes `expiry`. Version 5 says the same of format 5.
 *
 * Integers that may exceed 32 bits are float64, which is exact up to 2^53. Nodes with equal state write equal bytes.
 */
const MAGIC = 0x52584b56;
const KEYS_VERSION = 1;
/** The same numbers as the formats of rxraft. */
const TABLES_VERSIONS = [2, 3, 5];
const NEWEST_VERSION = 5;
const PREFIX_BYTES = 8;
const HEADER_BYTES = 24;
const RECORD_HEADER_BYTES = 16;
const TRAILER_BYTES = 4;
const CHUNK_BYTES = 64 * 1024;

/** The value of a key, with its revision. Never modified: a write replaces the whole object. */
export interface Stored {
  readonly value: Uint8Array;
  /** The log index of the command that wrote the value. */
  readonly revision: number;
  /** Only a key with a TTL has it. In ms since 1970, by the cluster's time. */
  readonly expiresAt?: number;
}

interface Tables extends CoordinationView {
  /** The machine's `now`, and the keys that have a TTL, in the order in which they expire. */
  readonly expiry?: { readonly now: number; readonly keys: readonly (readonly [key: string, expiresAt: number])[] };
}

/** Encodes the whole state in chunks of at most 64 KiB. @param index the log index of the last command for a key. */
export function* encodeSnapshot(
  index: number,
  view: SortedMap<string, Stored>,
  tables: Tables,
): IterableIterator<Uint8Array> {
  const hasTables =
    tables.claims.length + tables.schedules.length > 0 || (tables.released ?? tables.expiry) !== undefined;
  if (hasTables) yield* withChecksum(tablesOf(tables));
  yield* encodeStore(index, view);
}

/** @throws {Error} when the chunks are not a valid snapshot. */
export async function decodeSnapshot(
  chunks: AsyncIterable<Uint8Array>,
): Promise<StoreContent & { readonly tables: Tables | undefined }> {
  const reader = new CheckingReader(chunks);
  const decoder = new StoreDecoder();
  try {
    await reader.need(PREFIX_BYTES);
    const prefix = reader.bytes(PREFIX_BYTES);
    const hasTables = TABLES_VERSIONS.some((version) => prefixOf(version).equals(prefix));
    const tables = hasTables ? await decodeTables(reader) : undefined;
    if (tables === undefined) decoder.push(prefix);
    for await (const chunk of reader.rest()) decoder.push(chunk);
    const content = decoder.end();
    for (const [key, expiresAt] of tables?.expiry?.keys ?? []) {
      const stored = content.entries.get(key);
      if (stored === undefined) throw new Error("the snapshot has a TTL for a key that it lacks");
      content.entries.set(key, { ...stored, expiresAt });
    }
    return { ...content, tables };
  } finally {
    await reader.close();
  }
}

/** Encodes the keys as a snapshot of version 1. */
export function encodeStore(index: number, view: SortedMap<string, Stored>): IterableIterator<Uint8Array> {
  return withChecksum(recordsOf(index, view));
}

function* withChecksum(pieces: Iterable<Uint8Array>): IterableIterator<Uint8Array> {
  let checksum = 0;
  for (const chunk of chunked(pieces)) {
    checksum = crc32(chunk, checksum);
    yield chunk;
  }
  const trailer = Buffer.alloc(TRAILER_BYTES);
  trailer.writeUInt32BE(checksum);
  yield trailer;
}

function* tablesOf(tables: Tables): IterableIterator<Uint8Array> {
  yield prefixOf(Math.max(formatOfTables(tables), tables.expiry === undefined ? 0 : TIME_FORMAT));
  yield* encodeSection(tables);
}

function prefixOf(version: number): Buffer {
  const prefix = Buffer.alloc(PREFIX_BYTES);
  prefix.writeUInt32BE(MAGIC, 0);
  prefix.writeUInt32BE(version, 4);
  return prefix;
}

function* recordsOf(index: number, view: SortedMap<string, Stored>): IterableIterator<Uint8Array> {
  const header = Buffer.alloc(HEADER_BYTES);
  header.set(prefixOf(KEYS_VERSION));
  header.writeDoubleBE(index, 8);
  header.writeDoubleBE(view.size, 16);
  yield header;
  for (const [key, { value, revision }] of view.entries()) {
    const keyBytes = Buffer.byteLength(key);
    const record = Buffer.allocUnsafe(RECORD_HEADER_BYTES + keyBytes + value.length);
    record.writeUInt32BE(keyBytes, 0);
    record.writeUInt32BE(value.length, 4);
    record.writeDoubleBE(revision, 8);
    record.write(key, RECORD_HEADER_BYTES);
    record.set(value, RECORD_HEADER_BYTES + keyBytes);
    yield record;
  }
}

/** Regroups pieces of any size into chunks of 64 KiB. The last chunk may be shorter. */
function* chunked(pieces: Iterable<Uint8Array>): IterableIterator<Uint8Array> {
  let waiting: Uint8Array[] = [];
  let bytes = 0;
  for (const piece of pieces) {
    waiting.push(piece);
    bytes += piece.length;
    if (bytes < CHUNK_BYTES) continue;
    let rest = Buffer.concat(waiting, bytes);
    for (; rest.length >= CHUNK_BYTES; rest = rest.subarray(CHUNK_BYTES)) yield rest.subarray(0, CHUNK_BYTES);
    waiting = [rest];
    bytes = rest.length;
  }
  if (bytes > 0) yield Buffer.concat(waiting, bytes);
}

async function decodeTables(reader: CheckingReader): Promise<Tables> {
  const tables = await decodeSection(reader);
  const { checksum } = reader;
  await reader.need(TRAILER_BYTES);
  if (reader.u32() !== checksum) throw new Error("the snapshot does not match its checksum");
  return tables as Tables;
}

/** Keeps the checksum of the fields that it has read. */
class CheckingReader extends ByteReader {
  checksum = 0;

  override u32(): number {
    return Buffer.from(this.bytes(4)).readUInt32BE();
  }

  override bytes(length: number): Uint8Array {
    const bytes = super.bytes(length);
    this.checksum = crc32(bytes, this.checksum);
    return bytes;
  }
}

interface StoreContent {
  /** The log index of the last command for a key. */
  readonly index: number;
  readonly entries: SortedMap<string, Stored>;
}

/** Decodes a snapshot of version 1 from chunks of any size. Keeps no reference to the chunks. */
export class StoreDecoder {
  /** The bytes that are not decoded yet: the trailer, or an incomplete header or record. */
  #pending = Buffer.alloc(0);
  #checksum = 0;
  #index = 0;
  /** The number of records that are still to come; null until the header is decoded. */
  #remaining: number | null = null;
  #lastKey: string | null = null;
  readonly #entries = new BTree<string, Stored>();

  /** @throws {Error} when the bytes are not a snapshot of this version. */
  push(chunk: Uint8Array): void {
    if (chunk.length === 0) return; // crc32() can return 0 for an empty buffer, losing the running checksum
    this.#pending = Buffer.concat([this.#pending, chunk]);
    let at = 0;
    if (this.#remaining === null) {
      if (this.#pending.length < HEADER_BYTES) return;
      this.#readHeader(this.#pending);
      at = HEADER_BYTES;
    }
    for (let next = this.#readRecord(at); next !== null; next = this.#readRecord(at)) at = next;
    this.#checksum = crc32(this.#pending.subarray(0, at), this.#checksum);
    this.#pending = this.#pending.subarray(at);
    if (this.#remaining === 0 && this.#pending.length > TRAILER_BYTES)
      throw new Error("the snapshot has bytes after its end");
  }

  /** @throws {Error} when the snapshot is cut short or its checksum is wrong. */
  end(): StoreContent {
    if (this.#remaining !== 0 || this.#pending.length !== TRAILER_BYTES) throw new Error("the snapshot is cut short");
    if (this.#pending.readUInt32BE() !== this.#checksum >>> 0)
      throw new Error("the snapshot does not match its checksum");
    return { index: this.#index, entries: this.#entries };
  }

  #readHeader(bytes: Buffer): void {
    if (bytes.readUInt32BE(0) !== MAGIC) throw new Error("the data is not a snapshot of a key-value store");
    const version = bytes.readUInt32BE(4);
    if (version > NEWEST_VERSION)
      throw new OutdatedError(NEWEST_VERSION, version, null, "the snapshot of the key-value store");
    if (version !== KEYS_VERSION)
      throw new Error(`the keys in the snapshot have format version ${version}, not ${KEYS_VERSION}`);
    this.#index = integer(bytes.readDoubleBE(8), "index");
    this.#remaining = integer(bytes.readDoubleBE(16), "count");
  }

  /**
   * Decodes the record at offset `at`, and returns the offset just past it. Returns null if the record is incomplete,
   * or if all records have been read.
   */
  #readRecord(at: number): number | null {
    const bytes = this.#pending;
    if (this.#remaining === null || this.#remaining === 0 || bytes.length < at + RECORD_HEADER_BYTES) return null;
    const keyBytes = bytes.readUInt32BE(at);
    const valueBytes = bytes.readUInt32BE(at + 4);
    if (keyBytes > KV_LIMITS.maxKeyBytes || valueBytes > KV_LIMITS.maxValueBytes)
      throw new Error("a record of the snapshot is too large");
    const valueAt = at + RECORD_HEADER_BYTES + keyBytes;
    const end = valueAt + valueBytes;
    if (bytes.length < end) return null;
    const encodedKey = bytes.subarray(at + RECORD_HEADER_BYTES, valueAt);
    if (!isUtf8(encodedKey)) throw new Error("a key in the snapshot is not UTF-8");
    const key = encodedKey.toString();
    const problem = keyProblem(key);
    if (problem !== null) throw new Error(`a record of the snapshot is wrong: ${problem}`);
    if (this.#lastKey !== null && key <= this.#lastKey) throw new Error("the records of the snapshot are not in order");
    const value = new Uint8Array(bytes.subarray(valueAt, end)); // copied, so that the large buffer can be freed
    this.#entries.set(key, { value, revision: integer(bytes.readDoubleBE(at + 8), "revision") });
    this.#lastKey = key;
    this.#remaining -= 1;
    return end;
  }
}

function integer(value: number, name: string): number {
  if (!Number.isSafeInteger(value) || value < 0)
    throw new Error(`the ${name} in the snapshot is ${value}, not a natural number`);
  return value;
}
