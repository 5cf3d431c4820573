import { join } from "node:path";
import type { Term } from "../../../core/entry.js";
import { ANOTHER_PAST_FILE } from "./another-past.js";
import { COMMIT_FILE } from "./commit-file.js";
import { IDENTITY_FILE, makeDirectory, MOVE_FILE, replaceFile, syncDirectory } from "./directory.js";
import { type Files, POOL } from "./disk.js";
import { FINAL_STATE_FILE } from "./final-state.js";
import { segmentNumber } from "./segment.js";
import { SNAPSHOT_FILE } from "./snapshots.js";

/**
 * Replaces the data in a directory, and keeps the old data as a backup. The directory may be a mount point, so it can't
 * simply be renamed and replaced by a new directory. Instead, the new data is written to a subfolder. The subfolder's
 * name records the progress, so that the replacement can continue after a crash. `<term>` is the Raft term of the new
 * data:
 *
 * ```
 * recovery.tmp            the new data is incomplete; the old data is still in effect
 * recovery-<term>.ready   the new data is complete; next, move the old files to before-recovery-<term>
 * recovery-<term>.moving  the old files have been moved; next, move the new files up and remove the subfolder
 * ```
 */

const INCOMPLETE = "recovery.tmp";
const DATA_FILES = [SNAPSHOT_FILE, MOVE_FILE, COMMIT_FILE, FINAL_STATE_FILE, ANOTHER_PAST_FILE];

/** Stands for the term in the migration of an older format. No recovery has this term. */
export const MIGRATION: Term = 0;

/**
 * Calls `write` to fill the subfolder with the new data. The next `FileStorage.open` of the directory replaces the old
 * data with the new data. The caller must hold the lock of the directory, and must not write to the old data
 * afterwards.
 */
export async function prepareReplacement(
  directory: string,
  term: Term,
  write: (folder: string) => Promise<void>,
): Promise<void> {
  await write(join(directory, INCOMPLETE));
  await POOL.rename(join(directory, INCOMPLETE), join(directory, `recovery-${term}.ready`));
  await syncDirectory(directory);
}

/** Undoes `prepareReplacement`, however far it has come. */
export async function discardReplacement(directory: string, term: Term): Promise<void> {
  for (const name of [INCOMPLETE, `recovery-${term}.ready`])
    await POOL.rm(join(directory, name), { recursive: true, force: true });
}

/** The folder that keeps the old data. It is a complete data directory. */
export function oldDataFolder(directory: string, term: Term): string {
  return join(directory, term === MIGRATION ? "before-migration" : `before-recovery-${term}`);
}

/**
 * Finishes a replacement if its new data was fully written, and discards it otherwise. The caller must hold the lock of
 * the directory.
 */
export async function finishReplacement(directory: string, files: Files): Promise<void> {
  for (const name of await files.readdir(directory)) {
    if (name === INCOMPLETE) await files.rm(join(directory, name), { recursive: true });
    const [, term, step] = /^recovery-(\d+)\.(ready|moving)$/.exec(name) ?? [];
    if (term === undefined) continue;
    const moving = join(directory, `recovery-${term}.moving`);
    await syncDirectory(directory, files); // an earlier process may have renamed the folder and died before syncing
    if (step === "ready") {
      const old = oldDataFolder(directory, Number(term));
      await makeDirectory(old, files);
      // A migration has replaced rxraft.json by now, and has kept the old one itself.
      if (Number(term) !== MIGRATION)
        await replaceFile(
          join(old, IDENTITY_FILE),
          await files.readFile(join(directory, IDENTITY_FILE), "utf8"),
          files,
        );
      await moveData(directory, old, files);
      await files.rename(join(directory, name), moving);
      await syncDirectory(directory, files);
    }
    await moveData(moving, directory, files);
    await files.rm(moving, { recursive: true });
  }
}

async function moveData(from: string, to: string, files: Files): Promise<void> {
  for (const name of await files.readdir(from))
    if (DATA_FILES.includes(name) || segmentNumber(name) !== null) await files.rename(join(from, name), join(to, name));
  await syncDirectory(to, files);
  await syncDirectory(from, files);
}
