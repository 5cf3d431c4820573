/** Import and export open only copies. Even a reading connection would change the files beside the original. */
import { constants, createReadStream, statSync } from "node:fs";
import { chmod, copyFile, realpath } from "node:fs/promises";
import { text } from "node:stream/consumers";
import { StorageError } from "../../base/errors.js";
import { isDamage } from "../../sqlite/file/damage.js";
import { type Database, type Driver, reasonOf } from "../../sqlite/base/driver.js";
import { JOURNALS } from "./new-file.js";

const SIGNATURE = "SQLite format 3\0";

export async function isDatabase(path: string): Promise<boolean> {
  return statSync(path).isFile() && (await text(createReadStream(path, { end: SIGNATURE.length - 1 }))) === SIGNATURE;
}

/** Also copies the write-ahead log, which has committed rows, and the journal, which undoes uncommitted ones. */
export async function copyDatabase(source: string, copy: string): Promise<void> {
  const path = await realpath(source); // the journals are beside the file, not beside a link to it
  const endings = ["", ...JOURNALS];
  const versions = (): (string | null)[] => endings.map((ending) => versionOf(path + ending));
  const before = versions();
  for (const ending of endings.filter((_, at) => before[at] !== null)) {
    await copyFile(path + ending, copy + ending, constants.COPYFILE_FICLONE);
    await chmod(copy + ending, 0o600);
  }
  if (versions().join() !== before.join())
    throw new StorageError("import", `${source} has changed while it was read; stop the program that writes to it`);
}

/**
 * Calls `edit`, and leaves one file without journals.
 * @param damaged makes the error for damage that SQLite meets on the way.
 */
export async function editCopy<T>(
  driver: Driver,
  path: string,
  damaged: (problem: string) => Error,
  edit: (db: Database) => Promise<T>,
): Promise<T> {
  const db = new driver.Database(path, { fileMustExist: true });
  try {
    db.pragma("locking_mode = EXCLUSIVE"); // needs no shared memory, which a network file system lacks
    db.pragma("journal_mode = DELETE");
    return await edit(db);
  } catch (error) {
    throw isDamage(error) ? damaged(reasonOf(error)) : error;
  } finally {
    db.close();
  }
}

function versionOf(path: string): string | null {
  const stats = statSync(path, { bigint: true, throwIfNoEntry: false });
  return stats === undefined ? null : `${stats.ino} ${stats.size} ${stats.mtimeNs}`;
}
