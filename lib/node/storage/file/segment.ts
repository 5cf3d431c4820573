import { randomBytes } from "node:crypto";
import { constants } from "node:fs";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { OutdatedError } from "../../../base/errors.js";
import { damage } from "./damage.js";
import { syncDirectory } from "./directory.js";
import { FILE_MODE, type Files, type OpenFile, withFile } from "./disk.js";
import { SECTOR_BYTES } from "./log-record.js";

const MAGIC = 0x73627872;
const VERSION = 1;
const HEADER_BYTES = 32;
/** Longer segments are made for long records only. */
export const USUAL_SEGMENT_BYTES = 4 * 1024 * 1024;
const SMALL_PIECE_BYTES = 256 * 1024;
const LARGE_PIECE_BYTES = 2 * 1024 * 1024;

/**
 * On Linux, `O_DSYNC` makes each write durable before it returns. On other systems, `Segment.write` calls `fdatasync`.
 */
const DSYNC = process.platform === "linux" ? constants.O_DSYNC : 0;

/**
 * The header of a segment. A segment is one file of the log. The header occupies the first sector and is followed by
 * the records (see log-record.ts).
 *
 * ```
 * u32 CRC-32 of the next 28 bytes · u32 magic number · u32 version · u32 salt · f64 segment number · f64 length
 * ```
 */
export interface SegmentHeader {
  readonly number: number;
  /** Length of the file, in bytes. */
  readonly length: number;
  /**
   * A random number that seeds the checksums of the segment's records, so that a record copied from another segment
   * fails its checksum.
   */
  readonly salt: number;
}

export function segmentName(number: number): string {
  return `log-${String(number).padStart(10, "0")}`;
}

/** Returns the number in a segment's file name, or null for any other name. */
export function segmentNumber(name: string): number | null {
  const digits = /^log-(\d{10,})$/.exec(name)?.[1];
  return digits === undefined ? null : Number(digits);
}

/** True if `name` belongs to a segment whose creation has not finished. */
export function isUnfinishedSegment(name: string): boolean {
  return /^log-\d{10,}\.tmp$/.test(name);
}

/**
 * A segment that is open for writing. The file is created at its full length and filled with zeros, for two reasons:
 *
 * - An append doesn't grow the file, so the file system has no metadata to sync. This halves the time of a small
 *   append.
 * - After a crash, the sectors that were not written still hold zeros. This is how `isTorn` (log-record.ts) recognises
 *   an interrupted write.
 */
export class Segment implements SegmentHeader {
  #writing: Promise<void> = Promise.resolve();
  /** The position of the latest complete write, and its first bytes, which are a checksum. */
  #lastPosition: number | null = null;
  #lastWord = 0;
  /** The same at the previous `isLastWriteIn`. A busy log writes into an older copy before anybody can look. */
  #checked: readonly [position: number, word: number] | null = null;

  private constructor(
    private readonly file: string,
    readonly number: number,
    readonly length: number,
    readonly salt: number,
    readonly handle: OpenFile,
  ) {}

  /**
   * Creates a segment durably and opens it. Replaces any segment with the same number.
   * @param files used to create the file
   * @param writer used to open the finished file and for all later writes; may run in a different thread from `files`
   */
  static async create(
    directory: string,
    number: number,
    length: number,
    files: Files,
    writer = files,
  ): Promise<Segment> {
    const file = join(directory, segmentName(number));
    const header: SegmentHeader = { number, length, salt: randomBytes(4).readUInt32LE() };
    const temporary = `${file}.tmp`;
    try {
      // Appends to the current segment use the same disk, and would have to wait while the whole new file is synced.
      // So the zeros are written in pieces, and on Linux `O_DSYNC` syncs each piece separately. An append then waits
      // for one piece at most. This makes a series of 16 kB appends 20 % faster. Long records would rather wait for
      // the file, so theirs is written in fewer calls.
      const flags = constants.O_WRONLY | constants.O_CREAT | constants.O_TRUNC | DSYNC;
      await withFile(files.open(temporary, flags, FILE_MODE), async (handle) => {
        const piece = new Uint8Array(length > USUAL_SEGMENT_BYTES ? LARGE_PIECE_BYTES : SMALL_PIECE_BYTES);
        piece.set(encodeHeader(header));
        for (let left = length; left > 0; left -= piece.length) {
          await handle.writeFile(piece.subarray(0, left));
          piece.fill(0, 0, HEADER_BYTES);
        }
        await handle.sync();
      });
      await files.rename(temporary, file);
    } catch (error) {
      await files.rm(temporary, { force: true }).catch(() => undefined); // recovery removes any leftover
      throw error;
    }
    await syncDirectory(directory, files);
    return await Segment.open(directory, header, writer);
  }

