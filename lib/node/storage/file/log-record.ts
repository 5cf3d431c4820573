import { crc32 } from "node:zlib";
import { CorruptLogError, OutdatedError } from "../../../base/errors.js";
import { isCount } from "../../../base/fields.js";
import type { Entries } from "../../../core/entries.js";
import type { LogId, LogIndex } from "../../../core/entry.js";
import type { HardState } from "../../../core/turn.js";
import { damage } from "./damage.js";
import { blockHeader, BlockReader, encodeBlock, splitIntoBlocks } from "./log-block.js";

/**
 * The format of a log record. A log file (a "segment") is a sequence of records. Each record is one write to the disk.
 * After a crash, recovery keeps a record as a whole or drops it as a whole.
 *
 * ```
 * log file   │ segment header │ record │ record │ record │ zeros: not written yet …
 *                             ╱        ╲
 * record     │ record header │ state │ block │ block │ zeros up to a multiple of 512 bytes │
 *                                    ╱       ╲
 * block      │ block header │ entry │ entry │ entry │
 *
 *
 * record header   u32  CRC-32 of the next 36 bytes, seeded with the segment's random salt and the record's offset
 *                 u32  magic number
 *                 u32  length of the record, in bytes
 *                 u32  number of the record's 512-byte sectors that hold only zeros (see `isTorn`)
 *                 u32  flags: 1 for the end mark, a special record that closes a full segment; otherwise 0
 *                 u32  length of the state, in bytes
 *                 f64  sequence number of the record
 *                 f64  index of the entry before the first entry of the record
 *
 * state           u32  CRC-32 of the rest of the state
 *                 u8   format version
 *                 u8   length of votedFor in bytes, 255 for no vote
 *                 u16  promiseMs: how long to refuse votes after a restart (see `HardState`); 0 for none
 *                 f64  current term
 *                 f64  index of the last compacted entry
 *                 f64  term of the last compacted entry
 *                 f64  index of the last entry
 *                 f64  term of the last entry
 *                      votedFor in UTF-8; zeros up to a multiple of 8 bytes
 *
 * block header    u32  CRC-32 of the rest of the block, seeded with the index of the first entry
 *                 u32  magic number
 *                 u32  length of the block, in bytes: at most 64 KiB, unless it holds a single larger entry
 *                 u32  number of entries
 *
 * entry           u32  parity: the XOR of the entry's other 32-bit words; shows which entry of a block is damaged
 *                 u32  length of the payload, in bytes
 *                 u32  low 32 bits of the term
 *                 u32  high 16 bits of the term; the kind of the entry in the top byte
 *                      payload; zeros up to a multiple of 4 bytes
 * ```
 *
 * Record header and state are big-endian. Blocks have the byte order of the machine.
 */
export interface LogRecord {
  /**
   * The index of the entry before the record's first entry. Writing the record has two effects: all log entries after
   * this index are removed, and then `entries` are appended.
   */
  readonly previousIndex: LogIndex;
  readonly entries: Entries;
  readonly state: LogState;
}

/** The state of the storage once the record is written. */
export interface LogState {
  readonly hardState: HardState;
  readonly compacted: LogId;
  /** The last entry of the log. If recovery finds that the log ends before this entry, entries were lost. */
  readonly last: LogId;
}

/** The unit that a disk writes atomically. Records are padded to whole sectors, so no two records share a sector. */
export const SECTOR_BYTES = 512;

const SECTOR_WORDS = SECTOR_BYTES / 4;
const HEADER_BYTES = 40;
const MAGIC = 0x63627872;
const END_OF_SEGMENT = 1;
const MAX_STATE_BYTES = SECTOR_BYTES - HEADER_BYTES;

const STATE_VERSION = 1;
const FIXED_STATE_BYTES = 48;
const NO_VOTE = 255;

/** A block's byte range, from `offset` to `end`, and the indexes of its first and last entry. */
export interface BlockLocation {
  readonly offset: number;
  readonly end: number;
  readonly first: LogIndex;
  readonly last: LogIndex;
}

/**
 * Encodes a record. `placeRecord` must complete the header before the record is written. The offsets of the blocks are
 * relative to the start of the record.
 * @param allocate returns memory of this length, aligned to 4 bytes, with any content.
 */
export function encodeRecord(
  { previousIndex, entries, state }: LogRecord,
  allocate = (length: number): Uint8Array => new Uint8Array(length),
): {
  readonly bytes: Uint8Array;
  readonly blocks: readonly BlockLocation[];
} {
  const encodedState = encodeState(state);
  const split = splitIntoBlocks(entries);
  const start = startOfBlocks(encodedState.length);
  const end = split.reduce((sum, { length }) => sum + length, start);
  const bytes = allocate(wholeSectors(end));
  bytes.fill(0, 0, start).fill(0, end).set(encodedState, HEADER_BYTES);
  const blocks: BlockLocation[] = [];
  let offset = start;
  let first = previousIndex + 1;
  for (const block of split) {
    encodeBlock(block.entries, bytes.subarray(offset, offset + block.length));
    blocks.push({ offset, end: offset + block.length, first, last: first + block.entries.length - 1 });
    offset += block.length;
    first += block.entries.length;
  }
  writeHeader(bytes, { flags: 0, stateLength: encodedState.length, previousIndex });
  return { bytes, blocks };
}

