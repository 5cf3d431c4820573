import { join } from "node:path";
import { CorruptLogError } from "../../../base/errors.js";
import { realClock } from "../../../base/real-clock.js";
import type { LogIndex } from "../../../core/entry.js";
import { damage } from "./damage.js";
import { doAll } from "./directory.js";
import type { Disk, Files } from "./disk.js";
import {
  blocksOf,
  isTorn,
  type LogState,
  readRecordHeader,
  readState,
  type RecordHeader,
  SECTOR_BYTES,
  verifyBlocks,
} from "./log-record.js";
import { readSegment, Segment, type SegmentHeader, segmentName } from "./segment.js";
import { Extents, Segments } from "./segments.js";

export interface OpenedLog {
  readonly segments: Segments;
  /** The state in the last record; null if there are no records. */
  readonly state: LogState | null;
  /** Describes the torn record that was dropped. */
  readonly discarded: string | null;
}

/**
 * Reads the records of all segments and opens the log for writing after the last record. The returned `state` comes
 * from the last record, and is null if there are no records. Most entries are not verified here: `LogReader.scan`
 * verifies their checksums later.
 *
 * Each record has the whole state, so older records matter only for their entries. After a damaged record or segment,
 * the scan therefore forgets what came before, and goes on.
 *
 * @param numbers the numbers of the segments, ascending; at least one
 * @param covered the last entry of the snapshot; 0 if there is none
 * @throws {CorruptLogError} when damage may have hit the last record, or an entry after `covered`
 */
export async function openLog(
  directory: string,
  numbers: readonly number[],
  covered: LogIndex,
  disk: Disk,
): Promise<OpenedLog> {
  const files = disk.thread("log");
  const [oldest = 1] = numbers;
  const log = new LogScan();
  const lengths = new Map<number, number>();
  for (const [i, number] of numbers.entries()) {
    const expected = (numbers[i - 1] ?? oldest - 1) + 1;
    if (number !== expected) log.skip(segmentIsMissing(directory, expected));
    try {
      const { header, bytes } = await readSegment(directory, number, files);
      await log.add(bytes, header, join(directory, segmentName(number)));
      lengths.set(number, header.length);
    } catch (error) {
      if (!(error instanceof CorruptLogError)) throw error;
      log.skip(error);
    }
  }
  const { end, extents, latest, lastWrite, ahead, lastRecord, skipped, unused } = log;
  if (end === null) throw skipped ?? segmentIsMissing(directory, (numbers.at(-1) ?? 0) + 1);
  const state = lastRecord === null ? null : readState(lastRecord.bytes, lastRecord.header);
  const firstKept = extents.get(0)?.first ?? (state === null ? Infinity : state.last.index + 1);
  if (skipped !== null && (covered === 0 || firstKept > covered + 1)) throw skipped;
  const endsWithEntries = (state?.last.index ?? 0) > (lastRecord?.header.previousIndex ?? 0);
  if (unused !== null) await rewrite(directory, unused, files);
  if (lastWrite !== null) await rewrite(directory, lastWrite, files);
  const zeros = { segment: end.segment, offset: end.position, bytes: new Uint8Array(end.tornBytes) };
  if (end.tornBytes > 0) await rewrite(directory, zeros, files);
  const active = await Segment.open(directory, end.segment, files);
  const sequence = log.sequence ?? 0;
  return {
    segments: new Segments(
      directory,
      { oldest, active, lengths, ahead, latest, position: end.position, sequence, extents, endsWithEntries },
      disk,
    ),
    state,
    discarded: end.tornBytes === 0 ? null : describeTornRecord(directory, end, state?.last.index ?? 0),
  };
}

function describeTornRecord(directory: string, { segment, position, tornEntries }: LogEnd, lastKept: LogIndex): string {
  const entries = tornEntries === undefined ? `entries after ${lastKept}` : `entries ${tornEntries.join(" to ")}`;
  return `an incomplete write of ${entries}, at byte ${position} of ${join(directory, segmentName(segment.number))}. This is normal after a crash; otherwise check the disk`;
}

