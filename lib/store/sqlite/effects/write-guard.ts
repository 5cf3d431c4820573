/** Keeps statements out of the log that would write other rows on other members. Only trials ask. */
import type { Statement } from "better-sqlite3";
import type { Database } from "../driver.js";
import { reservedTablesOf } from "../own-tables.js";
import { unquoted } from "../schema.js";
import { quoted, wordsOf } from "../syntax.js";

const LARGEST_ROWID = "9223372036854775807";

/** The virtual tables that describe the file or the connection, rather than the schema or what a migration has set. */
const ABOUT_FILE = /^(DBSTAT$|PRAGMA_(?!TABLE_|INDEX_|FOREIGN_KEY|USER_VERSION|APPLICATION_ID))/;

interface Table {
  readonly name: string;
  readonly type: string;
  readonly hasRowids: number;
}

/** One instruction of SQLite's program for a statement. */
type Step = { readonly opcode: string; readonly p4: string | null } & Readonly<
  Record<"p1" | "p2" | "p3" | "p5", number>
>;

/** The flag of `p5` which says that `p2` is a register, and no page. */
const P2_IS_REGISTER = 0x10;

/** Knows one schema. */
export class WriteGuard {
  /** By the root page of the table, and of each of its indexes. */
  private readonly tables: ReadonlyMap<number, Table>;
  private readonly reserved: readonly string[];

  constructor(private readonly db: Database) {
    const query = `
      SELECT rootpage AS page, list.name, list.type, NOT wr AS hasRowids
      FROM sqlite_schema JOIN pragma_table_list AS list ON list.name = tbl_name AND schema = 'main' WHERE rootpage > 0`;
    const rows = db.prepare<[], Table & { page: number }>(query).all();
    this.reserved = reservedTablesOf(db);
    this.tables = new Map(rows.map((row) => [row.page, row]));
  }

  /**
   * SQLite's program for a statement names all tables that it uses, also through triggers and views.
   * @returns the check that must follow each run of the statement.
   * @throws if the statement uses a table whose rows differ between members.
   */
  admit(text: string, values: readonly unknown[], maySeeSchema = false): () => void {
    const steps = this.db.prepare<unknown[], Step>(`EXPLAIN ${text}`).all(...values);
    const tablesOf = (name: string, page: "p1" | "p2" = "p2"): Table[] =>
      steps.flatMap((step) => (step.opcode === name && !isOfNewTable(step) ? (this.tables.get(step[page]) ?? []) : []));
    const has = (name: string): boolean => steps.some(({ opcode }) => opcode === name);
    const written = tablesOf("OpenWrite");
    const used = [...written, ...tablesOf("OpenRead"), ...tablesOf("Clear", "p1")];
    const words = has("VOpen") ? [...wordsOf(text)].filter((word) => !word.startsWith("'")).map(unquoted) : [];
    const virtual = has("VOpen") ? [...words, ...this.tablesAboutFileIn(steps)] : [];
    const local =
      used.find(({ name, type }) => this.reserved.includes(name) || type === "shadow")?.name ??
      virtual.find((name) => name === "DBSTAT" || (name.startsWith("PRAGMA_") && !maySeeSchema));
    if (local !== undefined)
      throw new TypeError(
        `a writing statement can't use ${local.toLowerCase()}; read it first, and pass on the values`,
      );
    // A virtual table keeps its rows in shadow tables, which the program doesn't name.
    if (has("VUpdate")) written.push(...[...this.tables.values()].filter(({ type }) => type === "shadow"));
    return this.rowidCheckOf(written);
  }

  /** `ANALYZE` and the like read every table, and change none. */
  admitInMigration(text: string): void {
    const [first = ""] = wordsOf(text);
    if (["INSERT", "REPLACE", "UPDATE", "DELETE", "WITH", "CREATE"].includes(first)) this.admit(text, [], true);
  }

  /** After the largest rowid, SQLite chooses random ones. */
  rowidCheckOf(tables: readonly Table[] = [...this.tables.values()]): () => void {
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

  /** Finds them also behind a view, a trigger or single quotes. The program has only the address of a virtual table. */
  private tablesAboutFileIn(steps: readonly Step[]): string[] {
    const modules = this.db.prepare<[], string>("SELECT upper(name) FROM pragma_module_list").pluck().all();
    const programOf = (name: string): Step[] => this.db.prepare<[], Step>(`EXPLAIN SELECT 1 FROM ${name}`).all();
    const isOpened = ({ opcode, p4 }: Step): boolean => opcode === "VOpen" && steps.some((step) => step.p4 === p4);
    return modules.filter((name) => ABOUT_FILE.test(name) && programOf(name).some(isOpened));
  }
}

/** True if the step opens a temporary table, or one that the statement itself creates. */
function isOfNewTable({ opcode, p3, p5 }: Step): boolean {
  return opcode.startsWith("Open") && (p3 !== 0 || (p5 & P2_IS_REGISTER) !== 0);
}
