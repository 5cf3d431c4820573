/** Recognises the scripts that sqlite3, D1 and database browsers export. */
import { messageOf } from "../../base/errors.js";
import type { SqlBatch } from "../base/plain-sql.js";
import { beginningOf, hasWord, splitScript } from "./syntax.js";

/** Matches the name of one of SQLite's own tables, with or without quotes. */
const own = (name: string): string => `["'\`[]?SQLITE_(${name})["'\`\\]]?( |$)`;

const CLEARS_SEQUENCES = new RegExp(`^DELETE FROM ${own("SEQUENCE")}`);
const SETS_SEQUENCE = new RegExp(`^INSERT INTO ${own("SEQUENCE")}`);
const TURNS_KEYS_OFF = /^PRAGMA FOREIGN_KEYS [=(] ["']?(0|OFF|FALSE|NO)["']?( \))?$/;
const NEEDLESS = [
  /^PRAGMA WRITABLE_SCHEMA (= \S+|\( \S+ \))$/,
  new RegExp(`^CREATE TABLE IF NOT EXISTS ${own("SEQUENCE")}`),
  // Each member would load new statistics at another moment, and so choose other plans.
  new RegExp(`^ANALYZE ${own("SCHEMA|MASTER")}$`),
  new RegExp(`^INSERT INTO ${own("STAT[1-4]")}`),
];

/** Loading a table with AUTOINCREMENT has made a counter, and the export adds a second. SQLite would use the first. */
export const KEEP_HIGHEST_SEQUENCES = `DELETE FROM sqlite_sequence AS lower WHERE EXISTS (SELECT 1 FROM sqlite_sequence WHERE name = lower.name AND (seq, rowid) > (lower.seq, lower.rowid))`;

export const IMPORT_ADVICE =
  "to start a cluster from a full dump, run `sqlite3 app.sqlite < dump.sql`, and then `rxraft import app.sqlite app.backup --migrations <count>`";

/** Plain SQL would change the schema. In an export, that shows a full dump. */
export class SchemaChangeError extends Error {
  constructor(verb: string) {
    super(
      `${verb} is not allowed, because only a migration may change the schema; add the statement to the migrations of openDatabase`,
    );
  }
}

/**
 * True if the script inserts rows, and has no statement that changes or deletes one. Only then may a check at its end
 * stand in for `PRAGMA foreign_keys = OFF`, whose author expects that nothing cascades.
 */
export function isExport({ statements, isScript }: Pick<SqlBatch, "statements" | "isScript">): boolean {
  const texts = isScript === true ? statements.map(([text]) => text) : [];
  return texts.some((text) => beginningOf(text).startsWith("INSERT ")) && !texts.some(mayChangeOldRows);
}

export function isNeedlessInExport(text: string): boolean {
  const beginning = beginningOf(text);
  return NEEDLESS.some((pattern) => pattern.test(beginning));
}

export function turnsKeysOff(text: string): boolean {
  return TURNS_KEYS_OFF.test(beginningOf(text));
}

export function setsSequence(text: string): boolean {
  const beginning = beginningOf(text);
  return SETS_SEQUENCE.test(beginning) || CLEARS_SEQUENCES.test(beginning);
}

/** What to append to the error of one of its statements. */
export function adviceOnExport(error: unknown): string {
  // Loading only the rows of a dump would be wrong: the triggers of the migrations would run for them again.
  if (error instanceof SchemaChangeError) return `. Or, ${IMPORT_ADVICE}`;
  // SQLite has no code of its own for a write to a shadow table or to `sqlite_schema`.
  if (!messageOf(error).endsWith(" may not be modified")) return "";
  return `; leave virtual tables and their shadow tables out of the export. Or, ${IMPORT_ADVICE}`;
}

/** What to append to the timeout of a script. While a child lacks its parent, SQLite searches for it with each new parent. */
export function adviceOnSlowScript(script: string): string {
  if (!isExport({ statements: splitScript(script).map((text) => [text, []]), isScript: true })) return "";
  return ". An export takes quadratic time if children come before their parents, and their foreign key has no index. In that case, add the index with a migration, or start a cluster from the database file with `rxraft import`";
}

function mayChangeOldRows(text: string): boolean {
  const beginning = beginningOf(text);
  if (/^(UPDATE|DELETE|REPLACE|WITH|INSERT OR REPLACE) /.test(beginning)) return !CLEARS_SEQUENCES.test(beginning);
  return beginning.startsWith("INSERT ") && /update/i.test(text) && hasWord(text, (word) => word === "UPDATE");
}
