import { randomUUID } from "node:crypto";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import {
  type CorruptLogError,
  messageOf,
  OutdatedError,
  RaftError,
  StorageError,
  StorageFullError,
} from "../../../base/errors.js";
import type { Storage } from "../../../base/ports.js";
import type { SnapshotMeta } from "../../../core/messages.js";
import { damage } from "./damage.js";
import { doAll, syncDirectory } from "./directory.js";
import { FILE_MODE, type Files, type OpenFile, POOL, syncHandle } from "./disk.js";
import { hasCode, isOutOfSpace, orNullOn } from "./shortages.js";

/**
 * A snapshot is one file. A new snapshot is written to a temporary file and synced, then renamed over the old one.
 * The metadata comes last, because it contains the length of the data, which is unknown until all data is written:
 *
 * ```
 * chunks   u32 CRC-32, seeded with the chunk's number · 256 KiB of data (less in the last chunk)
 * meta     JSON of SnapshotMeta
 * footer   u32 length of meta · u32 CRC-32 of meta · u32 format version · 'RXSN'
 * ```
 */

export const SNAPSHOT_CHUNK_BYTES = 256 * 1024;

/**
 * A snapshot is synced every 4 MiB while it is written. One large sync at the end would stall reads of the log, which
 * run in the same thread.
 */
const CHUNKS_PER_SYNC = 16;
/** On a busy node, each call waits for a round of the event loop, in which the log grows. */
const CHUNKS_PER_CALL = 4;

