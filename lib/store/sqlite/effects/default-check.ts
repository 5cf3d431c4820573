/** Keeps a migration out of the log if a table that works would refuse its writes afterwards. Only trials ask. */
import type { Database, Driver } from "../driver.js";
import { reservedTablesOf } from "../own-tables.js";
import { type Definition, definitionsOf, refusedTimesIn } from "../schema.js";
import { quoted } from "../syntax.js";
import type { Circumstances } from "./entries.js";
import { failureOf } from "./recording.js";
import { Writer } from "./writer.js";

/**
 * Call it at the end of the migration's trial.
 * @param migrations those of the program. A later one may have been written to mend this one, so they may run.
 * @throws if the migration breaks a default or a trigger of a database that is in use.
 */
export function requireWorkingDefaults(
  writer: Writer,
  entry: Circumstances,
  before: readonly Definition[],
  migrations: readonly string[],
): void {
  const problem = brokenSince(before, writer.db, entry.format);
  if (problem === null || hasOnlySeeds(writer, entry, migrations.slice(0, entry.schema + 1))) return;
  for (const text of migrations.slice(entry.schema + 1)) {
    try {
      writer.runScript(text, entry);
    } catch (cause) {
      throw new Error(problem, { cause });
    }
    if (brokenSince(before, writer.db, entry.format) === null) return;
  }
  throw new Error(problem);
}

/**
 * True if the migrations alone give each table as many rows as it has. A new cluster may then be repeating a migration
 * that an earlier release has accepted. The values can't be compared, because they may depend on time and chance.
 */
function hasOnlySeeds({ db, calendar }: Writer, entry: Circumstances, migrations: readonly string[]): boolean {
  const scratch = new (db.constructor as Driver["Database"])(""); // a temporary database
  try {
    const writer = new Writer(scratch, calendar);
    for (const text of migrations) writer.migrating(() => writer.runScript(text, entry));
    return rowCountsOf(scratch) === rowCountsOf(db);
  } catch (error) {
    if (failureOf(error) === null) throw error;
    return false; // the migrations need tables or rows that they don't make
  } finally {
    scratch.close();
  }
}

function rowCountsOf(db: Database): string {
  const query =
    "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' AND name NOT GLOB 'sqlite_*'";
  const names = db.prepare<[], string>(query).pluck().all();
  const reserved = reservedTablesOf(db);
  const countOf = (name: string): unknown =>
    db
      .prepare(`SELECT count(*) FROM ${quoted(name)}`)
      .pluck()
      .get();
  return names
    .filter((name) => !reserved.includes(name))
    .sort()
    .map(countOf)
    .join();
}

function brokenSince(before: readonly Definition[], db: Database, format = 0): string | null {
  const refusals = refusedTimesIn(definitionsOf(db), format);
  if (refusals.length === 0) return null;
  const known = refusedTimesIn(before, format);
  const broken = refusals.find(
    ({ definition: { name, table } }) =>
      before.some((old) => old.name.toLowerCase() === table.toLowerCase()) &&
      !known.some(({ definition }) => definition.name === name),
  );
  return broken === undefined ? null : `afterwards, ${broken.message}`;
}
