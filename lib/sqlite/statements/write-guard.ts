/** Keeps statements out of the log that would write other rows on other members. Only trials ask. */
import type { Statement } from "better-sqlite3";
import type { Database } from "../base/driver.js";
import { inexactCallIn, unquoted } from "../text/schema.js";
import { quoted, wordsOf } from "../text/syntax.js";
import { Explainer, type Table, type TableUse } from "./explain.js";

const LARGEST_ROWID = "9223372036854775807";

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
    return this.rowidCheckOf(addsNoRowids(text, use) ? [] : [...use.written, ...shadows]);
  }

  /** `ANALYZE` and the like read every table, and change none. */
  admitInMigration(text: string): void {
    const [first = ""] = wordsOf(text);
    if (["INSERT", "REPLACE", "UPDATE", "DELETE", "WITH", "CREATE"].includes(first)) this.admit(text, [], true);
  }

  /** After the largest rowid, SQLite chooses random ones. */
  rowidCheckOf(tables: readonly Table[] = this.explainer.tables): () => void {
    const names = new Set(tables.flatMap(({ name, hasRowids }) => (hasRowids === 1 ? [name] : [])));
    const lookUp = (name: string): Statement =>
      this.db.prepare(`SELECT 1 FROM ${quoted(name)} WHERE _rowid_ = ${LARGEST_ROWID}`);
    const lookUps = [...names].map((name) => [name, lookUp(name)] as const);
    return () => {
      for (const [name, statement] of lookUps)
        if (statement.get() !== undefined)
          throw new RangeError(`the id ${LARGEST_ROWID} in ${name} leaves no id for later rows; use a smaller one`);
    };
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

function addsNoRowids(text: string, { mayAssignRowid, runsTriggers, writesVirtual }: TableUse): boolean {
  const [first] = wordsOf(text);
  return (first === "UPDATE" || first === "DELETE") && !mayAssignRowid && !runsTriggers && !writesVirtual;
}
