import { writeFile } from "node:fs/promises";
import { ByteReader } from "../../base/chunks.js";
import { EncodingError, StorageError } from "../../base/errors.js";
import { openBackup } from "../recovery/backup.js";
import { decodeTable } from "../../store/sessions/table-codec.js";
import { findDamage } from "../../sqlite/file/damage.js";
import { loadDriver } from "../../sqlite/base/driver.js";
import { OwnTables } from "../../sqlite/file/own-tables.js";
import { editCopy, isDatabase } from "./database-copy.js";
import { createFile, JOURNALS, refuseExisting } from "./new-file.js";

export interface Exported {
  /** How many migrations the database has had. */
  readonly migrations: number;
  /** How many timers and wills the file lacks. */
  readonly timers: number;
}

/**
 * Writes the database of a backup to a SQLite file, without rxraft's tables.
 * @throws {StorageError} if the backup has no sound database, or `target` exists. Also throws errors of the file system.
 */
export async function exportDatabase(backup: string, target: string): Promise<Exported> {
  const refusal = (problem: string): Error => new StorageError("export", `${backup} ${problem}`);
  const damaged = (problem: string): Error => refusal(`holds a damaged database (${problem}); use another backup`);
  const foreign = (): Error => refusal("holds no database of openDatabase or openSqlite; check the path");
  for (const ending of JOURNALS) refuseExisting(target + ending);
  return createFile(target, async (draft) => {
    if (!(await extractDatabase(backup, draft))) throw foreign();
    const driver = loadDriver();
    return editCopy(driver, draft, damaged, async (db) => {
      const damage = await findDamage(db, driver);
      if (damage !== null) throw damaged(damage);
      const tables = new OwnTables(db);
      if (!tables.areThere) throw foreign();
      const timers = tables.logsEffects ? (db.prepare("SELECT count(*) FROM raft_timers").pluck().get() as number) : 0;
      const migrations = tables.version;
      db.pragma("secure_delete = ON"); // or the arguments of timers would stay readable in free pages
      tables.drop();
      return { migrations, timers };
    });
  });
}

/** The database follows the session table. Returns false for the backup of another kind of state machine. */
async function extractDatabase(backup: string, path: string): Promise<boolean> {
  const reader = new ByteReader((await openBackup(backup)).state());
  try {
    await decodeTable(reader);
    await writeFile(path, reader.rest(), { mode: 0o600 });
    return await isDatabase(path);
  } catch (error) {
    if (error instanceof EncodingError) return false;
    throw error;
  } finally {
    await reader.close();
  }
}
