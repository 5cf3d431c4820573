/**
 * Keeps SQLite's temporary files below `dataDir`, because a container may have no other writable place. Savepoints,
 * large sorts and new indexes need them. With `temp_store = MEMORY`, their memory would grow with the database.
 */
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import type { Driver } from "../base/driver.js";

/** The directories of the open databases. This is module state, because SQLite has one setting for the whole process. */
const offered: string[] = [];

/** Lets SQLite use a directory until the returned function is called. A choice of the application wins. */
export function offerTemporaryDirectory(driver: Driver, directory: string): () => void {
  if (process.env["SQLITE_TMPDIR"]) return () => undefined;
  const path = resolve(directory);
  replaceSetting(driver, "", [path]);
  offered.push(path);
  return () => {
    if (offered.includes(path)) offered.splice(offered.indexOf(path), 1);
    replaceSetting(driver, path, offered);
  };
}

/** If the setting is `old` or names no directory, takes the first candidate that exists, or else SQLite's default. */
function replaceSetting({ Database }: Driver, old: string, candidates: readonly string[]): void {
  const db = new Database(":memory:"); // the pragma drops the temporary tables of its connection
  try {
    const current = (db.pragma("temp_store_directory", { simple: true }) as string | undefined) ?? "";
    if (current !== old && current !== "" && existsSync(current)) return;
    const next = candidates.find((path) => existsSync(path)) ?? "";
    db.pragma(`temp_store_directory = '${next.replaceAll("'", "''")}'`);
  } finally {
    db.close();
  }
}
