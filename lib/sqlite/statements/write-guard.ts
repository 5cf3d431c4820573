/** Keeps statements out of the log that would write other rows on other members. Only trials ask. */
import type { Database } from "../base/driver.js";
import { withKind } from "../../store/exceptions.js";
import { inexactCallIn, unquoted } from "../text/schema.js";
import { quoted, wordsOf } from "../text/syntax.js";
import { Explainer, type TableUse } from "./explain.js";

const LARGEST_ROWID = "9223372036854775807";
const WITH_ROWIDS = `SELECT name FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'shadow') AND NOT wr`;

/** The virtual tables that describe the file or the connection, rather than the schema or what a migration has set. */
const ABOUT_FILE = /^(DBSTAT$|PRAGMA_(?!TABLE_|INDEX_|FOREIGN_KEY|USER_VERSION|APPLICATION_ID))/;

/** Knows one schema. */
export class WriteGuard {
  readonly explainer: Explainer;

  constructor(private readonly db: Database) {
    this.explainer = new Explainer(db);
  }

  /**
   * @returns the check that must follow each run of the statement.
   * @throws if the statement uses a table whose rows differ between members, or calls an inexact function.
   */
  admit(text: string, values: readonly unknown[], isInMigration = false): () => void {
    const inexact = isInMigration ? null : inexactCallIn(text); // `Trial.migrate` judges a migration as a whole
    if (inexact !== null) throw new TypeError(`in a writing statement, ${inexact}`);
    const { explainer } = this;
    const use = explainer.useOf(text, values);
    const local =
      [...use.written, ...use.read, ...use.cleared].find((table) => explainer.isInternal(table))?.name ??
      (use.virtual.length > 0 ? this.localVirtualIn(text, use, isInMigration) : undefined);
    if (local !== undefined)
      throw new TypeError(
        `a writing statement can't use ${local.toLowerCase()}; read it first, and pass on the values`,
      );
    // A virtual table keeps its rows in shadow tables, which the program doesn't name.
    const shadows = use.writesVirtual ? explainer.tables.filter(({ type }) => type === "shadow") : [];
    const names = [...use.written, ...shadows].flatMap(({ name, hasRowids }) => (hasRowids === 1 ? [name] : []));
    return rowidCheckOf(this.db, addsNoRowids(text, use) ? [] : [...new Set(names)]);
  }

  /** `ANALYZE` and the like read every table, and change none. */
  admitInMigration(text: string): void {
    const [first = ""] = wordsOf(text);
    if (["INSERT", "REPLACE", "UPDATE", "DELETE", "WITH", "CREATE"].includes(first)) this.admit(text, [], true);
  }

  private localVirtualIn(text: string, use: TableUse, maySeeSchema: boolean): string | undefined {
    const isLocal = (name: string): boolean => name === "DBSTAT" || (name.startsWith("PRAGMA_") && !maySeeSchema);
    for (const word of wordsOf(text)) if (!word.startsWith("'") && isLocal(unquoted(word))) return unquoted(word);
    return this.tablesAboutFileIn(use).find(isLocal);
  }

  private tablesAboutFileIn(use: TableUse): string[] {
    const modules = this.db.prepare<[], string>("SELECT upper(name) FROM pragma_module_list").pluck().all();
    return modules.filter((name) => ABOUT_FILE.test(name) && this.explainer.readsVirtual(use, name));
  }
}

/** After the largest rowid, SQLite chooses random ones. */
export function rowidCheckOf(db: Database, tables = db.prepare<[], string>(WITH_ROWIDS).pluck().all()): () => void {
  if (tables.length === 0) return () => undefined;
  const lookUp = (table: string): string => `SELECT 1 FROM ${quoted(table)} WHERE _rowid_ = ${LARGEST_ROWID}`;
  const cases = tables.map((table, at) => `WHEN EXISTS (${lookUp(table)}) THEN ${at}`);
  const firstFull = db.prepare<[], number | null>(`SELECT CASE ${cases.join(" ")} END`).pluck();
  return () => {
    const table = tables[firstFull.get() ?? -1];
    if (table !== undefined)
      throw withKind(
        new RangeError(`the id ${LARGEST_ROWID} in ${table} leaves no id for later rows; use a smaller one`),
        "limit",
      );
  };
}

function addsNoRowids(text: string, { mayAssignRowid, runsTriggers, writesVirtual }: TableUse): boolean {
  const [first] = wordsOf(text);
  return (first === "UPDATE" || first === "DELETE") && !mayAssignRowid && !runsTriggers && !writesVirtual;
}