async function rewrite(directory: string, { segment: header, offset, bytes }: Write, files: Files): Promise<void> {
  const segment = await Segment.open(directory, header, files);
  await doAll([() => segment.write(bytes, offset), () => segment.close()]);
}

interface Write {
  readonly segment: SegmentHeader;
  readonly offset: number;
  readonly bytes: Uint8Array;
}

interface LogEnd {
  readonly segment: SegmentHeader;
  /** Offset of the first byte after the last record. */
  readonly position: number;
  /** Length of the remains of a torn record at `position`, in bytes; 0 if there are none. */
  readonly tornBytes: number;
  /** The first and the last index of the torn record; missing if its header is lost, too. */
  readonly tornEntries?: readonly [LogIndex, LogIndex];
}

/** Gathers the records of the log. `add` must be called for each segment, in order. */
class LogScan {
  extents = new Extents();
  /** The last record, and the bytes of its segment. */
  lastRecord: { readonly bytes: Uint8Array; readonly header: RecordHeader } | null = null;
  /** The first damage that the scan has passed. */
  skipped: CorruptLogError | null = null;
  /** The write that cleans `ahead`, if its unused space holds something other than zeros. */
  unused: Write | null = null;
  /** Number of the segment that holds the last record. */
  latest: number | null = null;
  /** Sequence number of the last record. */
  sequence: number | null = null;
  /** The end of the log; null until `add` has reached the segment in which the log ends. */
  end: LogEnd | null = null;
  /** The next segment, if an earlier run has created it in advance. It has no records yet. */
  ahead: SegmentHeader | null = null;
  /**
   * The last write to the log: a record, or the end mark that closes a full segment. `openLog` repeats this write. If
   * the process was killed or the disk failed during the original write, the data may have reached only the page cache.
   * All earlier writes are durable.
   */
  lastWrite: Write | null = null;
  readonly #slice = new TimeSlice();

  /** Forgets all records so far, because damage separates them from the records that follow. */
  skip(error: CorruptLogError): void {
    this.skipped ??= error;
    this.extents = new Extents();
    this.lastRecord = this.latest = this.sequence = this.end = this.ahead = this.lastWrite = this.unused = null;
  }

