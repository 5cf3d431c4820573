/** Keeps a migration out of the log if a table that works would refuse its writes afterwards. Only trials ask. */
import type { Database } from "../driver.js";
import { RESERVED_TABLES } from "../own-tables.js";
import { type Definition, definitionsOf, refusedTimesIn } from "../schema.js";
import { quoted } from "../syntax.js";
import type { Circumstances } from "./entries.js";
import type { Writer } from "./writer.js";

/**
 * Call it at the end of the migration's trial.
 * @param later the program's further migrations. One of them may have been written to mend this one, so they may run.
 * @throws if the migration breaks a default or a trigger.
 */
export function requireWorkingDefaults(
  writer: Writer,
  entry: Circumstances,
  before: readonly Definition[],
  later: readonly string[],
): void {
  const problem = brokenSince(before, writer.db, entry.format);
  if (problem === null) return;
  for (const text of later) {
    try {
      writer.runScript(text, entry);
    } catch (cause) {
      throw new Error(problem, { cause });
    }
    if (brokenSince(before, writer.db, entry.format) === null) return;
  }
  throw new Error(problem);
}

export function hasRows(db: Database): boolean {
  const query =
    "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' AND name NOT GLOB 'sqlite_*'";
  const names = db.prepare<[], string>(query).pluck().all();
  return names.some(
    (name) => !RESERVED_TABLES.includes(name) && db.prepare(`SELECT 1 FROM ${quoted(name)}`).get() !== undefined,
  );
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
