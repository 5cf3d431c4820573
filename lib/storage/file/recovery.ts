import { dirname, join } from "node:path";
import { type CorruptLogError, StorageError } from "../../base/errors.js";
import type { IdentifiedState, RecoveredState, StorageIdentity } from "../../base/ports.js";
import { type LogId, type LogIndex, ORIGIN } from "../../core/entry.js";
import type { SnapshotMeta } from "../../core/messages.js";
import { damage, START_EMPTY } from "./damage.js";
import {
  checkIdentity,
  createIdentity,
  doAll,
  IDENTITY_FILE,
  readIdentity,
  readMove,
  syncDirectory,
} from "./directory.js";
import type { Disk, Files } from "./disk.js";
import { LogReader } from "./log-reader.js";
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
import { type AroundWrite, LogWriter } from "./log-writer.js";
import { finishReplacement } from "./replacement.js";
import {
  isUnfinishedSegment,
  readSegment,
  Segment,
  type SegmentHeader,
  segmentName,
  segmentNumber,
} from "./segment.js";
import { Extents, Segments } from "./segments.js";
import { openSnapshot, removeTemporaries } from "./snapshots.js";

/** An open directory whose log is verified. */
export interface OpenedStore {
  readonly segments: Segments;
  readonly reader: LogReader;
  readonly writer: LogWriter;
  /** The latest durable snapshot. */
  snapshot: SnapshotMeta | null;
}

const NEW_STATE: LogState = { hardState: { term: 0, votedFor: null }, compacted: ORIGIN, last: ORIGIN };

/**
 * Opens a directory that this process has locked. If the directory is new, creates its files. Otherwise verifies all
 * entries, and repairs the effects of a crash on the log's records (log-record.ts):
 *
 * - If the last record was written only in part ("torn"), it is overwritten with zeros. This is safe, because no caller
 *   was told that the record is durable.
 * - The last complete write is repeated, because it may have reached only the page cache, not the disk.
 * - If the log lacks the snapshot's last entry, or has a different term at that index, the whole log is discarded (§7).
 *
 * @throws {CorruptLogError} when anything else is damaged, or when the snapshot or a part of the log is missing. The
 * data of the snapshot is verified later, when it is read.
 */
export async function recover(
  directory: string,
  identity: StorageIdentity,
  aroundWrite: AroundWrite,
  disk: Disk,
): Promise<{ readonly store: OpenedStore; readonly state: IdentifiedState }> {
  const files = disk.thread("log");
  const identityFile = join(directory, IDENTITY_FILE);
  const owner = await readIdentity(identityFile, files);
  if (owner !== null) checkIdentity(owner, identity, directory);
  await finishReplacement(directory, files);
  const move = await readMove(directory, files);
  await removeTemporaries(directory, files);
  await files.rm(`${identityFile}.tmp`, { force: true });
  const numbers = await listSegments(directory, files);
  if (owner !== null && numbers.length === 0) throw logIsMissing(directory);
  const { segments, state, discarded } =
    numbers.length === 0
      ? { segments: await Segments.create(directory, disk), state: null, discarded: null }
      : await openLog(directory, numbers, disk);
  try {
    if (owner !== null && state === null) throw logIsMissing(directory);
    if (owner === null && ((state !== null && !isNew(state)) || (await snapshotMeta(directory, files)) !== null)) {
      throw new StorageError(
        "open",
        `${directory} holds data but no rxraft.json, which names the cluster and the node. ${START_EMPTY}`,
      );
    }
    if (state === null) await segments.append({ previousIndex: 0, entries: [], state: NEW_STATE });
    let incarnation = owner?.incarnation;
    if (incarnation === undefined) {
      // An earlier process may have created the directory and died before syncing its parent.
      await syncDirectory(dirname(directory), files);
      ({ incarnation } = await createIdentity(identityFile, identity, files));
    }
    const { store, state: verified } = await verifyLog(directory, segments, state ?? NEW_STATE, aroundWrite, disk);
    const extras = { ...(move === null ? {} : { move }), ...(discarded === null ? {} : { discarded }) };
    return { store, state: { ...verified, incarnation, ...extras } };
  } catch (error) {
    await segments.close().catch(() => undefined); // don't mask the original error
    throw error;
  }
}

async function verifyLog(
  directory: string,
  segments: Segments,
  found: LogState,
  aroundWrite: AroundWrite,
  disk: Disk,
): Promise<{ readonly store: OpenedStore; readonly state: Omit<RecoveredState, "incarnation"> }> {
  const files = disk.thread("log");
  // An earlier process may have renamed files and died before the new names were durable.
  await syncDirectory(directory, files);
  const snapshot = await snapshotMeta(directory, files);
  const reader = new LogReader(segments, files);
  const writer = new LogWriter(segments, reader, found, (write) => disk.shortages.withSpace(() => aroundWrite(write)));
  segments.extents.compact(found.compacted.index);
  const covered = snapshot?.last.index ?? 0;
  if (found.compacted.index > covered)
    throw damage(
      "snapshot",
      found.compacted.index,
      `the log begins at index ${found.compacted.index + 1}, but the snapshot ends at ${covered}`,
    );
  if (snapshot !== null && !(await containsEntry(found, snapshot.last, reader)))
    await writer.submit({ type: "reset", last: snapshot.last });

  const { terms, configurations } = await reader.scan(writer.state);
  await writer.removeCompacted();
  const { hardState, compacted, last } = writer.state;
  return {
    store: { segments, reader: new LogReader(segments, disk.thread("background")), writer, snapshot },
    state: { hardState, snapshot, compacted, lastLog: last, terms, configurations },
  };
}

