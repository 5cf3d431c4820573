import { createReadStream, statSync } from "node:fs";
import { concatBytes } from "../../base/chunks.js";
import { StorageError } from "../../base/errors.js";
import { TIME_FORMAT } from "../../base/formats.js";
import type { ExportedSnapshot } from "../../base/ports.js";
import { NO_CONFIGURATION } from "../../core/configuration.js";
import { ORIGIN } from "../../core/entry.js";
import { FORMAT, withVersions } from "../../core/versions.js";
import { encodeBackup, writeBackup } from "../recovery/backup.js";
import { SessionTable } from "../../store/sessions/session-table.js";
import { encodeTable } from "../../store/sessions/table-codec.js";
import { loadDriver } from "../../sqlite/base/driver.js";
import { FIRST_HEAD } from "../../sqlite/migrations/changeover.js";
import { OwnTables } from "../../sqlite/file/own-tables.js";
import { copyDatabase, editCopy, isDatabase } from "./database-copy.js";
import { damageIn, drizzleMigrationsIn, obstacleIn, warningsAbout } from "./import-check.js";
import { createFile } from "./new-file.js";

const CHUNK_BYTES = 1 << 20;

interface Imported {
  /** What in the schema will fail in a cluster. */
  readonly warnings: readonly string[];
  readonly drizzleMigrations: number;
}

/**
 * Turns a SQLite file into a backup of a cluster of `openDatabase`.
 * @param migrations how many of the program's migrations the file has had.
 * @throws {StorageError} if no cluster can use the file, or `backup` exists. Also throws errors of the file system.
 */
export async function importDatabase(source: string, backup: string, migrations: number): Promise<Imported> {
  const refusal = (problem: string): Error => new StorageError("import", `${source} ${problem}`);
  const damaged = (problem: string): Error =>
    refusal(`is damaged (${problem}); use another copy, or repair it with the command .recover of sqlite3`);
  if (!(await isDatabase(source))) throw refusal("is not a SQLite database, or is encrypted; check the path");
  const driver = loadDriver();
  return createFile(backup, async (draft) => {
    const copy = `${draft}.sqlite`;
    await copyDatabase(source, copy);
    const imported = await editCopy(driver, copy, damaged, async (db) => {
      const damage = await damageIn(db, driver);
      if (damage !== null) throw damaged(damage);
      const obstacle = obstacleIn(db);
      if (obstacle !== null) throw refusal(`can't be imported: ${obstacle}`);
      new OwnTables(db).adopt(migrations);
      return { warnings: warningsAbout(db), drizzleMigrations: drizzleMigrationsIn(db) };
    });
    await writeBackup(draft, async () => encodeBackup(snapshotOf(copy)));
    return imported;
  });
}

/** The snapshot of a cluster that has changed over, and has had no call yet. */
function snapshotOf(database: string): ExportedSnapshot {
  const empty = new SessionTable(() => undefined).view();
  const table = concatBytes([...encodeTable({ ...empty, format: TIME_FORMAT, head: FIRST_HEAD })]);
  async function* chunks(): AsyncGenerator<Uint8Array> {
    yield table;
    yield* createReadStream(database, { highWaterMark: CHUNK_BYTES });
  }
  const bytes = table.length + statSync(database).size;
  const configuration = withVersions(NO_CONFIGURATION, { machine: 0, format: FORMAT }); // like any new cluster
  return { meta: { last: ORIGIN, configuration, configurationIndex: 0, bytes }, chunks: chunks() };
}