export const SNAPSHOT_FILE = "snapshot";
/** The names of a snapshot that is being written, and of one that is being replaced. Each ends with a UUID. */
const SIDE_FILE = /^snapshot\.(tmp|old)-[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/;
const MAGIC = 0x5258534e;
const VERSION = 1;
const CRC_BYTES = 4;
const RECORD_BYTES = CRC_BYTES + SNAPSHOT_CHUNK_BYTES;
const FOOTER_BYTES = 16;

/** A snapshot that is durable in a temporary file, but has not replaced the latest snapshot yet. */
export interface PreparedSnapshot {
  readonly meta: SnapshotMeta;
  /**
   * Replaces the latest snapshot with this snapshot. If this rejects with a `StorageFullError`, the old snapshot is
   * still in place.
   * @param isBeingRead true if the latest snapshot is open.
   */
  publish(isBeingRead?: boolean): Promise<void>;
  /** Gives the file a durable name of its own, and leaves the latest snapshot as it is. */
  keepAs(name: string): Promise<void>;
  /** Removes the temporary file. */
  discard(): Promise<void>;
}

/**
 * Removes the snapshot files that a crash has left behind, and undoes a replacement that it has interrupted. The caller
 * must hold the lock of the directory.
 */
export async function removeTemporaries(directory: string, files: Files): Promise<void> {
  const names = await files.readdir(directory);
  for (const name of names) {
    const kind = SIDE_FILE.exec(name)?.[1];
    // An earlier process may have died before the name of the new snapshot was durable.
    if (kind === "old") await syncDirectory(directory, files);
    if (kind === "old" && !names.includes(SNAPSHOT_FILE))
      await files.rename(join(directory, name), join(directory, SNAPSHOT_FILE));
    else if (kind !== undefined) await files.rm(join(directory, name), { force: true });
  }
}

export async function removeSnapshot(directory: string, files: Files): Promise<void> {
  await files.rm(join(directory, SNAPSHOT_FILE), { force: true });
  await syncDirectory(directory, files);
}

/**
 * Writes a snapshot to a temporary file. If this fails, removes the file.
 * @throws {StorageError | StorageFullError} when the disk fails; errors from `chunks` are rethrown unchanged
 */
export async function prepareSnapshot(
  directory: string,
  meta: Omit<SnapshotMeta, "bytes">,
  chunks: AsyncIterable<Uint8Array>,
  files: Files,
): Promise<PreparedSnapshot> {
  const temporary = join(directory, `${SNAPSHOT_FILE}.tmp-${randomUUID()}`);
  const discard = (): Promise<void> => forSnapshot(files.rm(temporary, { force: true }));
  try {
    const handle = await forSnapshot(files.open(temporary, "wx", FILE_MODE));
    try {
      const bytes = await writeChunks(handle, chunks);
      const complete: SnapshotMeta = {
        last: meta.last,
        configuration: meta.configuration,
        configurationIndex: meta.configurationIndex,
        bytes,
      };
      await forSnapshot(handle.writeFile(footerOf(complete)));
      await forSnapshot(syncHandle(handle));
      return {
        meta: complete,
        publish: (isBeingRead = false) => publish(directory, temporary, isBeingRead, files),
        keepAs: (name) => files.rename(temporary, join(directory, name)).then(() => syncDirectory(directory, files)),
        discard,
      };
    } finally {
      await forSnapshot(handle.close());
    }
  } catch (error) {
    await discard().catch(() => undefined); // if this fails, the next start removes the file
    throw error;
  }
}

/**
 * Opens the latest snapshot. Returns null if there is none. The caller must close the reader.
 * @throws {CorruptLogError} when the metadata is damaged or the file has the wrong length. The data is verified later,
 * when it is read.
 */
export async function openSnapshot(
  directory: string,
  files = POOL,
  name = SNAPSHOT_FILE,
): Promise<SnapshotReader | null> {
  const handle = await orNullOn(files.open(join(directory, name), "r"), "ENOENT");
  if (handle === null) return null;
  try {
    return new SnapshotReader(handle, await readMeta(handle));
  } catch (error) {
    await handle.close();
    throw error;
  }
}

/**
 * Opens snapshots for reading, and keeps track of the open files. A file closes itself once it is read, but a caller
 * may abandon a snapshot before that. `close` closes these remaining files.
 */
export class SnapshotReaders {
  readonly #readers = new Set<SnapshotReader>();
  #isClosed = false;

  get isReading(): boolean {
    return this.#readers.size > 0;
  }

  /** See `Storage.readSnapshot`. */
  async open(directory: string, offset = 0, files = POOL, name = SNAPSHOT_FILE): ReturnType<Storage["readSnapshot"]> {
    const reader = await openSnapshot(directory, files, name).catch(throwReadError);
    if (reader === null) return null;
    if (this.#isClosed) {
      await reader.close();
      throw new StorageError("readSnapshot", "the storage is closed");
    }
    this.#readers.add(reader);
    return { meta: reader.meta, chunks: this.#chunksOf(reader, offset) };
  }

  close(): Promise<void> {
    this.#isClosed = true;
    return doAll([...this.#readers].map((reader) => () => reader.close()));
  }

  async *#chunksOf(reader: SnapshotReader, offset: number): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      yield* reader.chunks(offset);
    } catch (error) {
      throwReadError(error);
    } finally {
      this.#readers.delete(reader);
    }
  }
}

function throwReadError(cause: unknown): never {
  throw cause instanceof RaftError ? cause : new StorageError("readSnapshot", messageOf(cause), { cause });
}

/** Reads an open snapshot, even after a newer snapshot has replaced the file. */
export class SnapshotReader {
  constructor(
    private readonly handle: OpenFile,
    readonly meta: SnapshotMeta,
  ) {}

  /** Reads from `offset` to the end and closes the file. Each chunk is verified before it is returned. */
  async *chunks(offset: number): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      let number = Math.floor(offset / SNAPSHOT_CHUNK_BYTES);
      for (let ahead = this.#readFrom(number); ahead !== null;) {
        const records = await ahead;
        ahead = this.#readFrom(number + CHUNKS_PER_CALL); // the disk reads while the caller works
        ahead?.catch(() => undefined); // the `await` above gets the error
        for (let at = 0; at < records.length; at += RECORD_BYTES, number++) {
          const chunk = this.#verified(records.subarray(at, at + RECORD_BYTES), number);
          const skipped = Math.max(0, offset - number * SNAPSHOT_CHUNK_BYTES);
          if (skipped < chunk.length) yield chunk.subarray(skipped);
        }
      }
    } finally {
      await this.close();
    }
  }

  async close(): Promise<void> {
    await this.handle.close();
  }

  /** Reads some chunks with their checksums. Returns null if there is no chunk of this number. */
  #readFrom(number: number): Promise<Uint8Array> | null {
    const start = number * RECORD_BYTES;
    const length = Math.min(CHUNKS_PER_CALL * RECORD_BYTES, lengthOfChunks(this.meta) - start);
    return length > 0 ? readExactly(this.handle, start, length) : null;
  }

  #verified(record: Uint8Array, number: number): Uint8Array {
    const data = record.subarray(CRC_BYTES);
    if (viewOf(record).getUint32(0) !== crc32(data, number))
      throw corrupt(this.meta, `chunk ${number} does not match its checksum`);
    return data;
  }
}

