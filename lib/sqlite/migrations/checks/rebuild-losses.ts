/** Finds the indexes and triggers that a table rebuild drops by accident. Only trials ask. */
import type { Database } from "../../base/driver.js";
import { type Definition, definitionsOf, unquoted } from "../../text/schema.js";
import { beginningOf, hasWord, statementsOf, wordsOf } from "../../text/syntax.js";
import type { Hazard } from "./schema-faults.js";

interface Index {
  readonly name: string;
  readonly isUnique: boolean;
  /** An expression has the name "". */
  readonly columns: readonly string[];
}

interface Table {
  readonly columns: readonly string[];
  readonly indexes: readonly Index[];
}

/** The keys of `tables` and the names of columns are in capitals, like the words of `wordsOf`. */
interface Schema {
  readonly definitions: readonly Definition[];
  /** The tables that the migration names, and the views. */
  readonly tables: ReadonlyMap<string, Table>;
}

/** Make it before the migration runs. */
export class RebuildLosses {
  /** Null if the migration drops no table and no view. */
  private readonly before: Schema | null;

  constructor(
    private readonly db: Database,
    private readonly text: string,
    private readonly laterMigrations: readonly string[],
  ) {
    const mayRebuild = /\bdrop\b/i.test(text) && ["TABLE", "VIEW"].some((type) => droppedBy(text, type).length > 0);
    this.before = mayRebuild ? schemaOf(db, text) : null;
  }

  /** Call it right after the migration. The loss of an index that is not unique only slows queries down. */
  check(): Hazard[] {
    const { before } = this;
    if (before === null) return [];
    const after = schemaOf(this.db, this.text);
    const lost = before.definitions.filter((each) => isLost(each, before, after) && !this.isHandled(each));
    if (lost.length === 0) return [];
    const names = lost.map(({ type, name, table }) => `the ${type} ${name} of ${table}`).join(" and ");
    const message = `the schema lacks ${names}, because a rebuild drops the indexes and triggers of the old table. Create each again, or confirm its removal with DROP INDEX IF EXISTS or DROP TRIGGER IF EXISTS`;
    return [{ message, isRefused: lost.some(({ sql }) => !sql.startsWith("CREATE INDEX")) }];
  }

  private isHandled({ type, name }: Definition): boolean {
    const wanted = name.toUpperCase();
    if (droppedBy(this.text, type.toUpperCase()).includes(wanted)) return true;
    return this.laterMigrations.some((text) => mentions(text, [wanted]));
  }
}

/** True for an index or a trigger that is gone or no longer unique, although it would still work, and nothing has taken its place. */
function isLost(definition: Definition, before: Schema, after: Schema): boolean {
  const table = definition.table.toUpperCase();
  const [old, rebuilt] = [before.tables.get(table), after.tables.get(table)];
  if (old === undefined || rebuilt === undefined) return false;
  const isUniqueIn = ({ indexes }: Table): boolean =>
    indexes.some((each) => each.name === definition.name && each.isUnique);
  if (has(after, definition) && (!isUniqueIn(old) || isUniqueIn(rebuilt))) return false;
  const removed = [
    ...old.columns.filter((column) => !rebuilt.columns.includes(column)),
    ...before.definitions
      .filter((each) => (each.type === "table" || each.type === "view") && !has(after, each))
      .map(({ name }) => name.toUpperCase()),
  ];
  if (mentions(definition.sql, removed)) return false;
  if (definition.type === "index") {
    const index = old.indexes.find(({ name }) => name === definition.name);
    const candidates = rebuilt.indexes.filter(({ name }) => !has(before, { type: "index", name }));
    return index !== undefined && !candidates.some((other) => replaces(other, index));
  }
  const newTriggers = after.definitions.filter((each) => each.type === "trigger" && !has(before, each));
  return !newTriggers.some((each) => each.table.toUpperCase() === table && verbOf(each) === verbOf(definition));
}

function has({ definitions }: Schema, { type, name }: Pick<Definition, "type" | "name">): boolean {
  return definitions.some((each) => each.type === type && each.name.toUpperCase() === name.toUpperCase());
}

function mentions(sql: string, names: readonly string[]): boolean {
  return hasWord(sql, (word) => names.includes(unquoted(word)));
}

function replaces(other: Index, old: Index): boolean {
  if (!old.isUnique) return old.columns.every((column, at) => other.columns[at] === column);
  return other.isUnique && other.columns.length > 0 && other.columns.every((column) => old.columns.includes(column));
}

function verbOf(trigger: Definition): string | undefined {
  return [...wordsOf(trigger.sql)].find((word) => ["INSERT", "UPDATE", "DELETE"].includes(word));
}

function droppedBy(migration: string, type: string): string[] {
  return statementsOf(migration)
    .filter((statement) => beginningOf(statement).startsWith(`DROP ${type} `))
    .map((statement) => unquoted([...wordsOf(statement)].at(-1) ?? ""));
}

function schemaOf(db: Database, migration: string): Schema {
  const definitions = definitionsOf(db);
  const text = migration.toUpperCase();
  // A virtual table has neither indexes nor triggers, and asking for its columns may fail.
  const tables = definitions.filter(
    ({ name, sql }) => sql.startsWith("CREATE TABLE") && text.includes(name.toUpperCase()),
  );
  const shapes = new Map(tables.map(({ name }) => [name.toUpperCase(), tableOf(db, name)]));
  for (const { type, name } of definitions)
    if (type === "view") shapes.set(name.toUpperCase(), { columns: [], indexes: [] }); // it may have triggers
  return { definitions, tables: shapes };
}

function tableOf(db: Database, table: string): Table {
  const namesIn = (source: string, of: string): string[] =>
    db
      .prepare<[string], string | null>(`SELECT name FROM ${source}`)
      .pluck()
      .all(of)
      .map((name) => name?.toUpperCase() ?? "");
  const indexes = db
    .prepare<[string], { name: string; unique: number }>("SELECT * FROM pragma_index_list(?)")
    .all(table)
    .map(({ name, unique }) => ({ name, isUnique: Boolean(unique), columns: namesIn("pragma_index_info(?)", name) }));
  // An INTEGER PRIMARY KEY is not in the list of indexes.
  const key = { name: "", isUnique: true, columns: namesIn("pragma_table_info(?) WHERE pk > 0 ORDER BY pk", table) };
  return { columns: namesIn("pragma_table_xinfo(?)", table), indexes: [...indexes, key] };
}
