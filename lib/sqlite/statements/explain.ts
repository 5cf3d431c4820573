/** SQLite's program for a statement names all tables that it uses, also through views, triggers and foreign keys. */
import type { Database } from "../base/driver.js";
import { reservedTablesOf } from "../file/own-tables.js";

export interface Table {
  readonly name: string;
  readonly type: string;
  readonly hasRowids: number;
}

export interface TableUse {
  readonly read: readonly Table[];
  readonly written: readonly Table[];
  /** Emptied at once, by a `DELETE` without a condition. */
  readonly cleared: readonly Table[];
  /** True if it reads a table that the schema doesn't list, such as `sqlite_schema` itself. */
  readonly readsUnlisted: boolean;
  /** The virtual tables that it reads. The program has only their addresses; see `Explainer.readsVirtual`. */
  readonly virtual: readonly (string | null)[];
  readonly writesVirtual: boolean;
  /** The actions of foreign keys count as triggers. */
  readonly runsTriggers: boolean;
  /** True if it looks for violations of a foreign key that its write resolves, as an insert into a parent table does. */
  readonly maySatisfyForeignKey: boolean;
  /** False if it uses no expression as a rowid, as `SET id = …` does. */
  readonly mayAssignRowid: boolean;
}

/** One instruction of a program. */
type Step = { readonly opcode: string; readonly p4: string | null } & Readonly<
  Record<"p1" | "p2" | "p3" | "p5", number>
>;

/** The flag of `p5` which says that `p2` is a register, and no page. */
const P2_IS_REGISTER = 0x10;

const ON_TABLES: ReadonlySet<string> = new Set(["OpenRead", "ReopenIdx", "OpenWrite", "Clear", "VOpen", "VUpdate"]);

/** Knows one schema on one connection. It reads the schema late, because the next migration may come first. */
export class Explainer {
  private pages: ReadonlyMap<number, Table> | undefined;
  private reserved: readonly string[] | undefined;

  constructor(private readonly db: Database) {}

  /** May name a table several times. */
  get tables(): Table[] {
    return [...this.byPage.values()];
  }

  /** True for the tables of rxraft, and for those in which a virtual table keeps its rows. */
  isInternal({ name, type }: Table): boolean {
    return (this.reserved ??= reservedTablesOf(this.db)).includes(name) || type === "shadow";
  }

  useOf(text: string, values: readonly unknown[] = []): TableUse {
    const { steps, allOpcodes } = this.programOf(text, values);
    const stepsOf = (...opcodes: string[]): Step[] => steps.filter(({ opcode }) => opcodes.includes(opcode));
    const tablesOf = (some: readonly Step[], page: "p1" | "p2"): Table[] =>
      some.flatMap((step) => (isOfNewTable(step) ? [] : (this.byPage.get(step[page]) ?? [])));
    const reads = stepsOf("OpenRead", "ReopenIdx");
    const read = tablesOf(reads, "p2");
    return {
      read,
      written: tablesOf(stepsOf("OpenWrite"), "p2"),
      cleared: tablesOf(stepsOf("Clear"), "p1"),
      readsUnlisted: read.length < reads.length,
      virtual: [...new Set(stepsOf("VOpen").map(({ p4 }) => p4))],
      writesVirtual: stepsOf("VUpdate").length > 0,
      runsTriggers: allOpcodes.has("Program"),
      maySatisfyForeignKey: allOpcodes.has("FkIfZero"),
      mayAssignRowid: allOpcodes.has("MustBeInt"),
    };
  }

  /** Finds the table of this name also behind a view, a trigger or single quotes. */
  readsVirtual({ virtual }: TableUse, name: string): boolean {
    return virtual.length > 0 && this.useOf(`SELECT 1 FROM ${name}`).virtual.some((each) => virtual.includes(each));
  }

  /** By the root page of the table, and of each of its indexes. */
  private get byPage(): ReadonlyMap<number, Table> {
    if (this.pages !== undefined) return this.pages;
    const query = `
      SELECT rootpage AS page, list.name, list.type, NOT wr AS hasRowids
      FROM sqlite_schema JOIN pragma_table_list AS list ON list.name = tbl_name AND schema = 'main' WHERE rootpage > 0`;
    const rows = this.db.prepare<[], Table & { page: number }>(query).all();
    return (this.pages = new Map(rows.map((row) => [row.page, row])));
  }

  /** Keeps only the steps on tables, and each once, because the program of a long statement has millions of steps. */
  private programOf(text: string, values: readonly unknown[]): { steps: Step[]; allOpcodes: Set<string> } {
    const allOpcodes = new Set<string>();
    const steps = new Map<string, Step>();
    for (const step of this.db.prepare<unknown[], Step>(`EXPLAIN ${text}`).iterate(...values)) {
      const { opcode, p1, p2, p3, p4, p5 } = step;
      allOpcodes.add(opcode);
      // Except in `Clear`, `p1` only numbers a cursor.
      if (ON_TABLES.has(opcode)) steps.set([opcode, opcode === "Clear" ? p1 : p2, p3, p4, p5].join(), step);
    }
    return { steps: [...steps.values()], allOpcodes };
  }
}

/** True if the step opens a temporary table, or one that the statement itself creates. */
function isOfNewTable({ opcode, p3, p5 }: Step): boolean {
  return opcode !== "Clear" && (p3 !== 0 || (p5 & P2_IS_REGISTER) !== 0);
}