/**
 * True if the last entry of the snapshot is in the log, or is the last entry that was compacted. If the result is
 * false, the caller must empty the log (§7).
 */
async function containsEntry(
  { compacted, last }: LogState,
  { index, term }: LogId,
  reader: LogReader,
): Promise<boolean> {
  if (index > last.index) return false;
  return term === (index === compacted.index ? compacted.term : await reader.termAt(index));
}

async function snapshotMeta(directory: string, files: Files): Promise<SnapshotMeta | null> {
  const reader = await openSnapshot(directory, files);
  await reader?.close();
  return reader?.meta ?? null;
}

function isNew({ hardState, last }: LogState): boolean {
  return hardState.term === 0 && hardState.votedFor === null && last.index === 0;
}

function logIsMissing(directory: string): CorruptLogError {
  return damage("log", null, `${directory} has no log although it has been used before`);
}

/** Returns the numbers of the segments in a directory, ascending. Removes segments whose creation was interrupted. */
async function listSegments(directory: string, files: Files): Promise<number[]> {
  const numbers: number[] = [];
  for (const name of await files.readdir(directory)) {
    const number = segmentNumber(name);
    if (number !== null) numbers.push(number);
    else if (isUnfinishedSegment(name)) await files.rm(join(directory, name), { force: true });
  }
  return numbers.sort((a, b) => a - b);
}

/**
 * Reads the records of all segments and opens the log for writing after the last record. The returned `state` comes
 * from the last record, and is null if there are no records. Most entries are not verified here: `LogReader.scan`
 * verifies their checksums later.
 *
 * @param numbers the numbers of the segments, ascending; at least one
 * @throws {CorruptLogError} when an acknowledged record is damaged, or a segment is missing
 */
async function openLog(
  directory: string,
  numbers: readonly number[],
  disk: Disk,
): Promise<{ readonly segments: Segments; readonly state: LogState | null; readonly discarded: string | null }> {
  const files = disk.thread("log");
  const [oldest = 1] = numbers;
  const log = new LogScan();
  const lengths = new Map<number, number>();
  for (const [i, number] of numbers.entries()) {
    if (number !== oldest + i) throw segmentIsMissing(directory, oldest + i);
    const { header, bytes } = await readSegment(directory, number, files);
    lengths.set(number, header.length);
    await log.add(bytes, header, join(directory, segmentName(number)));
  }
  const { end, extents, state, latest, lastWrite, ahead, endsWithEntries } = log;
  if (end === null) throw segmentIsMissing(directory, oldest + numbers.length);
  if (lastWrite !== null) await rewrite(directory, lastWrite, files);
  if (end.tornBytes > 0)
    await rewrite(
      directory,
      { segment: end.segment, offset: end.position, bytes: new Uint8Array(end.tornBytes) },
      files,
    );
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
  readonly extents = new Extents();
  /** The state stored in the last record. */
  state: LogState | null = null;
  /** Number of the segment that holds the last record. */
  latest: number | null = null;
  /** True if the last record has entries. */
  endsWithEntries = false;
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

  async add(bytes: Uint8Array, segment: SegmentHeader, file: string): Promise<void> {
    if (this.end !== null) {
      // A segment after the end of the log was created in advance and has no records yet.
      this.ahead ??= segment;
      if (isZero(bytes.subarray(SECTOR_BYTES))) return;
      throw damagedRecord(file, SECTOR_BYTES, "the previous segment has no end mark, so this segment must be empty");
    }
    const records: RecordHeader[] = [];
    let offset = SECTOR_BYTES;
    let next = readRecordHeader(bytes, segment.salt, offset);
    for (; next !== null && !next.isEndOfSegment; next = readRecordHeader(bytes, segment.salt, offset)) {
      records.push(next);
      offset += next.length;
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
      this.state = readState(bytes, last);
      this.endsWithEntries = this.state.last.index > last.previousIndex;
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

  #checkSequence({ sequence, offset }: RecordHeader, file: string): void {
    if (this.sequence !== null && sequence !== this.sequence + 1)
      throw damagedRecord(file, offset, `record ${sequence} follows record ${this.sequence}`);
  }
}

/**
 * Finds the end of the log in the active segment, which is the first segment without an end mark. The caller has read
 * `records` and stopped at `offset`, where it found no valid header. If the last record is torn (written only in part),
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
  for (let later = offset + SECTOR_BYTES; later < bytes.length; later += SECTOR_BYTES) {
    if (readRecordHeader(bytes, segment.salt, later) !== null)
      throw damagedRecord(file, offset, "there is no valid record, but later records follow");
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
    await new Promise((resolve) => setImmediate(resolve));
    this.#start = performance.now();
  }
}
