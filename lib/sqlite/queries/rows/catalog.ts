import type { Database } from "../../base/driver.js";
import { wordsOf } from "../../text/syntax.js";
import { folded } from "./clauses.js";

/** An ordinary table: no view, and no virtual table. */
export interface CatalogTable {
  readonly name: string;
  /** Folded. */
  readonly columns: readonly string[];
  /** Of the table and its indexes. */
  readonly rootPages: readonly number[];
  /** True if `_rowid_` identifies a row. */
  readonly hasRowids: boolean;
  /** True if a constraint deletes the rows that conflict with a write. */
  readonly replacesOnConflict: boolean;
  /** True if an index may compare texts differently from its column. */
  readonly hasCollations: boolean;
}

/** By their folded names. */
export type Catalog = ReadonlyMap<string, CatalogTable>;

export function catalogOf(db: Database): Catalog {
  const tables = db.prepare<[], { name: string; wr: number }>(
    "SELECT name, wr FROM pragma_table_list WHERE schema = 'main' AND type = 'table'",
  );
  const columnsOf = db.prepare<[string], string>("SELECT name FROM pragma_table_xinfo(?)").pluck();
  const treesOf = db.prepare<[string], { rootpage: number; sql: string | null }>(
    "SELECT rootpage, sql FROM sqlite_schema WHERE tbl_name = ? COLLATE NOCASE AND rootpage > 0",
  );
  const catalog = new Map<string, CatalogTable>();
  for (const { name, wr } of tables.all()) {
    const [columns, trees] = [columnsOf.all(name).map(folded), treesOf.all(name)];
    const words = trees.flatMap(({ sql }) => [...wordsOf(sql ?? "")]);
    catalog.set(folded(name), {
      name,
      columns,
      rootPages: trees.map(({ rootpage }) => rootpage),
      hasRowids: wr === 0 && !columns.includes("_ROWID_"),
      replacesOnConflict: words.some((word, at) => word === "CONFLICT" && words[at + 1] === "REPLACE"),
      hasCollations: words.includes("COLLATE"),
    });
  }
  return catalog;
}
