import type { Committed } from "../../base/ports.js";
import { type Scopes, type Tables, type TableVersions, unionOf } from "../../store/queries/table-versions.js";
import type { Database } from "../base/driver.js";
import { isKind } from "../entries/effects.js";
import { RowTracker } from "./row-tracker.js";
import { StatementTables } from "./statement-tables.js";
import type { Execute } from "../statements/execute.js";

/** Notes in `versions` which tables followed queries read, and which ones applied entries write. */
export class TableTracker {
  /** Made when a query is first followed with this schema, and only with `pureQueries`. */
  rows: RowTracker | null = null;
  private db: Database | null = null;
  /** Made when a query is first followed with this schema and connection. */
  private statements: StatementTables | null = null;

  constructor(readonly versions: TableVersions) {}

  /** @param db null before the changeover, when the log doesn't say what is written. */
  connect(db: Database | null): void {
    this.db = db;
    if (db !== null) this.rows?.moveTo(db);
    this.statements = null;
  }

  /** Call it when the schema or the whole database changes, or is closed. */
  invalidateAll(): void {
    this.statements = null;
    this.rows = null;
    this.versions.noteWritten(null);
  }

  /** Wraps what runs the statements of queries. A query may catch an error, whose cause any write may remove. */
  tracking(read: Execute): Execute {
    return (text, values, shape) => {
      if (!this.versions.isTracking) return read(text, values, shape);
      let scopes: Scopes = null;
      try {
        const executed = read(text, values, shape);
        scopes = this.scopesRead(text, values);
        return executed;
      } finally {
        this.versions.noteRead(scopes);
      }
    };
  }

  /** Every statement counts: one that has failed or changed no row may still have written, as through a trigger. */
  noteApplied(batch: readonly Committed<unknown>[]): void {
    if (isKind("migration", batch.at(-1)?.command)) return this.invalidateAll();
    if (this.db === null || this.versions.watchers.size === 0) {
      this.rows?.forgetFilters();
      return this.versions.noteWritten(null);
    }
    const written = new Set<Scopes>();
    if (this.rows !== null) written.add(this.rows.takeWrittenKeys());
    for (const { command } of batch) {
      if (!isKind("effect", command)) continue;
      for (const write of command.writes) {
        const [text, values] = write;
        if (text < 0) continue;
        const tables = this.tablesOf("written", command.texts[text] as string, values);
        written.add(tables);
        if (this.rows !== null && tables !== null) written.add(this.rows.unknownRowsIn(write, tables));
      }
    }
    this.versions.noteWritten(unionOf(written));
  }

  private scopesRead(text: string, values: readonly unknown[]): Scopes {
    const tables = this.tablesOf("read", text, values);
    if (tables === null || this.db === null || !this.versions.arePure) return tables;
    const scopes = (this.rows ??= new RowTracker(this.db)).scopesRead(text, values, tables);
    return this.versions.hasRoomFor(scopes) ? scopes : tables;
  }

  private tablesOf(use: "read" | "written", text: string, values: readonly unknown[]): Tables {
    if (this.db === null) return null;
    try {
      return (this.statements ??= new StatementTables(this.db)).footprintOf(text, values)[use];
    } catch {
      return null; // "all tables" is always right; an entry that was rolled back may not even fit this schema
    }
  }
}
