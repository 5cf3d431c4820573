import { dirname, join } from "node:path";
import { CorruptLogError, StorageError } from "../../../base/errors.js";
import type { IdentifiedState, RecoveredState, StorageIdentity } from "../../../base/ports.js";
import { Entries } from "../../../core/entries.js";
import { type LogId, ORIGIN } from "../../../core/entry.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import type { LogSummary } from "../log-summary.js";
import { COMMIT_FILE } from "./commit-file.js";
import { damage, START_EMPTY } from "./damage.js";
import { checkIdentity, createIdentity, IDENTITY_FILE, readIdentity, readMove, syncDirectory } from "./directory.js";
import { type Disk, type Files, withFile } from "./disk.js";
import { LogReader } from "./log-reader.js";
import { type LogState, SECTOR_BYTES } from "./log-record.js";
import { openLog } from "./log-scan.js";
import { type AroundWrite, LogWriter } from "./log-writer.js";
import { dropCoveredLog, dropSnapshot, type Verified } from "./repair.js";
import { finishReplacement } from "./replacement.js";
import { isUnfinishedSegment, segmentNumber } from "./segment.js";
import { Segments } from "./segments.js";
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
 * - If the snapshot and the log overlap, an intact one replaces a damaged one (repair.ts).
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
  if (owner === null && numbers.length === 0) await refuseForeignCommitFile(directory, files);
  const snapshot = await snapshotMeta(directory, files);
  const covered = snapshot instanceof CorruptLogError ? 0 : (snapshot?.last.index ?? 0);
  const { segments, state, discarded } =
    numbers.length === 0
      ? { segments: await Segments.create(directory, disk), state: null, discarded: null }
      : await openLog(directory, numbers, covered, disk);
  try {
    if (owner !== null && state === null) throw logIsMissing(directory);
    if (owner === null && ((state !== null && !isNew(state)) || snapshot !== null)) {
      throw new StorageError(
        "open",
        `${directory} holds data but no rxraft.json, which names the cluster and the node. ${START_EMPTY}`,
      );
    }
    if (state === null) await segments.append({ previousIndex: 0, entries: Entries.NONE, state: NEW_STATE });
    let incarnation = owner?.incarnation;
    if (incarnation === undefined) {
      // An earlier process may have created the directory and died before syncing its parent.
      await syncDirectory(dirname(directory), files);
      ({ incarnation } = await createIdentity(identityFile, identity, files));
    }
    const found = state ?? NEW_STATE;
    const { store, state: verified } = await verifyLog(directory, segments, found, snapshot, aroundWrite, disk);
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
  stored: SnapshotMeta | CorruptLogError | null,
  aroundWrite: AroundWrite,
  disk: Disk,
): Promise<{ readonly store: OpenedStore; readonly state: Omit<RecoveredState, "incarnation"> }> {
  const files = disk.thread("log");
  // An earlier process may have renamed files and died before the new names were durable.
  await syncDirectory(directory, files);
  const reader = new LogReader(segments, files);
  const writer = new LogWriter(segments, reader, found, (write) => disk.shortages.withSpace(() => aroundWrite(write)));
  segments.extents.compact(found.compacted.index);
  const log = { directory, files, reader, writer };
  const { snapshot, summary, repaired }: Verified =
    stored instanceof CorruptLogError
      ? await dropSnapshot(log, stored)
      : await scanWithSnapshot(reader, writer, stored).then(
          (scanned) => ({ snapshot: stored, summary: scanned }),
          (error: unknown) => dropCoveredLog(log, stored, error),
        );
  await writer.removeCompacted();
  const { hardState, compacted, last } = writer.state;
  const { terms, configurations } = summary;
  return {
    store: { segments, reader: new LogReader(segments, disk.thread("background")), writer, snapshot },
    state: { hardState, snapshot, compacted, lastLog: last, terms, configurations, ...(repaired && { repaired }) },
  };
}

async function scanWithSnapshot(
  reader: LogReader,
  writer: LogWriter,
  snapshot: SnapshotMeta | null,
): Promise<LogSummary> {
  const found = writer.state;
  const covered = snapshot?.last.index ?? 0;
  if (found.compacted.index > covered)
    throw damage(
      "snapshot",
      found.compacted.index,
      `the log begins at index ${found.compacted.index + 1}, but the snapshot ends at ${covered}`,
    );
  if (snapshot !== null && !(await containsEntry(found, snapshot.last, reader)))
    await writer.submit({ type: "reset", last: snapshot.last });
  return await reader.scan(writer.state);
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

/** Returns the error if the snapshot's metadata is damaged. */
async function snapshotMeta(directory: string, files: Files): Promise<SnapshotMeta | CorruptLogError | null> {
  try {
    const reader = await openSnapshot(directory, files);
    await reader?.close();
    return reader?.meta ?? null;
  } catch (error) {
    if (error instanceof CorruptLogError) return error;
    throw error;
  }
}

/** The node overwrites this file without reading it. So in a new directory, it must not be a file of the user. */
async function refuseForeignCommitFile(directory: string, files: Files): Promise<void> {
  if (!(await files.readdir(directory)).includes(COMMIT_FILE)) return;
  const file = join(directory, COMMIT_FILE);
  const { size } = await withFile(files.open(file, "r"), (handle) => handle.stat());
  if (size === 0 || size === SECTOR_BYTES) return;
  throw new StorageError(
    "open",
    `${file} is not a file of rxraft, but a node needs this name; move the file, or give this node a directory of its own`,
  );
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
