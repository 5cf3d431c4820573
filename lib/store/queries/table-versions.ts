/** The names of tables. Null stands for all, where they are not known. */
export type Tables = readonly string[] | null;

/** What one run of a query has read. */
export interface ReadSet {
  readonly tables: Tables;
  /** `TableVersions.version` during the run. */
  readonly version: number;
}

interface Watcher {
  /** How many queries it follows. */
  readonly size: number;
}

/** Up to this number, all followed queries run after each batch of writes. */
const MAX_UNSKIPPED = 100;

/** Tells whether a query would still read the same rows. The database notes what is read, and what is written. */
export class TableVersions {
  /** Grows with each batch of writes. */
  version = 0;
  /** Whoever keeps read sets. While there is nobody, the database need not find out which tables it writes. */
  readonly watchers = new Set<Watcher>();
  private readonly writtenAt = new Map<string, number>();
  private allWrittenAt = 0;
  /** Of the query that is running: the tables of each statement. */
  private reads: Set<Tables> | null = null;

  /** @param arePure the option `pureQueries`. */
  constructor(private readonly arePure = false) {}

  get isTracking(): boolean {
    return this.reads !== null;
  }

  /**
   * True if a write may skip the queries that don't read its tables. These may also read a variable or the clock, so they
   * are skipped only if the program has ruled that out, or if running them all would cost too much.
   */
  maySkipAmong(watchers: Iterable<Watcher> = this.watchers): boolean {
    if (this.arePure) return true;
    let queries = 0;
    for (const { size } of watchers) if ((queries += size) > MAX_UNSKIPPED) return true;
    return false;
  }

  /** Runs a query. One that reads no table has its answer from elsewhere, so any write may change it. */
  track<T>(query: () => T): { readonly result: T; readonly readSet: ReadSet } {
    const { reads: outer, version } = this;
    const reads = (this.reads = new Set<Tables>());
    try {
      const result = query();
      const tables = unionOf(reads);
      return { result, readSet: { tables: tables?.length === 0 ? null : tables, version } };
    } finally {
      this.reads = outer;
    }
  }

  noteRead(tables: Tables): void {
    this.reads?.add(tables);
  }

  noteWritten(tables: Tables): void {
    this.version += 1;
    if (tables === null) {
      this.allWrittenAt = this.version;
      if (this.writtenAt.size > 0) this.writtenAt.clear();
    } else for (const table of tables) this.writtenAt.set(table, this.version);
  }

  /** True if none of the tables has been written since. */
  isCurrent({ tables, version }: ReadSet): boolean {
    return tables?.every((table) => !this.isWrittenSince(table, version)) === true;
  }

  isWrittenSince(table: string, version: number): boolean {
    return (this.writtenAt.get(table) ?? this.allWrittenAt) > version;
  }
}

export function unionOf(lists: ReadonlySet<Tables>): Tables {
  if (lists.has(null)) return null;
  const all = [...lists] as (readonly string[])[];
  return all.length === 1 ? (all[0] as Tables) : [...new Set(all.flat())];
}