/**
 * Windows refuses to rename a file over one that is open, be it by this node or by a virus scanner. But it can rename and
 * remove an open file. So an open snapshot is moved aside first, on every system.
 */
async function publish(directory: string, temporary: string, isBeingRead: boolean, files: Files): Promise<void> {
  const latest = join(directory, SNAPSHOT_FILE);
  const aside = `${latest}.old-${randomUUID()}`;
  let isAside = false;
  try {
    if (isBeingRead || !(await renameUnlessInUse(temporary, latest, files))) {
      await files.rename(latest, aside);
      isAside = true;
      await files.rename(temporary, latest);
    }
  } catch (error) {
    if (!isOutOfSpace(error)) throw error;
    await files.rm(temporary, { force: true });
    if (isAside) await files.rename(aside, latest);
    throw doesNotFit(error);
  }
  await syncDirectory(directory, files);
  if (!isAside) return;
  await files.rm(aside, { force: true });
  await syncDirectory(directory, files); // so that a crash never leaves two old snapshots
}

async function renameUnlessInUse(from: string, to: string, files: Files): Promise<boolean> {
  try {
    await files.rename(from, to);
    return true;
  } catch (error) {
    if (hasCode(error, "EPERM", "EACCES", "EBUSY")) return false;
    throw error;
  }
}

/** Wraps a file-system error in a `StorageError` or a `StorageFullError`. */
export async function forSnapshot<T>(io: Promise<T>): Promise<T> {
  try {
    return await io;
  } catch (error) {
    if (isOutOfSpace(error)) throw doesNotFit(error);
    throw new StorageError("saveSnapshot", `${messageOf(error)}; the previous snapshot is kept`, { cause: error });
  }
}

function doesNotFit(cause: Error): StorageFullError {
  return new StorageFullError(`the snapshot does not fit (${cause.message}), so the previous snapshot is kept`, {
    cause,
  });
}

