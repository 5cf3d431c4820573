/** Finds damaged pages. SQLite has no checksums, so only a walk over all of its trees does that. */
import { execFile } from "node:child_process";
import { statSync } from "node:fs";
import { pathToFileURL } from "node:url";
import { messageOf } from "../base/errors.js";
import { codeOf, type Database, type Driver } from "./driver.js";

/** A virtual table reports an application's mistakes as damage, so only the tables that hold its data are checked. */
const FIRST_PROBLEM = `
  SELECT quick_check FROM pragma_table_list AS list, pragma_quick_check(list.name)
  WHERE list.schema = 'main' AND list.type IN ('table', 'shadow') AND quick_check <> 'ok' LIMIT 1`;

const DAMAGE = /^SQLITE_(CORRUPT(?!_VTAB)|NOTADB)/;

/** The check of a file of this size blocks the thread no longer than the start of a process takes. */
const SMALL_BYTES = 16 << 20;

/** `immutable` ignores the node's lock and its write-ahead log. A thread can't do this: it would release that lock. */
const CHECKER = `
  const [, driver, url] = process.argv;
  try {
    const db = new (require(driver))(url + "?immutable=1", { readonly: true });
    db.pragma("ignore_check_constraints = ON");
    process.stdout.write(db.prepare(${JSON.stringify(FIRST_PROBLEM)}).pluck().get()?.slice(0, 1000) ?? "");
  } catch (error) {
    if (!${DAMAGE.toString()}.test(error.code)) throw error;
    process.stdout.write(error.message);
  }`;

export function isDamage(error: unknown): boolean {
  return DAMAGE.test(codeOf(error));
}

/** Resolves with the first problem in the file of `db`, or with null. The file must stand still meanwhile. */
export async function findDamage(db: Database, driver: Driver, signal?: AbortSignal): Promise<string | null> {
  const isLarge = statSync(db.name).size > SMALL_BYTES;
  // Early versions of the driver take no URL, and a program may be forbidden to start processes.
  const found = isLarge ? await checkInAProcess(db.name, driver, signal).catch(() => null) : null;
  signal?.throwIfAborted();
  const problem = found ?? checkHere(db);
  return problem === "" ? null : problem.replaceAll("\n", " ").slice(0, 200);
}

function checkInAProcess(file: string, driver: Driver, signal: AbortSignal | undefined): Promise<string> {
  const env = { ...process.env, NODE_OPTIONS: "", ELECTRON_RUN_AS_NODE: "1", SQLITE_USE_URI: "1" };
  const args = ["-e", CHECKER, driver.path, pathToFileURL(file).href];
  return new Promise((resolve, reject) => {
    execFile(process.execPath, args, { env, signal, windowsHide: true }, (error, stdout) =>
      error === null ? resolve(stdout) : reject(error as Error),
    );
  });
}

function checkHere(db: Database): string {
  db.pragma("shrink_memory"); // a cached page may be intact, although the file's is not
  db.pragma("ignore_check_constraints = ON"); // they may read the time
  try {
    return db.prepare<[], string>(FIRST_PROBLEM).pluck().get() ?? "";
  } catch (error) {
    if (isDamage(error)) return messageOf(error);
    throw error;
  } finally {
    db.pragma("ignore_check_constraints = OFF");
  }
}
