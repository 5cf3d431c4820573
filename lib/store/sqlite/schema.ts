/** What rxraft reads from the schema of a database. */
import type { Database } from "./driver.js";
import { wordsOf } from "./syntax.js";

export interface Definition {
  readonly type: "table" | "index" | "view" | "trigger";
  readonly name: string;
  readonly table: string;
  readonly sql: string;
}

export const DATE_FUNCTIONS = ["date", "time", "datetime", "julianday", "unixepoch", "strftime", "timediff"];

export function definitionsOf(db: Database): Definition[] {
  const query = `SELECT type, name, tbl_name AS "table", sql FROM sqlite_schema WHERE sql IS NOT NULL`;
  return db.prepare<[], Definition>(query).all();
}

/**
 * The date functions that a statement puts into an index, a check or a generated column. These must never give the
 * time for 'now', which may also be a user's text: an index would then no longer find its own rows.
 */
export function storedDateFunctions(statement: string): string[] {
  const words = [...wordsOf(statement)];
  const [, kind] = /^(?:CREATE|ALTER) (?:UNIQUE )?(INDEX|TABLE)\b/.exec(words.slice(0, 3).join(" ")) ?? [];
  if (kind === undefined) return [];
  const found: string[] = [];
  /** For each open parenthesis: whether its expression is stored. */
  const open = [kind === "INDEX"];
  for (const [at, word] of words.entries()) {
    if (word === ")") open.pop();
    if (word !== "(") continue;
    const before = unquoted(words[at - 1] ?? "").toLowerCase();
    if (open.at(-1) === true && DATE_FUNCTIONS.includes(before)) found.push(before);
    open.push(open.at(-1) === true || before === "as" || before === "check");
  }
  return found;
}

/**
 * Says which default or trigger asks for a time that it can't get, and so refuses every write; null if none does.
 * @param withoutNow the date functions that refuse 'now'.
 */
export function refusedTimeIn(definitions: readonly Definition[], withoutNow: readonly string[]): string | null {
  for (const { type, name, sql } of definitions) {
    const text = [...wordsOf(sql)].join(" ").toLowerCase();
    const calls = text.matchAll(/\b(\w+) \( (?=([^()]*))/g);
    for (const [, called = "", args = ""] of calls) {
      const refused = withoutNow.includes(called) ? /'(now|subsec|subsecond|localtime|utc)'/ : /'(localtime|utc)'/;
      const [word] = (DATE_FUNCTIONS.includes(called) ? refused.exec(args) : null) ?? [];
      if (word !== undefined)
        return `the ${type} ${name} has ${word} in ${called}(), so each statement that needs it fails`;
    }
  }
  return null;
}

export function unquoted(word: string): string {
  return /^["'`[]/.test(word) ? word.slice(1, -1) : word;
}

/**
 * With the samples of `ANALYZE`, SQLite calls `datetime('now')` while it plans a statement. Members do that at different
 * moments, so they could choose different plans. The other statistics stay.
 */
export function dropSamples(db: Database): void {
  if (db.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_stat4'").get() === undefined) return;
  db.exec("DELETE FROM sqlite_stat4; ANALYZE sqlite_schema"); // the second statement reloads the statistics
}
