/**
 * Migrates a data directory of version 2, which the first release wrote. This folder is the only place that knows that
 * version. Its files of the log and of the snapshot have today's layout, but what they hold differs (contents.ts).
 *
 * The old files are only read, and later moved. The migration takes effect in one step:
 *
 * ```
 * 1  write the new data into a subfolder     a kill or a refusal leaves a directory of version 2, which the old release
 * 2  keep a copy of the old rxraft.json      still opens; the next migration begins afresh
 * 3  replace rxraft.json                     ◄── the step
 * 4  swap the old files for the new ones     every `open` finishes this (storage/file/replacement.ts)
 * ```
 */
import { constants, copyFile } from "node:fs/promises";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { CorruptLogError, messageOf, StorageError, StorageFullError } from "../../base/errors.js";
import { type RecoveredState, type Storage, type StorageIdentity, withMigration } from "../../base/ports.js";
import type { RaftEventBody } from "../../core/events.js";
import { FileStorage } from "../../node/storage/file.js";
import { damage } from "../../node/storage/file/damage.js";
import {
  checkIdentity,
  createIdentity,
  IDENTITY_FILE,
  makeDirectory,
  OldFormatError,
  readIdentity,
  replaceFile,
} from "../../node/storage/file/directory.js";
import { POOL } from "../../node/storage/file/disk.js";
import {
  discardReplacement,
  MIGRATION,
  oldDataFolder,
  prepareReplacement,
} from "../../node/storage/file/replacement.js";
import { segmentNumber } from "../../node/storage/file/segment.js";
import { hasCode, isOutOfSpace } from "../../node/storage/file/shortages.js";
import { copyContents } from "./contents.js";
import type { Application } from "./sessions.js";

const OLD_FORMAT = 2;

/** Opens and closes a directory if it has the old version, so that `migrate` runs in this thread. */
export async function openIfOld(
  dataDir: string,
  identity: StorageIdentity,
  migrate: (directory: string) => Promise<void>,
): Promise<void> {
  // The node reports any other error when it opens the directory itself.
  const found = await readIdentity(join(dataDir, IDENTITY_FILE)).catch((error: unknown) => error);
  if (found instanceof OldFormatError)
    await withStorage(dataDir, withMigration(identity, migrate), async () => undefined);
}

/**
 * Does the steps 1 to 3, and returns the event that reports them. The caller must hold the lock of the directory.
 * @throws {StorageError} if the data belongs to another node, is damaged, or can't be read with certainty. The directory
 * is then as it was.
 */
export async function migrateDirectory(
  directory: string,
  identity: StorageIdentity,
  application: Application,
): Promise<RaftEventBody> {
  const file = join(directory, IDENTITY_FILE);
  const oldIdentity = await POOL.readFile(file, "utf8");
  checkIdentity(ownerIn(oldIdentity, file), identity, directory);
  const keptIn = oldDataFolder(directory, MIGRATION);
  await requireNoData(keptIn);

  await discardReplacement(directory, MIGRATION); // the old release may have written more since an earlier attempt
  let entries = 0;
  try {
    await prepareReplacement(directory, MIGRATION, async (folder) => {
      entries = await writeNewData(directory, folder, identity, application);
    });
  } catch (error) {
    await discardReplacement(directory, MIGRATION);
    throw refusal(directory, error);
  }
  await makeDirectory(keptIn, POOL);
  await replaceFile(join(keptIn, IDENTITY_FILE), oldIdentity, POOL);
  await createIdentity(file, identity, POOL);
  return { type: "DataMigrated", term: 0, fromFormat: OLD_FORMAT, entries, keptIn };
}

/** @param text JSON whose `formatVersion` is 2 */
function ownerIn(text: string, file: string): StorageIdentity {
  const { clusterId, nodeId, checksum } = JSON.parse(text) as Readonly<Record<string, unknown>>;
  const isComplete = typeof clusterId === "string" && typeof nodeId === "string";
  if (isComplete && checksum === crc32(`${OLD_FORMAT}\n${clusterId}\n${nodeId}`)) return { clusterId, nodeId };
  throw damage("identity", null, `${file} does not match its checksum`);
}

async function requireNoData(keptIn: string): Promise<void> {
  const names = await dataFiles(keptIn).catch((error: unknown) => {
    if (hasCode(error, "ENOENT")) return [];
    throw error;
  });
  if (names.length === 0) return;
  throw new StorageError(
    "open",
    `${keptIn} has the files of an earlier migration, and this one would keep the old files there; move that folder out of the data directory`,
  );
}

async function dataFiles(directory: string): Promise<string[]> {
  return (await POOL.readdir(directory)).filter((name) => name === "snapshot" || segmentNumber(name) !== null);
}

/** Fills `folder` with the data in today's layout, and returns the number of entries. */
async function writeNewData(
  directory: string,
  folder: string,
  identity: StorageIdentity,
  application: Application,
): Promise<number> {
  // Opening a storage repairs what a crash has left, so only a copy is opened.
  const copy = join(folder, "old");
  await makeDirectory(copy, POOL);
  for (const name of await dataFiles(directory))
    await copyFile(join(directory, name), join(copy, name), constants.COPYFILE_FICLONE);
  await createIdentity(join(copy, IDENTITY_FILE), identity, POOL);
  const entries = await withStorage(copy, identity, async (from, state) => {
    await withStorage(folder, identity, (to) => failIfFull(to, copyContents(from, state, to, application)));
    return state.lastLog.index - state.compacted.index;
  });
  await POOL.rm(copy, { recursive: true });
  return entries;
}

async function withStorage<T>(
  path: string,
  identity: StorageIdentity,
  use: (storage: Storage, state: RecoveredState) => Promise<T>,
): Promise<T> {
  const storage = new FileStorage({ path });
  try {
    return await use(storage, await storage.open(identity));
  } finally {
    await storage.close();
  }
}

/** An append waits for space without a time limit, but nobody would learn why the node doesn't start. */
function failIfFull(storage: Storage, work: Promise<void>): Promise<void> {
  return new Promise((resolve, reject) => {
    const watch = storage.full?.subscribe((reason) => {
      if (reason !== null) reject(new StorageFullError(reason));
    });
    work.then(resolve, reject).finally(() => watch?.unsubscribe());
  });
}

function refusal(directory: string, cause: unknown): Error {
  const unchanged = `${directory} can't be migrated from version ${OLD_FORMAT} and is unchanged`;
  if (cause instanceof StorageFullError || isOutOfSpace(cause))
    return new StorageFullError(`${unchanged}; the migration needs twice the size of its files`, { cause });
  const message = `${unchanged}: ${messageOf(cause).replaceAll(join("recovery.tmp", "old", "/"), "")}`;
  if (cause instanceof CorruptLogError) return Object.assign(cause, { message });
  return new StorageError("open", message, { cause });
}
