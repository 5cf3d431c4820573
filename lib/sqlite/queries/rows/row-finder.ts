/**
 * Finds the rows of a write by reading before and after it. A temporary trigger or an added `RETURNING` would be simpler,
 * but could change the plan of the write on this member alone, and so its result.
 */
import type { Database } from "../../base/driver.js";
import { quoted } from "../../text/syntax.js";
import type { CatalogTable } from "./catalog.js";
import { valueOf } from "./clauses.js";
import type { Constants, WriteTarget } from "./write-target.js";

export type Rowids = readonly bigint[];

interface FoundRows {
  /** The existing rows that the write may change or delete. */
  readonly before: Rowids;
  /**
   * Call it after a write that has changed rows. Returns where these are now, or null if that is not certain. If one of
   * them doesn't exist, the write has changed a rowid, and they are not certain either.
   */
  after(changes: number): Rowids | null;
}

/** Call it just before the write. Returns null if the rows are unknown. */
export type RowFinder = (values: readonly unknown[]) => FoundRows | null;

/** Returns null for more than `MAX_ROWS`. */
type Selector = (values: unknown[]) => Rowids | null;

type Step = { readonly opcode: string } & Readonly<Record<"addr" | "p1" | "p2", number>>;

const MAX_ROWS = 256;

export function rowFinderOf(db: Database, text: string, parameters: number, target: WriteTarget): RowFinder {
  if (isWrittenIndirectly(db, text, parameters, target.table)) return () => null;
  if (target.kind === "insertOne") {
    const noStatement = db.prepare("SELECT 1").safeIntegers(); // the driver tells the last rowid after any `run`
    return () => ({ before: [], after: () => [noStatement.run().lastInsertRowid as bigint] });
  }
  if (target.kind === "insertMany") return appendedRowFinder(db, target.table);
  const select = selectorOf(db, target.table, target.where);
  if (target.kind === "upsert") return upsertedRowFinder(select, target.rows);
  return (values) => {
    const before = select(target.constants.map((constant) => valueOf(constant, values)));
    return before === null ? null : { before, after: () => (target.kind === "update" ? before : []) };
  };
}

/** True if a trigger or a foreign key may write the table. `EXPLAIN` lists their programs after the main one. */
function isWrittenIndirectly(db: Database, text: string, parameters: number, { rootPages }: CatalogTable): boolean {
  const steps = db.prepare<unknown[], Step>(`EXPLAIN ${text}`).iterate(Array<null>(parameters).fill(null));
  let programs = 0;
  for (const { addr, opcode, p1, p2 } of steps) {
    if (addr === 0) programs += 1;
    const isWrite = opcode === "OpenWrite" || opcode === "Clear";
    if (programs > 1 && isWrite && rootPages.includes(opcode === "Clear" ? p1 : p2)) return true;
  }
  return false;
}

/** New rows get rowids above all others, unless the statement chooses them. */
function appendedRowFinder(db: Database, table: CatalogTable): RowFinder {
  const highest = db
    .prepare(`SELECT max(_rowid_) FROM ${quoted(table.name)}`)
    .pluck()
    .safeIntegers();
  const selectAbove = selectorOf(db, table, "_rowid_ > ?");
  return () => {
    const rowid = highest.get() ?? 0;
    const after = (changes: number): Rowids | null => {
      const rowids = selectAbove([rowid]);
      return rowids?.length === changes ? rowids : null;
    };
    return { before: [], after };
  };
}

/** Looks each row up alone. For an `OR` of them, SQLite scans the table if that was small at its last `ANALYZE`. */
function upsertedRowFinder(select: Selector, rows: readonly Constants[]): RowFinder {
  if (rows.length > MAX_ROWS) return () => null;
  return (values) => {
    const keys = rows.map((row) => row.map((constant) => valueOf(constant, values)));
    const find = (): Rowids => keys.flatMap((key) => select(key) ?? []); // a conflict target is unique
    const before = find();
    const after = (): Rowids | null => {
      const rowids = new Set(find());
      return rowids.size === rows.length && before.every((rowid) => rowids.has(rowid)) ? [...rowids] : null;
    };
    return { before, after };
  };
}

function selectorOf(db: Database, { name }: CatalogTable, where: string): Selector {
  const text = `SELECT _rowid_ FROM ${quoted(name)} WHERE ${where} LIMIT ${MAX_ROWS + 1}`;
  const statement = db.prepare<unknown[], bigint>(text).pluck().safeIntegers();
  return (values) => {
    const rowids = statement.all(values);
    return rowids.length > MAX_ROWS ? null : rowids;
  };
}
