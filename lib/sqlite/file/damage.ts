/** Finds damaged pages. SQLite has no checksums, so only a walk over all of its trees does that. */
import { statSync } from "node:fs";
import { messageOf } from "../../base/errors.js";
import { codeOf, type Database, type Driver } from "../base/driver.js";
import { runOnFile, SMALL_BYTES } from "./other-process.js";

/**
 * A virtual table reports an application's mistakes as damage, so only the tables that hold its data are checked.
 *
 * `quick_check` walks a table's trees, and then reads its rows with their generated columns. Those may fail on sound
 * data, such as a text that is no JSON. So such a table has a `scan`, which reads only the columns that are stored.
 */
const TABLES = `
  SELECT list.name, (
    SELECT format('SELECT %s FROM main."%w" NOT INDEXED',
      group_concat(format('count("%w")', field.name)) FILTER (WHERE field.hidden <> 2), list.name)
    FROM pragma_table_xinfo(list.name, 'main') AS field HAVING max(field.hidden = 2)) AS scan
  FROM pragma_table_list AS list WHERE list.schema = 'main' AND list.type IN ('table', 'shadow')`;
const CHECK = "SELECT quick_check FROM pragma_quick_check(?, 'main') LIMIT 1";
const SOUND = "ok";

/** The codes of an expression that fails. A function in JavaScript throws an error without one. */
const BAD_VALUE = /^(SQLITE_ERROR|SQLITE_TOOBIG|)$/;
const DAMAGE = /^SQLITE_(CORRUPT(?!_VTAB)|NOTADB)/;

const CHECKER = `
  const [tables, check] = args;
  try {
    const db = open();
    db.pragma("ignore_check_constraints = ON");
    let verdict = "${SOUND}";
    for (const { name, scan } of db.prepare(tables).all())
      try {
        if (verdict === "${SOUND}") verdict = db.prepare(check).pluck().get(name);
      } catch (error) {
        if (scan === null || !${BAD_VALUE.toString()}.test(error.code)) throw error;
        db.prepare(scan).get();
      }
    process.stdout.write(verdict.slice(0, 1000));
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
  const found = isLarge ? await runOnFile(driver, db.name, CHECKER, [TABLES, CHECK], signal) : null;
  signal?.throwIfAborted();
  return found === null || found === "" ? findDamageHere(db) : problemOf(found);
}

/** Blocks the thread, but also sees the write-ahead log. */
export function findDamageHere(db: Database): string | null {
  return problemOf(checkHere(db));
}

function problemOf(verdict: string): string | null {
  return verdict === SOUND ? null : verdict.replaceAll("\n", " ").slice(0, 200);
}

function checkHere(db: Database): string {
  db.pragma("shrink_memory"); // a cached page may be intact, although the file's is not
  db.pragma("ignore_check_constraints = ON"); // they may read the time
  try {
    for (const { name, scan } of db.prepare<[], { name: string; scan: string | null }>(TABLES).all()) {
      const verdict = checkTable(db, name, scan);
      if (verdict !== SOUND) return verdict;
    }
    return SOUND;
  } catch (error) {
    if (isDamage(error)) return messageOf(error);
    throw error;
  } finally {
    db.pragma("ignore_check_constraints = OFF");
  }
}

function checkTable(db: Database, name: string, scan: string | null): string {
  try {
    return db.prepare(CHECK).pluck().get(name) as string;
  } catch (error) {
    if (scan === null || !BAD_VALUE.test(codeOf(error))) throw error;
    db.prepare(scan).get();
    return SOUND;
  }
}
