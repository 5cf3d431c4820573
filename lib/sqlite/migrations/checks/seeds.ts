/** Tells a database that is in use from one that has only the rows of its migrations. */
import { createHash } from "node:crypto";
import type { Database, Driver } from "../../base/driver.js";
import { reservedTablesOf } from "../../file/own-tables.js";
import { quoted } from "../../text/syntax.js";
import type { Circumstances } from "../../entries/effects.js";
import { failureOf } from "../../statements/recording.js";
import { StatementRunner } from "../../statements/runner.js";

/** Changes every part of a date and a time. */
const LATER_MS = Date.UTC(1971, 6, 20, 13, 31, 31, 500);

/** The number of rows of each table, and a digest of each column, by their names. */
type Contents = ReadonlyMap<string, unknown>;

/**
 * True if the migrations alone give the tables their rows. They run twice, to leave out the columns that depend on time
 * and chance. `random() % 2` may be equal in both runs, so with that function only the numbers of rows count.
 */
export function hasOnlySeeds(runner: StatementRunner, entry: Circumstances, migrations: readonly string[]): boolean {
  const seeds = seedsOf(runner, entry, migrations);
  const counts = countsOf(runner.db);
  if (seeds === null || [...counts].some(([table, count]) => seeds.get(table) !== count)) return false;
  if (migrations.some((text) => /\brandom\s*\(/i.test(text))) return true;
  const others = seedsOf(runner, { ...entry, now: entry.now + LATER_MS, seed: `${entry.seed}+` }, migrations);
  return [...digestsOf(runner.db)].every(
    ([name, digest]) => seeds.get(name) === digest || seeds.get(name) !== others?.get(name),
  );
}

/** Null if the migrations need tables or rows that they don't make. */
function seedsOf(
  { db, calendar }: StatementRunner,
  entry: Circumstances,
  migrations: readonly string[],
): Contents | null {
  const scratch = new (db.constructor as Driver["Database"])(""); // a temporary database
  try {
    const runner = new StatementRunner(scratch, calendar);
    for (const text of migrations) runner.migrating(() => runner.runScript(text, entry));
    return new Map([...countsOf(scratch), ...digestsOf(scratch)]);
  } catch (error) {
    if (failureOf(error) === null) throw error;
    return null;
  } finally {
    scratch.close();
  }
}

function countsOf(db: Database): Contents {
  const countOf = (table: string): unknown => db.prepare(`SELECT count(*) FROM ${table}`).pluck().get();
  return new Map(tablesOf(db).map((table) => [quoted(table), countOf(quoted(table))]));
}

function digestsOf(db: Database): Contents {
  const digests = new Map<string, string>();
  for (const table of tablesOf(db))
    for (const column of storedColumnsOf(db, table)) {
      const hash = createHash("sha256");
      const values = db.prepare<[], string>(`SELECT quote(${column}) FROM ${quoted(table)} ORDER BY 1`);
      for (const value of values.pluck().iterate()) hash.update(`${value},`);
      digests.set(`${quoted(table)}.${column}`, hash.digest("hex"));
    }
  return digests;
}

/** The quoted names, without those of generated columns. */
export function storedColumnsOf(db: Database, table: string): string[] {
  return db.prepare<[string], string>("SELECT name FROM pragma_table_info(?)").pluck().all(table).map(quoted);
}

function tablesOf(db: Database): string[] {
  const query =
    "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' AND name NOT GLOB 'sqlite_*'";
  const reserved = reservedTablesOf(db);
  const names = db.prepare<[], string>(query).pluck().all();
  return names.filter((name) => !reserved.includes(name));
}