/**
 * Encodes the end mark, which follows the last record of a full segment and says that the log continues in the next
 * segment. The first record of the next segment has the same sequence number as the end mark.
 */
export function encodeEndOfSegment(): Uint8Array {
  const bytes = new Uint8Array(SECTOR_BYTES);
  writeHeader(bytes, { flags: END_OF_SEGMENT, stateLength: 0, previousIndex: 0 });
  return bytes;
}

function writeHeader(
  bytes: Uint8Array,
  header: { readonly flags: number; readonly stateLength: number; readonly previousIndex: LogIndex },
): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, HEADER_BYTES);
  view.setUint32(4, MAGIC);
  view.setUint32(8, bytes.length);
  view.setUint32(12, countZeroSectors(bytes));
  view.setUint32(16, header.flags);
  view.setUint32(20, header.stateLength);
  view.setFloat64(32, header.previousIndex);
}

/**
 * The place of a record in the log. The checksum of the record's header is seeded with `salt` and `offset`, so a record
 * that is copied to another place fails its checksum. `sequence` is stored in the header.
 */
interface RecordPlace {
  /** A random number from the segment's header. */
  readonly salt: number;
  /** Offset in the segment, in bytes. */
  readonly offset: number;
  /** One more than the sequence number of the previous record. */
  readonly sequence: number;
}

/** Writes the sequence number and the checksum into the header of an encoded record. */
export function placeRecord(bytes: Uint8Array, { salt, offset, sequence }: RecordPlace): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, HEADER_BYTES);
  view.setFloat64(24, sequence);
  view.setUint32(0, crc32(bytes.subarray(4, HEADER_BYTES), checksumSeed(salt, offset)));
}

/** A record header with a valid checksum. The rest of the record is not verified yet. */
export interface RecordHeader {
  readonly offset: number;
  readonly length: number;
  readonly zeroSectors: number;
  readonly isEndOfSegment: boolean;
  readonly sequence: number;
  readonly previousIndex: LogIndex;
  readonly stateLength: number;
}

/** Reads the record header at `offset` of a segment. Returns null if there is no valid header. */
export function readRecordHeader(segment: Uint8Array, salt: number, offset: number): RecordHeader | null {
  if (offset + SECTOR_BYTES > segment.length) return null;
  const view = new DataView(segment.buffer, segment.byteOffset + offset, HEADER_BYTES);
  const checked = segment.subarray(offset + 4, offset + HEADER_BYTES);
  if (view.getUint32(4) !== MAGIC || view.getUint32(0) !== crc32(checked, checksumSeed(salt, offset))) return null;
  const length = view.getUint32(8);
  const flags = view.getUint32(16);
  const stateLength = view.getUint32(20);
  const sequence = view.getFloat64(24);
  const previousIndex = view.getFloat64(32);
  if (length % SECTOR_BYTES !== 0 || length === 0 || offset + length > segment.length) return null;
  if (flags > END_OF_SEGMENT || stateLength > MAX_STATE_BYTES || !isCount(sequence) || !isCount(previousIndex))
    return null;
  const isEndOfSegment = flags === END_OF_SEGMENT;
  return { offset, length, zeroSectors: view.getUint32(12), isEndOfSegment, sequence, previousIndex, stateLength };
}

/**
 * True if a crash interrupted the write of this record. A new segment is filled with zeros, so sectors that were not
 * written still hold zeros. A complete record may contain all-zero sectors too, so its header stores their number. If
 * the record on the disk has more all-zero sectors than that, some sectors were never written. This function assumes
 * that disk damage never turns a whole sector into zeros.
 */
export function isTorn(segment: Uint8Array, { offset, length, zeroSectors }: RecordHeader): boolean {
  return countZeroSectors(segment.subarray(offset, offset + length)) > zeroSectors;
}

/** @throws {CorruptLogError} when the state is damaged, or was written by a newer version of rxraft. */
export function readState(segment: Uint8Array, { offset, stateLength }: RecordHeader): LogState {
  return decodeState(segment.subarray(offset + HEADER_BYTES, offset + HEADER_BYTES + stateLength));
}

/** @throws {CorruptLogError} when a block's checksum does not match. */
export function verifyBlocks(segment: Uint8Array, header: RecordHeader): void {
  for (const { offset, end, first } of blocksOf(segment, header)) new BlockReader(segment.subarray(offset, end), first);
}

