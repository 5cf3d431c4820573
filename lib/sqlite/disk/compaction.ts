/**
 * Writes a database without its free pages into an empty file. Plain `VACUUM` would give new ids to the rows of a table
 * without a primary key, so the members would differ. `VACUUM INTO` keeps them.
 */
import { randomUUID } from "node:crypto";
import type { Database } from "../base/driver.js";
import type { DatabaseFile } from "../file/file.js";
import { runOnFile } from "../file/other-process.js";

const VACUUM = "VACUUM INTO ?";

/** Blocks the thread. No transaction may be open. */
export function compactHere({ db }: DatabaseFile, target: string): void {
  db.prepare(VACUUM).run(target);
}

/** The file must stand still, and have all that is committed. Resolves with false if the other process has failed. */
export async function compactElsewhere(
  { driver, path }: DatabaseFile,
  target: string,
  signal: AbortSignal,
): Promise<boolean> {
  const output = await runOnFile(driver, path, `open().prepare("${VACUUM}").run(args[0])`, [target], signal);
  signal.throwIfAborted();
  return output !== null;
}

/**
 * `VACUUM` leaves out `sqlite_sequence` once the last table with AUTOINCREMENT is dropped, and the other members still
 * have it. The returned function puts it back into a compacted file, and says whether that now has the schema of `file`.
 */
export function completerOf({ db, driver }: DatabaseFile): (compacted: string) => boolean {
  const schema = schemaOf(db);
  const sequences = hasSequences(db)
    ? db.prepare<[], unknown[]>("SELECT rowid, * FROM sqlite_sequence").raw().safeIntegers().all()
    : null;
  return (compacted) => {
    const copy = new driver.Database(compacted);
    try {
      copy.pragma("locking_mode = EXCLUSIVE");
      if (sequences !== null && !hasSequences(copy)) {
        const name = `"${randomUUID()}"`;
        copy.exec(`CREATE TABLE ${name} (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE ${name}`);
        for (const row of sequences)
          copy.prepare("INSERT INTO sqlite_sequence (rowid, name, seq) VALUES (?, ?, ?)").run(row);
      }
      return schemaOf(copy) === schema;
    } finally {
      copy.close();
    }
  };
}

function hasSequences(db: Database): boolean {
  return db.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'").get() !== undefined;
}

function schemaOf(db: Database): string {
  return JSON.stringify(db.prepare("SELECT type, name, sql FROM sqlite_schema ORDER BY type, name").all());
}
