/** Checks a database that has grown up outside a cluster. */
import { findDamage } from "../../sqlite/file/damage.js";
import { codeOf, type Database, type Driver, reasonOf } from "../../sqlite/base/driver.js";
import { rowidCheckOf } from "../../sqlite/statements/write-guard.js";
import { problemIn } from "../../sqlite/migrations/checks/leftovers.js";
import { OwnTables, RESERVED_NAMES } from "../../sqlite/file/own-tables.js";
import { definitionsOf, functionsWithoutNow, refusedTimeIn } from "../../sqlite/text/schema.js";
import { quoted, wordsOf } from "../../sqlite/text/syntax.js";

/** Unlike a member's quick check, this one also holds each index against its table. */
export async function damageIn(db: Database, driver: Driver): Promise<string | null> {
  db.pragma("ignore_check_constraints = ON"); // they may read the time
  try {
    const verdict = db.pragma("integrity_check(1)", { simple: true }) as string;
    return verdict === "ok" ? null : verdict.replaceAll("\n", " ");
  } catch (error) {
    if (!isOfTheSchema(error)) throw error;
    // A generated column may fail on sound data. `obstacleIn` names a table that can't be used at all.
    return unusableTableIn(db) === null ? await findDamage(db, driver) : null;
  } finally {
    db.pragma("ignore_check_constraints = OFF");
  }
}

/** Says why a cluster can't hold the database; null if it can. */
export function obstacleIn(db: Database): string | null {
  const noChange = { text: "", before: [] }; // spares a second check of the foreign keys
  return reservedNameIn(db) ?? unusableTableIn(db) ?? largestRowidIn(db) ?? problemIn(db, noChange) ?? orphanIn(db);
}

/** What works in SQLite, and fails in a cluster until a migration replaces it. */
export function warningsAbout(db: Database): string[] {
  const definitions = definitionsOf(db);
  const withoutNow = functionsWithoutNow(definitions);
  return definitions.flatMap((definition) => {
    const { type, name, sql } = definition;
    if (type === "view") return []; // reading it is free of these rules
    const [, local] = /\b(LAST_INSERT_ROWID|CHANGES|TOTAL_CHANGES) \( \)/.exec([...wordsOf(sql)].join(" ")) ?? [];
    if (local === undefined) return refusedTimeIn([definition], withoutNow) ?? [];
    return `the ${type} ${name} has ${local.toLowerCase()}(), so each statement that needs it fails`;
  });
}

/** How many migrations Drizzle's own migrator has applied to the database. */
export function drizzleMigrationsIn(db: Database): number {
  if (!definitionsOf(db).some(({ type, name }) => type === "table" && name === "__drizzle_migrations")) return 0;
  return db.prepare("SELECT count(*) FROM __drizzle_migrations").pluck().get() as number;
}

function reservedNameIn(db: Database): string | null {
  const tables = new OwnTables(db);
  if (tables.areThere)
    return "it is the file of a member, and may lack acknowledged writes; use rxraft backup, or rxraft recover";
  const taken = RESERVED_NAMES.find((name) => tables.has(name));
  return taken === undefined ? null : `rxraft needs the name ${taken}; rename what has it`;
}

/** Preparing a statement also resolves the table's module, collations, defaults, keys and triggers. */
function unusableTableIn(db: Database): string | null {
  const query = `
    SELECT name, type FROM pragma_table_list
    WHERE schema = 'main' AND type IN ('table', 'virtual') AND name NOT GLOB 'sqlite_*'`;
  const columnsOf = db.prepare<[string], string>("SELECT name FROM pragma_table_info(?)").pluck();
  for (const { name, type } of db.prepare<[], { name: string; type: string }>(query).all()) {
    const table = quoted(name);
    try {
      db.prepare(`SELECT * FROM ${table}`);
      if (type === "virtual") continue; // it may be read-only
      const assignments = columnsOf.all(name).map((column) => `${quoted(column)} = ?`);
      db.prepare(`INSERT INTO ${table} DEFAULT VALUES`);
      db.prepare(`UPDATE ${table} SET ${assignments.join()}`);
      db.prepare(`DELETE FROM ${table}`);
    } catch (error) {
      if (!isOfTheSchema(error)) throw error;
      return `the table ${name} can't be used (${reasonOf(error)}); members enforce foreign keys, and have only SQLite's own functions, collations and modules`;
    }
  }
  return null;
}

function largestRowidIn(db: Database): string | null {
  try {
    rowidCheckOf(db)();
    return null;
  } catch (error) {
    if (error instanceof RangeError) return error.message;
    throw error;
  }
}

function orphanIn(db: Database): string | null {
  const orphan = db.prepare<[], { table: string; parent: string }>("PRAGMA foreign_key_check").get();
  if (orphan === undefined) return null;
  return `a row of ${orphan.table} refers to a missing row of ${orphan.parent}; correct the rows that PRAGMA foreign_key_check lists`;
}

function isOfTheSchema(error: unknown): boolean {
  return codeOf(error).startsWith("SQLITE_ERROR");
}