/** Locates the blocks of one record. Reads only the headers of the blocks and does not verify checksums. */
export function blocksOf(
  segment: Uint8Array,
  { offset, length, stateLength, previousIndex }: RecordHeader,
): Iterable<BlockLocation> {
  const start = offset + startOfBlocks(stateLength);
  return blocksIn(segment.subarray(start, offset + length), start, previousIndex + 1);
}

/**
 * Locates the blocks in `bytes`, a part of a segment. The part may span several records, but must not begin in the
 * middle of a block, or of a record's header or state. Checksums are not verified. If a header is damaged, blocks may
 * be missing or have wrong indexes, so the caller must verify the blocks and check that it got all entries.
 * @param offset the offset of `bytes` in the segment
 * @param first the index of the first entry
 */
export function* blocksIn(
  bytes: Uint8Array,
  offset: number,
  first: LogIndex,
): Generator<BlockLocation, void, undefined> {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  let next = first;
  for (let at = 0; at < bytes.length;) {
    const block = blockHeader(view, at);
    if (block !== null) {
      yield { offset: offset + at, end: offset + at + block.length, first: next, last: next + block.count - 1 };
      at += block.length;
      next += block.count;
    } else if ((offset + at) % SECTOR_BYTES !== 0) {
      at = wholeSectors(offset + at) - offset; // skip the zeros after a record's last block
    } else {
      if (at + HEADER_BYTES > bytes.length || view.getUint32(at + 4) !== MAGIC) return;
      const stateLength = view.getUint32(at + 20);
      if (stateLength > MAX_STATE_BYTES) return;
      at += startOfBlocks(stateLength);
    }
  }
}

export function encodeState({ hardState, compacted, last }: LogState): Uint8Array {
  const { term, votedFor, promiseMs = 0 } = hardState;
  const vote = Buffer.from(votedFor ?? "");
  const bytes = Buffer.allocUnsafe(FIXED_STATE_BYTES + vote.length); // every byte is written below
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  view.setUint8(4, STATE_VERSION);
  view.setUint8(5, votedFor === null ? NO_VOTE : vote.length);
  view.setUint16(6, promiseMs);
  const numbers = [term, compacted.index, compacted.term, last.index, last.term];
  numbers.forEach((number, i) => view.setFloat64(8 + 8 * i, number));
  bytes.set(vote, FIXED_STATE_BYTES);
  view.setUint32(0, crc32(bytes.subarray(4)));
  return bytes;
}

/** @throws {CorruptLogError} when the state is damaged, or was written by a newer version of rxraft. */
export function decodeState(bytes: Uint8Array): LogState {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  if (bytes.length < FIXED_STATE_BYTES || view.getUint32(0) !== crc32(bytes.subarray(4)))
    throw damage("hard state", null, "the checksum does not match");
  if (view.getUint8(4) > STATE_VERSION)
    throw new OutdatedError(STATE_VERSION, view.getUint8(4), null, "a record of the log");
  const numbers = [0, 1, 2, 3, 4].map((i) => view.getFloat64(8 + 8 * i));
  const [term = 0, compactedIndex = 0, compactedTerm = 0, lastIndex = 0, lastTerm = 0] = numbers;
  const voteLength = view.getUint8(5);
  const isValid =
    view.getUint8(4) === STATE_VERSION &&
    (voteLength === NO_VOTE ? 0 : voteLength) === bytes.length - FIXED_STATE_BYTES &&
    numbers.every(isCount) &&
    compactedIndex <= lastIndex;
  if (!isValid) {
    throw new CorruptLogError(
      "hard state",
      null,
      "this version of rxraft can't read the record; use the newer version that wrote it",
    );
  }
  const votedFor = voteLength === NO_VOTE ? null : new TextDecoder().decode(bytes.subarray(FIXED_STATE_BYTES));
  const promiseMs = view.getUint16(6);
  return {
    hardState: promiseMs === 0 ? { term, votedFor } : { term, votedFor, promiseMs },
    compacted: { index: compactedIndex, term: compactedTerm },
    last: { index: lastIndex, term: lastTerm },
  };
}

/** Counts the sectors of a record that hold only zeros. Skips the first sector, which holds the header. */
function countZeroSectors(bytes: Uint8Array): number {
  const words = new Uint32Array(bytes.buffer, bytes.byteOffset, bytes.length >>> 2);
  let count = 0;
  for (let end = 2 * SECTOR_WORDS; end <= words.length; end += SECTOR_WORDS) {
    let word = end - SECTOR_WORDS;
    while (word < end && words[word] === 0) word++;
    if (word === end) count++;
  }
  return count;
}

function checksumSeed(salt: number, offset: number): number {
  return (salt ^ offset) >>> 0;
}

function startOfBlocks(stateLength: number): number {
  return HEADER_BYTES + ((stateLength + 7) & ~7);
}

function wholeSectors(bytes: number): number {
  return Math.ceil(bytes / SECTOR_BYTES) * SECTOR_BYTES;
}
