import type { Statement } from "better-sqlite3";
import type { RowKey, Scope } from "../../store/queries/table-versions.js";
import { codeOf, type Database } from "../base/driver.js";
import { isNamedValues } from "../text/lexemes.js";
import { catalogOf } from "./rows/catalog.js";
import { valueOf } from "./rows/clauses.js";
import { type ReadFilter, readFiltersOf } from "./rows/read-filters.js";
import { type RowFinder, rowFinderOf, type Rowids } from "./rows/row-finder.js";
import { keyOfRow, keysOfFilter, seedOf } from "./rows/row-keys.js";
import { type WriteTarget, writeTargetOf } from "./rows/write-target.js";
import { quoted } from "../text/syntax.js";
import type { Write, WriteOutcome } from "../entries/effects.js";
import { OF_THE_DATA } from "../statements/recording.js";
import { StatementCache } from "../statements/execute.js";

/** How followed queries filter one table. */
interface Watched {
  /** By the names of their columns. */
  readonly filters: Map<string, { readonly seed: number; readonly width: number }>;
  /** Those of all filters, one after the other. */
  readonly columns: string[];
  /** Selects these columns of one row, unless a value is too long. */
  lookUp: Statement<[bigint], unknown[]> | null;
}

/** What is worked out once for each schema and connection. */
interface Plans {
  readonly reads: StatementCache<readonly ReadFilter[]>;
  readonly writes: StatementCache<{ readonly target: WriteTarget | null; finder?: RowFinder }>;
}

/** Each costs a hash for every written row. */
const MAX_FILTERS_OF_TABLE = 16;
/** A short statement can write a value that would not fit into the heap, so a row with a longer one is not read. */
const MAX_VALUE_BYTES = 4_096;

/**
 * Narrows the tables of statements to rows, for `pureQueries`. A query that filters a table depends on the row keys of its
 * filter, and on `unknownRowsOf` that table. A write notes the keys that its rows have before and after it, or else
 * `unknownRowsOf`. Knows one schema.
 */
export class RowTracker {
  private plans: Plans | null = null;
  private readonly watched = new Map<string, Watched>();
  private readonly writtenKeys = new Set<RowKey>();
  /** The table whose rows a write has put into `writtenKeys`. */
  private readonly narrowed = new WeakMap<Write, string>();

  constructor(private db: Database) {}

  /** Goes on with a new connection to the same rows. */
  moveTo(db: Database): void {
    this.db = db;
    this.plans = null;
    for (const watched of this.watched.values()) watched.lookUp = null;
  }

  /** Writes cost nothing afterwards. The caller must invalidate all read sets, because they rely on these filters. */
  forgetFilters(): void {
    if (this.watched.size === 0) return;
    this.watched.clear();
    this.writtenKeys.clear();
  }

  /** @param tables all that the statement reads. */
  scopesRead(text: string, values: readonly unknown[], tables: readonly string[]): readonly Scope[] {
    if (values.some(isNamedValues)) return tables;
    const filters = this.orUnknown(() => this.planned.reads.get(text)) ?? [];
    const scopes: Scope[] = [];
    for (const table of tables) {
      const keys = filters.filter((each) => each.table === table).map((each) => this.watch(each, values));
      if (keys.length > 0 && keys.every((each) => each !== null)) scopes.push(unknownRowsOf(table), ...keys.flat());
      else scopes.push(table);
    }
    return scopes;
  }

  /** Call it just before a write is applied, and its result just afterwards. */
  beforeWrite(text: string, write: Write): ((outcome: WriteOutcome) => void) | null {
    const [, values] = write;
    this.narrowed.delete(write); // a batch may run again after a rollback
    if (this.watched.size === 0 || values.some(isNamedValues)) return null;
    return this.orUnknown(() => {
      const plan = this.planned.writes.get(text);
      if (plan.target === null || !this.watched.has(plan.target.table.name)) return null;
      const table = plan.target.table.name;
      const rows = (plan.finder ??= rowFinderOf(this.db, text, values.length, plan.target))(values);
      if (rows === null || !this.noteRows(table, rows.before)) return null;
      return (outcome) => {
        if (typeof outcome === "string") return; // a write that has failed may have kept some of its rows
        if (outcome === 0 || this.orUnknown(() => this.noteRows(table, rows.after(outcome))) === true)
          this.narrowed.set(write, table);
      };
    });
  }

  /** What an applied write has changed without noting its keys. @param tables all that it may write. */
  unknownRowsIn(write: Write, tables: readonly string[]): Scope[] {
    return tables.filter((table) => this.watched.has(table) && table !== this.narrowed.get(write)).map(unknownRowsOf);
  }

  takeWrittenKeys(): RowKey[] {
    const keys = [...this.writtenKeys];
    this.writtenKeys.clear();
    return keys;
  }

  /** Makes later writes note the keys for this filter. Returns those that it matches; null if it needs the whole table. */
  private watch({ table, columns, constants }: ReadFilter, values: readonly unknown[]): RowKey[] | null {
    if (columns.length === 0) return null;
    const watched: Watched = this.watched.get(table) ?? { filters: new Map(), columns: [], lookUp: null };
    const name = columns.join("\0");
    let filter = watched.filters.get(name);
    if (filter === undefined) {
      if (watched.filters.size === MAX_FILTERS_OF_TABLE) return null;
      filter = { seed: seedOf(table, columns), width: columns.length };
      watched.filters.set(name, filter);
      watched.columns.push(...columns);
      watched.lookUp = null;
      this.watched.set(table, watched);
    }
    const candidates = constants.map((list) => list.map((constant) => valueOf(constant, values)));
    return keysOfFilter(filter.seed, candidates);
  }

  /** Returns false unless it has found all rows. */
  private noteRows(table: string, rowids: Rowids | null): boolean {
    if (rowids === null) return false;
    const watched = this.watched.get(table) as Watched;
    watched.lookUp ??= this.db.prepare<[bigint], unknown[]>(lookUpOf(table, watched.columns)).raw();
    for (const rowid of rowids) {
      const row = watched.lookUp.get(rowid);
      if (row === undefined) return false;
      for (const { seed, width } of watched.filters.values())
        this.writtenKeys.add(keyOfRow(seed, row.splice(0, width)));
    }
    return true;
  }

  private get planned(): Plans {
    if (this.plans !== null) return this.plans;
    const catalog = catalogOf(this.db);
    return (this.plans = {
      reads: new StatementCache((text) => readFiltersOf(text, catalog)),
      writes: new StatementCache((text) => ({ target: writeTargetOf(text, catalog) })),
    });
  }

  /**
   * A condition may fail on some row, or exceed a limit of SQLite. The whole table is always the right answer then.
   * @throws an error of the disk, which may have rolled back the transaction.
   */
  private orUnknown<T>(find: () => T | null): T | null {
    try {
      return find();
    } catch (error) {
      if (codeOf(error).startsWith("SQLITE_") && !OF_THE_DATA.test(codeOf(error))) throw error;
      return null;
    }
  }
}

function lookUpOf(table: string, columns: readonly string[]): string {
  const names = columns.map(quoted);
  const areShort = [...new Set(names)].map((name) => `ifnull(octet_length(${name}), 0) <= ${MAX_VALUE_BYTES}`);
  return `SELECT ${names.join()} FROM ${quoted(table)} WHERE _rowid_ = ? AND ${areShort.join(" AND ")}`;
}

/** No table has this name. */
function unknownRowsOf(table: string): Scope {
  return `${table}\0`;
}
