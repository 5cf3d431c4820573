/** What SQLite accepts in a schema, although it makes writes fail. */
import { type TimeWord, timeWordsIn } from "../../text/date-calls.js";
import { codeOf, type Database, reasonOf } from "../../base/driver.js";
import { isRefusedInWrites } from "../../statements/impure-functions.js";
import {
  adviceOn,
  type Definition,
  definitionsOf,
  FOREIGN_KEYS,
  functionsWithoutNow,
  refusedTimeIn,
  refusedTimesIn,
  unquoted,
} from "../../text/schema.js";
import { quoted, wordsOf } from "../../text/syntax.js";
import { storedColumnsOf } from "./seeds.js";
import { WriteGuard } from "../../statements/write-guard.js";

/** What is wrong after a migration. */
export interface Hazard {
  readonly message: string;
  /** False if a healthy program may have it, which then only gets a warning. */
  readonly isRefused: boolean;
  /** True if `EffectsMachine.warnOfSchema` finds it too. */
  readonly isWarnedOf?: boolean;
}

export interface SchemaFault extends Hazard {
  /** Is the same for this fault in another schema. */
  readonly key: string;
  /** The table or view whose writes fail. */
  readonly table: string;
}

const VERBS = ["INSERT", "UPDATE", "DELETE"] as const;
type Verb = (typeof VERBS)[number];

/** @param names in small letters. Compiling a write is slow, so it is done only for definitions that contain one of them. */
export function schemaFaultsIn(db: Database, names: readonly string[], definitions = definitionsOf(db)): SchemaFault[] {
  const suspects = definitions.filter(({ sql }) => names.some((name) => sql.toLowerCase().includes(name)));
  return [
    ...refusedTimes(definitions),
    ...failingWrites(db, suspects),
    ...missingParents(db),
    ...refusedTimesOfViews(db, definitions),
  ];
}

function refusedTimes(definitions: readonly Definition[]): SchemaFault[] {
  return refusedTimesIn(definitions).map(({ definition: { name, table }, message }) => ({
    key: `time ${name}`,
    table,
    message,
    isRefused: true,
    isWarnedOf: true,
  }));
}

/** Queries can still read such a view. */
function refusedTimesOfViews(db: Database, definitions: readonly Definition[]): SchemaFault[] {
  const views = definitions.filter(({ type, sql }) => type === "view" && timeWordsIn(sql).length > 0);
  const withoutNow = views.length === 0 ? [] : functionsWithoutNow(definitions);
  return views.flatMap((view) => {
    const problem = refusedTimeIn([view], withoutNow);
    if (problem === null) return [];
    const message = `${problem}, unless it only reads; ${adviceOn(view, definitions)}`;
    const refused = timeWordsIn(view.sql).filter(({ called, isZone }) => isZone || withoutNow.includes(called));
    return readersOf(view, definitions).map((reader) => ({
      key: `time ${reader.name} ${view.name}`,
      table: reader.table,
      message,
      isRefused: computesAny(db, reader, refused),
    }));
  });
}

/** SQLite doesn't compute the columns of a view that a trigger leaves out. */
function computesAny(db: Database, reader: Definition, words: readonly TimeWord[]): boolean {
  const verb = verbThatRuns(reader);
  if (verb === undefined || problemOf(db, new WriteGuard(db), verb, reader.table) !== null) return false;
  const text = writeOf(db, verb, reader.table);
  const [functions, strings] = [operandsOf(db, text, "Function"), operandsOf(db, text, "String8")];
  return words.some(({ called, word }) => functions.includes(called) && strings.includes(word));
}

/** The view, and the views and triggers that name it, also by way of each other. */
function readersOf(view: Definition, definitions: readonly Definition[]): Definition[] {
  const readers = new Set([view]);
  const candidates = definitions.filter(({ type }) => type === "view" || type === "trigger");
  for (const { name } of readers)
    for (const other of candidates)
      if ([...wordsOf(other.sql)].map(unquoted).includes(name.toUpperCase())) readers.add(other);
  return [...readers];
}

/** SQLite looks into a trigger or a default only when it compiles a write. */
function failingWrites(db: Database, definitions: readonly Definition[]): SchemaFault[] {
  let guard: WriteGuard | undefined;
  return definitions.flatMap((definition) => {
    const { table } = definition;
    const verb = verbThatRuns(definition);
    const problem = verb === undefined ? null : problemOf(db, (guard ??= new WriteGuard(db)), verb, table);
    if (problem === null) return [];
    const message = `${verb} fails on ${table} (${problem}); correct or drop the trigger or default that causes it`;
    return { key: `${verb} ${table.toLowerCase()}`, table, message, isRefused: true };
  });
}

function verbThatRuns({ type, sql }: Definition): Verb | undefined {
  if (type === "trigger") return [...wordsOf(sql)].find((word): word is Verb => VERBS.includes(word as Verb));
  return type === "table" && /\bDEFAULT\s*\(/i.test(sql) ? "INSERT" : undefined;
}

function problemOf(db: Database, guard: WriteGuard, verb: Verb, table: string): string | null {
  try {
    const text = writeOf(db, verb, table);
    guard.admit(text, []);
    const refused = operandsOf(db, text, "Function").find(isRefusedInWrites);
    return refused === undefined ? null : `${refused}() differs between members`;
  } catch (error) {
    if (codeOf(error) === "SQLITE_ERROR" || error instanceof TypeError) return reasonOf(error);
    throw error;
  }
}

/** The names of the functions, or the strings, in SQLite's program for a statement. */
function operandsOf(db: Database, text: string, wanted: "Function" | "String8"): string[] {
  const steps = db.prepare<[], { opcode: string; p4: string | null }>(`EXPLAIN ${text}`).all();
  return steps.flatMap(({ opcode, p4 }) => (opcode === wanted ? (p4 ?? "").toLowerCase().split("(", 1) : []));
}

/** A write that uses all defaults and triggers of its kind. */
function writeOf(db: Database, verb: Verb, table: string): string {
  if (verb === "INSERT") return `INSERT INTO ${quoted(table)} DEFAULT VALUES`;
  if (verb === "DELETE") return `DELETE FROM ${quoted(table)}`;
  const assignments = storedColumnsOf(db, table).map((column) => `${column} = NULL`);
  return `UPDATE ${quoted(table)} SET ${assignments.join()}`;
}

/** Foreign keys are off during a migration, so no compiled write would show this. */
function missingParents(db: Database): SchemaFault[] {
  const query = `${FOREIGN_KEYS} AND lower(parent) NOT IN (SELECT lower(name) FROM sqlite_schema WHERE type = 'table')`;
  const keys = db.prepare<[], { child: string; parent: string }>(query).all();
  return keys.map(({ child, parent }) => ({
    key: `parent ${child.toLowerCase()}`,
    table: child,
    message: `INSERT fails on ${child}, whose foreign key needs the missing table ${parent}; keep that table, or remove the key`,
    isRefused: true,
  }));
}
