import { crc32 } from "node:zlib";
import { type CorruptLogError, OutdatedError } from "../../../base/errors.js";
import type { Entries } from "../../../core/entries.js";
import type { Entry, EntryKind, LogIndex, Term } from "../../../core/entry.js";
import { FORMAT } from "../../../core/versions.js";
import { damage } from "./damage.js";

/**
 * Encodes and reads blocks. A log record (one write to the log) stores its entries in blocks. A block holds consecutive
 * entries and has one checksum. Even if only one entry is needed, its whole block is read and verified. log-record.ts
 * describes the format.
 */

const MAGIC = 0x31627872;

/** The maximum length of a block with several entries. An entry that exceeds this length gets a block of its own. */
export const MAX_BLOCK_BYTES = 64 * 1024;

export const BLOCK_HEADER_BYTES = 16;
const ENTRY_HEADER_BYTES = 16;
const KINDS: readonly EntryKind[] = ["command", "noop", "configuration"];
const IS_LITTLE_ENDIAN = new Uint8Array(new Uint16Array([1]).buffer)[0] === 1;

/** Splits entries into blocks. A block is `length` bytes long. */
export function splitIntoBlocks(entries: Entries): { readonly entries: Entries; readonly length: number }[] {
  const blocks: { readonly entries: Entries; readonly length: number }[] = [];
  let from = 0;
  let to = 0;
  let length = BLOCK_HEADER_BYTES;
  for (const run of entries.runs)
    for (let at = 0; at < run.count; at++, to++) {
      const bytes = ENTRY_HEADER_BYTES + wholeWords(run.lengthAt(at));
      if (length + bytes > MAX_BLOCK_BYTES && to > from) {
        blocks.push({ entries: entries.slice(from, to), length });
        from = to;
        length = BLOCK_HEADER_BYTES;
      }
      length += bytes;
    }
  if (from < to) blocks.push({ entries: entries.slice(from), length });
  return blocks;
}

/** Encodes entries as one block into `bytes`, which must be aligned to 4 bytes and exactly as long as the block. */
export function encodeBlock(entries: Entries, bytes: Uint8Array): void {
  const words = new Int32Array(bytes.buffer, bytes.byteOffset, bytes.length >>> 2);
  words[1] = MAGIC;
  words[2] = bytes.length;
  words[3] = entries.length;
  let word = BLOCK_HEADER_BYTES >>> 2;
  for (const run of entries.runs) {
    const high = Math.floor(run.term / 2 ** 32) | (KINDS.indexOf(run.kind) << 24);
    for (let at = 0; at < run.count; at++) {
      const length = run.lengthAt(at);
      const end = word + ((ENTRY_HEADER_BYTES + wholeWords(length)) >>> 2);
      words[end - 1] = 0; // the padding
      words[word + 1] = length;
      words[word + 2] = run.term;
      words[word + 3] = high;
      bytes.set(run.payloadAt(at), 4 * word + ENTRY_HEADER_BYTES);
      words[word] = parityOf(words, word + 1, end);
      word = end;
    }
  }
  words[0] = crc32(bytes.subarray(4), entries.firstIndex >>> 0);
}

function parityOf(words: Int32Array, from: number, to: number): number {
  let parity = 0;
  let at = from;
  // Four words a step, which takes half the time.
  for (; at + 3 < to; at += 4)
    parity ^= (words[at] as number) ^ (words[at + 1] as number) ^ (words[at + 2] as number) ^ (words[at + 3] as number);
  for (; at < to; at++) parity ^= words[at] as number;
  return parity;
}

/** Reads the header of a block without verifying the block. Returns null if no complete block begins at `offset`. */
export function blockHeader(
  view: DataView,
  offset: number,
): { readonly length: number; readonly count: number } | null {
  if (offset + BLOCK_HEADER_BYTES > view.byteLength || wordAt(view, offset + 4) !== MAGIC) return null;
  const length = wordAt(view, offset + 8);
  const isComplete = length >= BLOCK_HEADER_BYTES && offset + length <= view.byteLength;
  return isComplete ? { length, count: wordAt(view, offset + 12) } : null;
}