  async add(bytes: Uint8Array, segment: SegmentHeader, file: string): Promise<void> {
    if (this.end !== null) {
      if (this.#addAhead(bytes, segment)) return;
      this.skip(
        damagedRecord(file, SECTOR_BYTES, "the previous segment has no end mark, so this segment must be empty"),
      );
    }
    let records: RecordHeader[] = [];
    let offset = SECTOR_BYTES;
    let next: RecordHeader | null;
    for (;;) {
      next = readRecordHeader(bytes, segment.salt, offset) ?? findRecord(bytes, segment, offset);
      if (next !== null && next.offset > offset) {
        this.skip(damagedRecord(file, offset, "there is no valid record, but later records follow"));
        records = [];
      }
      if (next === null || next.isEndOfSegment) break;
      records.push(next);
      offset = next.offset + next.length;
      if (this.#slice.isOver()) await this.#slice.rest();
    }
    const endMark = next;
    if (endMark === null) this.end = findEnd(bytes, segment, file, records, offset);

    for (const record of records) {
      this.#checkSequence(record, file);
      this.sequence = record.sequence;
      this.extents.truncateAfter(record.previousIndex);
      for (const block of blocksOf(bytes, record)) this.extents.add(segment.number, block);
      if (this.#slice.isOver()) await this.#slice.rest();
    }
    const last = records.at(-1);
    if (last !== undefined) {
      this.lastRecord = { bytes, header: last };
      this.latest = segment.number;
    }
    if (endMark !== null) {
      this.#checkSequence(endMark, file);
      this.sequence = endMark.sequence - 1; // the next record has the same sequence number as the end mark
    }
    const write = endMark ?? last;
    if (write !== undefined)
      this.lastWrite = { segment, offset: write.offset, bytes: bytes.slice(write.offset, write.offset + write.length) };
  }

  /** A segment after the end of the log was created in advance. Returns false if it has, or may have had, a record. */
  #addAhead(bytes: Uint8Array, segment: SegmentHeader): boolean {
    const space = bytes.subarray(SECTOR_BYTES);
    if (!isZero(space)) {
      const isUnused = isZero(space.subarray(0, SECTOR_BYTES)) && findRecord(bytes, segment, SECTOR_BYTES) === null;
      if (!isUnused || this.ahead !== null) return false;
      this.unused = { segment, offset: SECTOR_BYTES, bytes: new Uint8Array(space.length) };
    }
    this.ahead ??= segment;
    return true;
  }

  #checkSequence({ sequence, offset }: RecordHeader, file: string): void {
    if (this.sequence !== null && sequence !== this.sequence + 1)
      throw damagedRecord(file, offset, `record ${sequence} follows record ${this.sequence}`);
  }
}

/** Returns the first valid record header after `offset`; null if there is none. */
function findRecord(bytes: Uint8Array, { salt }: SegmentHeader, offset: number): RecordHeader | null {
  if (isZero(bytes.subarray(offset))) return null;
  for (let later = offset + SECTOR_BYTES; later < bytes.length; later += SECTOR_BYTES) {
    const header = readRecordHeader(bytes, salt, later);
    if (header !== null) return header;
  }
  return null;
}

/**
 * Finds the end of the log in the active segment, which is the first segment without an end mark. The caller has read
 * `records` and stopped at `offset`, after which there is no valid header. If the last record is torn (written only in part),
 * removes it from `records`. Only the last record can be torn, because each record is durable before the next record is
 * written.
 */
function findEnd(
  bytes: Uint8Array,
  segment: SegmentHeader,
  file: string,
  records: RecordHeader[],
  offset: number,
): LogEnd {
  const rest = bytes.subarray(offset);
  const last = records.at(-1);
  if (isZero(rest)) {
    if (last !== undefined && isTorn(bytes, last)) {
      records.pop();
      const tornEntries = [last.previousIndex + 1, readState(bytes, last).last.index] as const;
      return { segment, position: last.offset, tornBytes: last.length, tornEntries };
    }
    if (last !== undefined) verifyBlocks(bytes, last);
    return { segment, position: offset, tornBytes: 0 };
  }
  // A header fits in one sector, which the disk writes atomically. After an interrupted write, the header is therefore
  // either valid or all zeros. Anything else is damage.
  if (!isZero(rest.subarray(0, SECTOR_BYTES)))
    throw damagedRecord(file, offset, "the header of the record does not match its checksum");
  let tornBytes = rest.length;
  while (isZero(rest.subarray(tornBytes - SECTOR_BYTES, tornBytes))) tornBytes -= SECTOR_BYTES;
  return { segment, position: offset, tornBytes };
}

const ZEROS = Buffer.alloc(64 * 1024);

function isZero(bytes: Uint8Array): boolean {
  for (let at = 0; at < bytes.length; at += ZEROS.length) {
    const part = bytes.subarray(at, at + ZEROS.length);
    if (ZEROS.compare(part, 0, part.length, 0, part.length) !== 0) return false;
  }
  return true;
}

function damagedRecord(file: string, offset: number, what: string): CorruptLogError {
  return damage("log", null, `damage at byte ${offset} of ${file}: ${what}`);
}

function segmentIsMissing(directory: string, number: number): CorruptLogError {
  return damage("log", null, `${join(directory, segmentName(number))} is missing`);
}

const SLICE_MS = 4;

/** Divides long work into slices of 4 ms, so that the process can handle timers and I/O in between. */
class TimeSlice {
  #start = performance.now();

  isOver(): boolean {
    return performance.now() - this.#start > SLICE_MS;
  }

  /** Lets the event loop run once, then begins the next slice. */
  async rest(): Promise<void> {
    await new Promise<void>((resolve) => realClock.yield(resolve));
    this.#start = performance.now();
  }
}