/** Fills one buffer while the disk writes the other. */
async function writeChunks(handle: OpenFile, chunks: AsyncIterable<Uint8Array>): Promise<number> {
  let records = new Uint8Array(CHUNKS_PER_CALL * RECORD_BYTES);
  let spare: typeof records | null = null;
  let writing = Promise.resolve();
  let hasFailed = false as boolean;
  let filled = 0;
  let number = 0;
  const start = (): number => (number % CHUNKS_PER_CALL) * RECORD_BYTES;
  const write = async (bytes: Uint8Array, sync: boolean): Promise<void> => {
    await handle.writeFile(bytes);
    if (sync) await syncHandle(handle, "datasync");
  };
  const endChunk = async (isLast: boolean): Promise<void> => {
    const end = start() + (filled === 0 ? 0 : CRC_BYTES + filled);
    viewOf(records).setUint32(start(), crc32(records.subarray(start() + CRC_BYTES, end), number));
    number++;
    filled = 0;
    if (end === 0 || (!isLast && start() > 0)) return;
    await writing;
    writing = forSnapshot(write(records.subarray(0, end), !isLast && number % CHUNKS_PER_SYNC === 0));
    writing.catch(() => (hasFailed = true));
    if (!isLast) [records, spare] = [spare ?? new Uint8Array(records.length), records];
  };
  try {
    for await (const chunk of chunks) {
      if (hasFailed) await writing; // at once, because the file may fill the disk
      for (let from = 0; from < chunk.length;) {
        const part = chunk.subarray(from, from + SNAPSHOT_CHUNK_BYTES - filled);
        records.set(part, start() + CRC_BYTES + filled);
        filled += part.length;
        from += part.length;
        if (filled === SNAPSHOT_CHUNK_BYTES) await endChunk(false);
      }
    }
    const bytes = number * SNAPSHOT_CHUNK_BYTES + filled;
    await endChunk(true);
    await writing;
    return bytes;
  } finally {
    await Promise.allSettled([writing]); // the caller closes the file
  }
}

/** The length of the file without its metadata and footer. */
function lengthOfChunks({ bytes }: SnapshotMeta): number {
  return bytes + CRC_BYTES * Math.ceil(bytes / SNAPSHOT_CHUNK_BYTES);
}

function footerOf(meta: SnapshotMeta): Uint8Array {
  const json = new TextEncoder().encode(JSON.stringify(meta));
  const bytes = new Uint8Array(json.length + FOOTER_BYTES);
  bytes.set(json);
  const view = viewOf(bytes);
  [json.length, crc32(json), VERSION, MAGIC].forEach((word, i) => view.setUint32(json.length + 4 * i, word));
  return bytes;
}

async function readMeta(handle: OpenFile): Promise<SnapshotMeta> {
  const { size } = await handle.stat();
  if (size < FOOTER_BYTES) throw corrupt(null, "the file is cut short");
  const footer = viewOf(await readExactly(handle, size - FOOTER_BYTES, FOOTER_BYTES));
  const length = footer.getUint32(0);
  if (footer.getUint32(12) !== MAGIC || length > size - FOOTER_BYTES)
    throw corrupt(null, "the file does not end with the footer of a snapshot");
  const version = footer.getUint32(8);
  if (version > VERSION) throw new OutdatedError(VERSION, version, null, "the snapshot file");
  if (version !== VERSION) throw corrupt(null, `its footer names version ${version}, which never existed`);
  const json = await readExactly(handle, size - FOOTER_BYTES - length, length);
  if (crc32(json) !== footer.getUint32(4)) throw corrupt(null, "its metadata does not match the checksum");
  const meta = parseMeta(json);
  if (size !== lengthOfChunks(meta) + length + FOOTER_BYTES) throw corrupt(meta, "the file has the wrong length");
  return meta;
}

function parseMeta(json: Uint8Array): SnapshotMeta {
  try {
    const meta = JSON.parse(new TextDecoder().decode(json)) as SnapshotMeta | null;
    if (typeof meta?.last.index === "number" && Number.isSafeInteger(meta.bytes) && meta.bytes >= 0) return meta;
  } catch {
    // not JSON
  }
  throw corrupt(null, "its metadata is not valid");
}

async function readExactly(handle: OpenFile, position: number, length: number): Promise<Uint8Array> {
  const bytes = new Uint8Array(length);
  for (let filled = 0; filled < length;) {
    const { bytesRead } = await handle.read(bytes, filled, length - filled, position + filled);
    if (bytesRead === 0) throw corrupt(null, "the file is cut short");
    filled += bytesRead;
  }
  return bytes;
}

function corrupt(meta: SnapshotMeta | null, message: string): CorruptLogError {
  return damage("snapshot", meta?.last.index ?? null, message);
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