/**
 * Verifies a block and reads its entries. The reader is a cursor: each `next()` loads the following entry into `index`,
 * `term`, `kind` and `payload`.
 */
export class BlockReader implements Entry {
  index: LogIndex;
  term: Term = 0;
  kind: EntryKind = "command";
  /** The index of the last entry that `next` moves to. */
  readonly last: LogIndex;
  readonly #view: DataView;
  #payloadOffset: number = BLOCK_HEADER_BYTES;
  #payloadLength = 0;

  /**
   * @param bytes the block; must not change afterwards
   * @param first the index of the block's first entry
   * @param through the index of the last entry to read. After a truncation of the log, a block may still hold later
   * entries, which must be ignored.
   * @throws {CorruptLogError} when the checksum does not match; the error names the index of the damaged entry
   */
  constructor(
    private readonly bytes: Uint8Array,
    first: LogIndex,
    through: LogIndex = Infinity,
  ) {
    this.index = first - 1;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    if (bytes.length < BLOCK_HEADER_BYTES || wordAt(this.#view, 0) !== crc32(bytes.subarray(4), first >>> 0))
      throw damage("log", damagedIndex(this.#view, first), "the checksum does not match");
    this.last = Math.min(first + wordAt(this.#view, 12) - 1, through);
  }

  next(): boolean {
    if (this.index >= this.last) return false;
    this.index++;
    const offset = this.#payloadOffset + wholeWords(this.#payloadLength);
    if (offset + ENTRY_HEADER_BYTES > this.bytes.length) throw this.#cutShort();
    const high = wordAt(this.#view, offset + 12);
    this.term = (high & 0xffff) * 2 ** 32 + wordAt(this.#view, offset + 8);
    const kind = KINDS[high >>> 24];
    if (kind === undefined)
      throw new OutdatedError(FORMAT, FORMAT + 1, null, `entry ${this.index}, of kind ${high >>> 24},`);
    this.kind = kind;
    this.#payloadLength = wordAt(this.#view, offset + 4);
    this.#payloadOffset = offset + ENTRY_HEADER_BYTES;
    if (this.#payloadOffset + this.#payloadLength > this.bytes.length) throw this.#cutShort();
    return true;
  }

  /** The payload of the current entry, as a view of the block's bytes. */
  get payload(): Uint8Array {
    return new Uint8Array(this.bytes.buffer, this.bytes.byteOffset + this.#payloadOffset, this.#payloadLength);
  }

  /** Returns the current entry as a separate object, which stays valid after further calls of `next`. */
  entry(): Entry {
    return { index: this.index, term: this.term, kind: this.kind, payload: this.payload };
  }

  /**
   * Returns the error for a block that has a valid checksum but ends inside an entry. Only a bug in the encoder can
   * produce such a block.
   */
  #cutShort(): CorruptLogError {
    return damage("log", this.index, "the entry's block ends inside the entry");
  }
}

/**
 * Locates the damage in a block that failed its checksum: returns the index of the first entry with a wrong parity or
 * an impossible length. The parity is wrong if the XOR of the entry's 32-bit words is not 0. If all entries look
 * intact, the damage is probably in the header of the block, and the function returns `first`.
 */
function damagedIndex(view: DataView, first: LogIndex): LogIndex {
  let offset = BLOCK_HEADER_BYTES;
  for (let index = first; offset + ENTRY_HEADER_BYTES <= view.byteLength; index++) {
    const end = offset + ENTRY_HEADER_BYTES + wholeWords(wordAt(view, offset + 4));
    if (end > view.byteLength || end <= offset) return index;
    let parity = 0;
    for (let at = offset; at < end; at += 4) parity ^= wordAt(view, at);
    if (parity !== 0) return index;
    offset = end;
  }
  return first;
}

function wordAt(view: DataView, offset: number): number {
  return view.getUint32(offset, IS_LITTLE_ENDIAN);
}

function wholeWords(bytes: number): number {
  return (bytes + 3) & ~3;
}
