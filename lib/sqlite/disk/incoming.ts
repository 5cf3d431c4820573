/** Takes the database of a snapshot into a file beside this member's own. */
import { open } from "node:fs/promises";
import { START_AFRESH } from "../../base/development-advice.js";
import { CHECKPOINT_HEADER } from "../../base/checkpoint.js";
import { ByteReader } from "../../base/chunks.js";
import { OutdatedError, StorageError } from "../../base/errors.js";
import { fieldsOf } from "../../base/fields.js";
import { syncHandle, withFile } from "../../node/storage/file/disk.js";
import { passPages } from "../../store/sessions/keys/key-codec.js";
import type { TableView } from "../../store/sessions/session-table.js";
import { decodeUpToPages, hasPages } from "../../store/sessions/table-codec.js";
import { findDamage } from "../file/damage.js";
import type { Driver } from "../base/driver.js";
import { connect } from "../file/file.js";
import { OwnTables } from "../file/own-tables.js";

/** One large sync at the end would stall the writes of the log, and leave the disk idle until then. */
const SYNC_BYTES = 32 << 20;

/**
 * See `DatabaseFiles.receive`.
 * @param requireRoom is called at the first chunk, so that the leader doesn't send a large table in vain, again and again.
 * @param store takes the bytes of the database, which follow the `tableBytes` of the table of sessions.
 */
export async function* checkpointFrom(
  snapshot: AsyncIterable<Uint8Array>,
  requireRoom: () => void,
  store: (database: AsyncIterable<Uint8Array>, tableBytes: number) => Promise<void>,
): AsyncGenerator<Uint8Array> {
  let seen: Uint8Array[] | null = [];
  let seenBytes = 0;
  async function* watched(): AsyncGenerator<Uint8Array> {
    for await (const chunk of snapshot) {
      if (seen?.length === 0) requireRoom();
      seen?.push(chunk);
      seenBytes += chunk.length;
      yield chunk;
    }
  }
  const reader = new ByteReader(watched());
  try {
    const table = await knownTable(reader);
    const head = withoutEnd(seen, reader.bufferedBytes);
    seen = null;
    if (table === null) {
      yield* head;
      yield* reader.rest();
      return;
    }
    yield* [CHECKPOINT_HEADER, ...head];
    // The keys go to the storage as they arrive, because this member may still have its own in memory.
    if (hasPages(table)) yield* passPages(reader);
    await store(reader.rest(), seenBytes - reader.bufferedBytes);
  } finally {
    await reader.close();
  }
}

/** Leaves a durable database with this member's mark in `draft`. */
export async function writeIncoming(
  driver: Driver,
  draft: string,
  chunks: AsyncIterable<Uint8Array>,
  mark: string,
  signal: AbortSignal,
): Promise<void> {
  await writeDurably(draft, chunks, signal);
  const db = connectToDraft(driver, draft);
  try {
    // An old backup has not been checked.
    const problem = await findDamage(db, driver, signal);
    if (problem !== null)
      throw new StorageError(
        "restore",
        `the snapshot holds a damaged database (${problem}); use another backup, or make another member the leader`,
      );
    const tables = new OwnTables(db);
    tables.mark = mark;
    tables.dropResults(Infinity);
    db.pragma("wal_checkpoint(TRUNCATE)"); // `close` does this too, but ignores errors
  } finally {
    db.close();
  }
}

function connectToDraft(driver: Driver, draft: string): ReturnType<typeof connect> {
  try {
    return connect(driver, draft);
  } catch (error) {
    if (fieldsOf(error)["code"] !== "SQLITE_NOTADB") throw error;
    const message = `the snapshot is not a database; it may hold the state of a reducer, so run the program that wrote it. ${START_AFRESH}`;
    throw Object.assign(error as Error, { message });
  }
}

/** Resolves with null if the table has a newer layout, whose end this build can't find. */
async function knownTable(reader: ByteReader): Promise<TableView | null> {
  try {
    return await decodeUpToPages(reader);
  } catch (error) {
    if (error instanceof OutdatedError) return null;
    throw error;
  }
}

/** Joining the chunks would block the thread, because the table may be large. */
function withoutEnd(chunks: readonly Uint8Array[], endBytes: number): Uint8Array[] {
  const kept = [...chunks];
  for (let left = endBytes; left > 0;) {
    const last = kept.pop() as Uint8Array;
    if (last.length > left) kept.push(last.subarray(0, last.length - left));
    left -= last.length;
  }
  return kept;
}

async function writeDurably(path: string, chunks: AsyncIterable<Uint8Array>, signal: AbortSignal): Promise<void> {
  await withFile(open(path, "r+"), async (handle) => {
    let unsynced = 0;
    for await (const chunk of chunks) {
      signal.throwIfAborted();
      await handle.writeFile(chunk);
      unsynced += chunk.length;
      if (unsynced < SYNC_BYTES) continue;
      unsynced = 0;
      await syncHandle(handle, "datasync");
    }
    await syncHandle(handle);
  });
  signal.throwIfAborted();
}