  static async open(directory: string, { number, length, salt }: SegmentHeader, files: Files): Promise<Segment> {
    const file = join(directory, segmentName(number));
    return new Segment(file, number, length, salt, await files.open(file, constants.O_RDWR | DSYNC));
  }

  /** Resolves when the bytes are durable. */
  write(bytes: Uint8Array, position: number): Promise<void> {
    this.#writing = this.#write(bytes, position);
    return this.#writing;
  }

  /** False if `file` is an older copy of this segment, or another file. */
  async isLastWriteIn(file: OpenFile): Promise<boolean> {
    const [position, word] = [this.#lastPosition, this.#lastWord];
    if (position === null) return true;
    const latest = [position, word] as const;
    for (const [at, expected] of this.#checked !== null && this.#checked[0] < position
      ? [this.#checked, latest]
      : [latest])
      if (firstWordOf(await readPart(file, at, at + 4)) !== expected) return false;
    this.#checked = latest;
    return true;
  }

  /**
   * Waits for the current write and closes the file. If the file were closed during the write, the operating system
   * could reuse the descriptor, and the write could damage another file.
   */
  async close(): Promise<void> {
    await this.#writing.catch(() => undefined); // the caller of `write` gets the error
    await this.handle.close();
  }

  async #write(bytes: Uint8Array, position: number): Promise<void> {
    for (let done = 0; done < bytes.length;) {
      const { bytesWritten } = await this.handle.write(bytes, done, bytes.length - done, position + done);
      if (bytesWritten === 0) throw new Error(`${this.file} takes no more bytes`);
      done += bytesWritten;
    }
    if (DSYNC === 0) await this.handle.datasync();
    this.#lastPosition = position;
    this.#lastWord = firstWordOf(bytes);
  }
}

function firstWordOf(bytes: Uint8Array): number {
  return ((bytes[0] ?? 0) << 24) | ((bytes[1] ?? 0) << 16) | ((bytes[2] ?? 0) << 8) | (bytes[3] ?? 0);
}

/**
 * Reads a whole segment.
 * @throws {CorruptLogError} when the header is damaged, has another version, or does not match the file's name and
 * length
 */
export async function readSegment(
  directory: string,
  number: number,
  files: Files,
): Promise<{ readonly header: SegmentHeader; readonly bytes: Uint8Array }> {
  const file = join(directory, segmentName(number));
  return await withFile(files.open(file, "r"), async (handle) => {
    const { size } = await handle.stat();
    const first = new Uint8Array(SECTOR_BYTES);
    await handle.read(first, 0, SECTOR_BYTES, 0);
    const header = decodeHeader(first, file);
    if (header.number !== number) throw damage("log", null, `${file} contains segment ${header.number} instead`);
    if (header.length !== size) throw damage("log", null, `${file} has ${size} bytes instead of ${header.length}`);
    return { header, bytes: await readPart(handle, 0, size) };
  });
}

/** Reads a byte range. Bytes past the end of the file are returned as zeros, so the caller's checksum test fails. */
export async function readPart(handle: OpenFile, offset: number, end: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(end - offset);
  for (let done = 0; done < bytes.length;) {
    const { bytesRead } = await handle.read(bytes, done, bytes.length - done, offset + done);
    if (bytesRead === 0) break;
    done += bytesRead;
  }
  return bytes;
}

function encodeHeader({ number, length, salt }: SegmentHeader): Uint8Array {
  const bytes = new Uint8Array(HEADER_BYTES);
  const view = new DataView(bytes.buffer);
  [MAGIC, VERSION, salt].forEach((value, i) => view.setUint32(4 + 4 * i, value));
  view.setFloat64(16, number);
  view.setFloat64(24, length);
  view.setUint32(0, crc32(bytes.subarray(4)));
  return bytes;
}

/** @throws {CorruptLogError} when the header is damaged or has another version */
function decodeHeader(bytes: Uint8Array, file: string): SegmentHeader {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  if (view.getUint32(4) !== MAGIC || view.getUint32(0) !== crc32(bytes.subarray(4, HEADER_BYTES)))
    throw damage("log", null, `${file} does not begin with the header of a segment`);
  const version = view.getUint32(8);
  if (version > VERSION) throw new OutdatedError(VERSION, version, null, file);
  if (version !== VERSION) throw damage("log", null, `${file} names version ${version}, which never existed`);
  return { number: view.getFloat64(16), length: view.getFloat64(24), salt: view.getUint32(12) };
}
