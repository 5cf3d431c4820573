import type { Tables } from "../../store/queries/table-versions.js";
import type { Database } from "../base/driver.js";
import { wordsOf } from "../text/syntax.js";
import { Explainer, type Table } from "../statements/explain.js";
import { StatementCache } from "../statements/execute.js";

type Footprint = Readonly<Record<"read" | "written", Tables>>;

const UNKNOWN: Footprint = { read: null, written: null };

/** The virtual tables whose rows depend on their arguments alone. */
const TABLE_FUNCTIONS = ["json_each", "json_tree"];

/** The tables at which a write may go on to other tables. */
const WITH_SIDE_EFFECTS = `
  SELECT tbl_name FROM sqlite_schema WHERE type = 'trigger' AND name <> 'raft_guard'
  UNION SELECT keys."table" FROM sqlite_schema AS s, pragma_foreign_key_list(s.name) AS keys WHERE s.type = 'table'`;

/**
 * Says which tables a statement may read or write, whatever its values. Knows one schema on one connection. Virtual and
 * internal tables change without a logged statement that names them, so their readers count as reading all tables.
 */
export class StatementTables {
  private readonly explainer: Explainer;
  private readonly cache = new StatementCache<{ footprint?: Footprint }>(() => ({}));
  /** Those of `TABLE_FUNCTIONS` that no table or view of the application hides. */
  private readonly functions: readonly string[];
  /** True if a trigger or a foreign key hangs on an internal table, so that any table may change unnoticed. */
  private readonly hasHiddenWrites: boolean;

  constructor(db: Database) {
    const explainer = (this.explainer = new Explainer(db));
    const namesIn = (query: string): Set<string> =>
      new Set(
        db
          .prepare<[], string>(query)
          .pluck()
          .all()
          .map((name) => name.toLowerCase()),
      );
    const declared = namesIn("SELECT name FROM sqlite_schema");
    const sources = namesIn(WITH_SIDE_EFFECTS);
    this.functions = TABLE_FUNCTIONS.filter((name) => !declared.has(name));
    this.hasHiddenWrites = explainer.tables.some(
      (table) => explainer.isInternal(table) && sources.has(table.name.toLowerCase()),
    );
  }

  footprintOf(text: string, values: readonly unknown[]): Footprint {
    return (this.cache.get(text).footprint ??= this.explain(text, values));
  }

  private explain(text: string, values: readonly unknown[]): Footprint {
    const { explainer } = this;
    const [first] = wordsOf(text);
    if (this.hasHiddenWrites || first === "EXPLAIN") return UNKNOWN;
    const use = explainer.useOf(text, values.map(nulled));
    const functions = this.functions.filter((name) => explainer.readsVirtual(use, name));
    const mayReadAll =
      use.readsUnlisted ||
      use.virtual.length > functions.length ||
      use.read.some((table) => explainer.isInternal(table));
    return { read: mayReadAll ? null : namesOf(use.read), written: namesOf([...use.written, ...use.cleared]) };
  }
}

/**
 * SQLite plans for the bound values: one that matches a partial unique index lets it drop a whole `LEFT JOIN`. It takes
 * null as "not bound yet", and then makes the plan that is right for all values.
 */
function nulled(value: unknown): unknown {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return null;
  return Object.fromEntries(Object.keys(value).map((name) => [name, null]));
}

function namesOf(tables: readonly Table[]): string[] {
  return [...new Set(tables.map(({ name }) => name))];
}
