import { constants, lstatSync } from "node:fs";
import { copyFile, link, mkdtemp, open, rm } from "node:fs/promises";
import { dirname, join } from "node:path";
import { StorageError } from "../../base/errors.js";
import { syncDirectory } from "../../node/storage/file/directory.js";
import { syncHandle, withFile } from "../../node/storage/file/disk.js";

/** SQLite applies the files with these endings to the database of that name. */
export const JOURNALS = ["-wal", "-journal"];

/**
 * Lets `write` make a draft, and gives it the name `target` once it is whole. Never replaces a file.
 * @param write may put other files beside the draft. They are deleted.
 */
export async function createFile<T>(target: string, write: (draft: string) => Promise<T>): Promise<T> {
  refuseExisting(target);
  const directory = await mkdtemp(`${target}.tmp-`);
  try {
    const draft = join(directory, "draft");
    const result = await write(draft);
    await syncFile(draft);
    // Unlike `rename`, both fail if the target has appeared meanwhile. Some file systems have no links.
    await link(draft, target).catch(() => copyFile(draft, target, constants.COPYFILE_EXCL));
    await syncFile(target);
    await syncDirectory(dirname(target));
    return result;
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}

export function refuseExisting(path: string): void {
  if (lstatSync(path, { throwIfNoEntry: false }) !== undefined)
    throw new StorageError("create", `${path} exists; move it aside, or choose another name`);
}

function syncFile(path: string): Promise<void> {
  return withFile(open(path, "r+"), syncHandle);
}
