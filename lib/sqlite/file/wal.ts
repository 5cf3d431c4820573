import { closeSync, openSync, readSync, truncateSync } from "node:fs";
import { StorageError } from "../../base/errors.js";

const HEADER_BYTES = 32;
const FRAME_HEADER_BYTES = 24;
const LITTLE_ENDIAN_MAGIC = 0x377f0682;
const FRAMES_PER_READ = 256;

type Checksum = readonly [number, number];

/**
 * Reads the committed pages of a write-ahead log (https://sqlite.org/fileformat2.html#walformat). While SQLite makes no
 * checkpoint, it only appends to the log, so a page stays where it was found.
 */
export class WalReader {
  /** For each page: where its latest version begins. */
  private readonly offsets = new Map<number, number>();
  /** The end of the latest commit that was read; null before the first. */
  private end: { readonly offset: number; readonly checksum: Checksum } | null = null;
  private readonly descriptor: number;

  constructor(
    path: string,
    private readonly pageBytes: number,
  ) {
    this.descriptor = openSync(path, "r");
  }

  /** Where the pages are, as of the latest commit. The frames of a rollback have no commit, or a wrong checksum. */
  committedPages(): ReadonlyMap<number, number> {
    const header = this.bytesAt(0, HEADER_BYTES);
    if (header.length < HEADER_BYTES) return new Map();
    const isLittle = header.readUInt32BE(0) === LITTLE_ENDIAN_MAGIC;
    let checksum = this.end?.checksum ?? checksumOf(header.subarray(0, 24), [0, 0], isLittle);
    const uncommitted = new Map<number, number>();
    for (const [offset, frame] of this.framesFrom(this.end?.offset ?? HEADER_BYTES)) {
      checksum = checksumOf(
        frame.subarray(FRAME_HEADER_BYTES),
        checksumOf(frame.subarray(0, 8), checksum, isLittle),
        isLittle,
      );
      if (lacksChecksum(frame)) this.requireNoCommitFrom(offset, header);
      if (!hasSaltOf(header, frame) || frame.readInt32BE(16) !== checksum[0] || frame.readInt32BE(20) !== checksum[1])
        break;
      uncommitted.set(frame.readUInt32BE(0), offset + FRAME_HEADER_BYTES);
      if (!isCommit(frame)) continue;
      for (const [page, at] of uncommitted) this.offsets.set(page, at);
      uncommitted.clear();
      this.end = { offset: offset + frame.length, checksum };
    }
    return new Map(this.offsets);
  }

  /** The length of the log through the latest commit that was read. */
  get committedBytes(): number {
    return this.end?.offset ?? 0;
  }

  pageAt(offset: number): Buffer {
    return this.bytesAt(offset, this.pageBytes);
  }

  close(): void {
    closeSync(this.descriptor);
  }

  /** After a large `ROLLBACK TO`, SQLite before 3.50.2 may commit frames without checksums, which only it can read. */
  private requireNoCommitFrom(offset: number, header: Buffer): void {
    const message =
      "SQLite has written commits without checksums; upgrade better-sqlite3 to 12.2 or later, or try again when no other backup or transfer runs";
    for (const [, frame] of this.framesFrom(offset))
      if (isCommit(frame) && (lacksChecksum(frame) || hasSaltOf(header, frame)))
        throw new StorageError("snapshot", message);
  }

  private *framesFrom(offset: number): Generator<readonly [offset: number, frame: Buffer]> {
    const length = FRAME_HEADER_BYTES + this.pageBytes;
    for (; ; offset += FRAMES_PER_READ * length) {
      const bytes = this.bytesAt(offset, FRAMES_PER_READ * length);
      for (let at = 0; at + length <= bytes.length; at += length) yield [offset + at, bytes.subarray(at, at + length)];
      if (bytes.length < FRAMES_PER_READ * length) return;
    }
  }

  private bytesAt(position: number, length: number): Buffer {
    const bytes = Buffer.allocUnsafe(length);
    return bytes.subarray(0, readInto(bytes, this.descriptor, position));
  }
}

/** Cuts off the frames that a rollback has left. No connection may be open. */
export function trimWal(path: string, pageBytes: number): void {
  const wal = new WalReader(path, pageBytes);
  try {
    wal.committedPages();
  } finally {
    wal.close();
  }
  truncateSync(path, wal.committedBytes);
}

/** Returns the number of bytes, which is less than the length of `target` only at the end of the file. */
export function readInto(target: Uint8Array, descriptor: number, position: number): number {
  let filled = 0;
  for (let count = 1; count > 0 && filled < target.length; filled += count)
    count = readSync(descriptor, target, filled, target.length - filled, position + filled);
  return filled;
}

function isCommit(frame: Buffer): boolean {
  return frame.readUInt32BE(4) !== 0;
}

/** False for a frame that is left from before the latest checkpoint. */
function hasSaltOf(header: Buffer, frame: Buffer): boolean {
  return frame.compare(header, 16, 24, 8, 16) === 0;
}

/** A large transaction leaves salt and checksum at zero until it commits. */
function lacksChecksum(frame: Buffer): boolean {
  return frame.readUInt32BE(0) !== 0 && frame.readBigUInt64BE(8) === 0n && frame.readBigUInt64BE(16) === 0n;
}

function checksumOf(bytes: Uint8Array, [first, second]: Checksum, isLittleEndian: boolean): Checksum {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  for (let at = 0; at < bytes.length; at += 8) {
    first = (first + view.getInt32(at, isLittleEndian) + second) | 0;
    second = (second + view.getInt32(at + 4, isLittleEndian) + first) | 0;
  }
  return [first, second];
}
