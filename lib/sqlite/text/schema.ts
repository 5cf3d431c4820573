/** What rxraft reads from the schema of a database. */
import { SCHEMA_RULES_FORMAT } from "../../base/formats.js";
import { DATE_FUNCTIONS, timeWordsIn } from "./date-calls.js";
import type { Database } from "../base/driver.js";
import { wordsOf } from "./syntax.js";

/** Their last digits depend on the C library. IEEE 754 fixes those of the other math functions, such as `sqrt` and `mod`. */
const INEXACT = /\b(pow|power|exp|ln|log|log2|log10|a?(sin|cos|tan)h?|atan2|bm25)\b/i;
const BEFORE_OPERAND =
  /^([-+*/%&|~<>=(,]+|!=|SELECT|DISTINCT|ALL|WHERE|HAVING|ON|BY|LIMIT|OFFSET|RETURNING|AND|OR|NOT|IS|BETWEEN|LIKE|GLOB|MATCH|ESCAPE|CASE|WHEN|THEN|ELSE|ROWS|RANGE|GROUPS)$/;
const CLAUSE = /^(WITH|FROM|INDEX|SELECT|SET|GROUP|ORDER|LIMIT|RETURNING)$/;
/** A clause, and the word in it that comes before a table, as in `CREATE INDEX i ON log (at)`. */
const BEFORE_TABLE = /^(WITH ,|FROM ,|INDEX ON)$/;
/** A quote or a comment may come before the parenthesis. */
const MAY_CALL_DATE_FUNCTION = new RegExp(`(${DATE_FUNCTIONS.join("|")})["'\`\\]]?\\s*[-/(]`, "i");

/** Selects each foreign key. The pragma compiles a statement for each table, so it is asked only of likely ones. */
export const FOREIGN_KEYS = `
  SELECT name AS child, keys."table" AS parent FROM sqlite_schema, pragma_foreign_key_list(name) AS keys
  WHERE type = 'table' AND sql LIKE '%REFERENCES%'`;

export interface Definition {
  readonly type: "table" | "index" | "view" | "trigger";
  readonly name: string;
  readonly table: string;
  readonly sql: string;
}

/** @param pattern for `LIKE`. */
export function definitionsOf(db: Database, pattern = "%"): Definition[] {
  const query = `SELECT type, name, tbl_name AS "table", sql FROM sqlite_schema WHERE sql LIKE ?`;
  return db.prepare<[string], Definition>(query).all(pattern);
}

/**
 * The date functions that a statement puts into an index, a check or a generated column. These must never give the
 * time for 'now', which may also be a user's text: an index would then no longer find its own rows.
 * @param format that of the entry. An older one also takes the name of a table for a keyword or a function.
 */
export function storedDateFunctions(statement: string, format = 0): string[] {
  // Each migration asks this of every definition, and few need the tokenizer.
  const text = statement.toUpperCase();
  if (!MAY_CALL_DATE_FUNCTION.test(text) || !/\b(AS|CHECK|INDEX)\b/iu.test(text)) return [];
  const words = [...wordsOf(statement)];
  const [, kind] = /^(?:CREATE|ALTER) (?:UNIQUE )?(INDEX|TABLE)\b/.exec(words.slice(0, 3).join(" ")) ?? [];
  if (kind === undefined) return [];
  const knowsNames = format >= SCHEMA_RULES_FORMAT;
  const found: string[] = [];
  /** For each open parenthesis: whether its expression is stored. */
  const open = [kind === "INDEX"];
  for (const [at, word] of words.entries()) {
    if (word === ")") open.pop();
    if (word !== "(") continue;
    const previous = words[at - 1] ?? "";
    const before = unquoted(previous).toLowerCase();
    const isTable = knowsNames && open.length === 1 && words[at - 2] === "ON";
    if (open.at(-1) === true && !isTable && DATE_FUNCTIONS.includes(before)) found.push(before);
    const keyword = knowsNames ? previous.toLowerCase() : before;
    open.push(open.at(-1) === true || keyword === "as" || keyword === "check");
  }
  return found;
}

/** The date functions that refuse 'now' in the writes of an entry of this format. */
export function functionsWithoutNow(definitions: readonly Definition[], format = SCHEMA_RULES_FORMAT): string[] {
  return [...new Set(definitions.flatMap(({ sql }) => storedDateFunctions(sql, format)))];
}

/** The tables and triggers whose writes `openDatabase` refuses for their time, each with the cause and the cure. */
export function refusedTimesIn(definitions: readonly Definition[]): { definition: Definition; message: string }[] {
  const withoutNow = functionsWithoutNow(definitions);
  return definitions.flatMap((definition) => {
    const problem = definition.type === "view" ? null : refusedTimeIn([definition], withoutNow);
    return problem === null ? [] : { definition, message: `${problem}; ${adviceOn(definition, definitions)}` };
  });
}

/** Says how to mend a definition that `refusedTimeIn` has named. */
export function adviceOn(broken: Definition, definitions: readonly Definition[]): string {
  const isAlwaysRefused = refusedTimeIn([broken], []) !== null;
  const cause = definitions.find((each) => refusedTimeIn([broken], functionsWithoutNow([each])) !== null);
  if (isAlwaysRefused || cause === undefined) return "use CURRENT_TIMESTAMP, and stay in UTC";
  return `that function can't read the clock while the ${cause.type} ${cause.name} depends on it, so use another function there, such as substr(), or write CURRENT_TIMESTAMP in place of 'now'`;
}

/**
 * Says which default or trigger asks for a time that it can't get, and so refuses every write; null if none does.
 * @param withoutNow the date functions that refuse 'now'.
 */
export function refusedTimeIn(definitions: readonly Definition[], withoutNow: readonly string[]): string | null {
  for (const { type, name, sql } of definitions) {
    const refused = timeWordsIn(sql).find(({ called, isZone }) => isZone || withoutNow.includes(called));
    if (refused !== undefined)
      return `the ${type} ${name} has '${refused.word}' in ${refused.called}(), so each statement that needs it fails`;
  }
  return null;
}

/** Says which inexact function a definition or statement calls, and what to do; null if it calls none. */
export function inexactCallIn(text: string): string | null {
  const clauses = [""]; // the current one at each depth of parentheses
  let [previous, operand, isOperandNext] = ["", "", false];
  for (const word of INEXACT.test(text) ? wordsOf(text) : []) {
    if (word === "(" && INEXACT.exec(operand)?.[0] === operand)
      return `${operand.toLowerCase()}() may give other digits on another member's processor or C library; compute the value in JavaScript, or in a query`;
    const isComparison = previous === "DISTINCT" && word === "FROM";
    if (word === "(") clauses.push("");
    else if (word === ")") clauses.pop();
    else if (CLAUSE.test(word) && !isComparison) clauses.splice(-1, 1, word);
    [previous, operand] = [word, isOperandNext ? unquoted(word) : ""];
    isOperandNext = isComparison || (BEFORE_OPERAND.test(word) && !BEFORE_TABLE.test(`${clauses.at(-1)} ${word}`));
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
