/** The names of tables. Null stands for all, where they are not known. */
export type Tables = readonly string[] | null;

/** Stands for the rows of a table that have certain values. It is a hash of `ROW_KEY_BITS` bits. */
export type RowKey = number;
export const ROW_KEY_BITS = 18;

/** What is read or written: a table, or with `pureQueries` some of its rows. */
export type Scope = string | RowKey;
/** Null stands for the whole database. */
export type Scopes = readonly Scope[] | null;

/** What one run of a query has read. */
export interface ReadSet {
  readonly scopes: Scopes;
  /** `TableVersions.version` during the run. */
  readonly version: number;
}

interface Watcher {
  /** How many queries it follows. */
  readonly size: number;
}

/** Up to this number, all followed queries run after each batch of writes. */
const MAX_UNSKIPPED = 100;
/** Each takes memory while its query is followed. Those of a client are also checked after every write. */
const MAX_ROW_KEYS_OF_QUERY = 1_024;

/** Tells whether a query would still read the same rows. The database notes what is read, and what is written. */
export class TableVersions {
  /** Grows with each batch of writes. */
  version = 0;
  /** Whoever keeps read sets. While there is nobody, the database need not find out which tables it writes. */
  readonly watchers = new Set<Watcher>();
  private readonly writtenAt = new Map<string, number>();
  /** By row key. Takes 2 MiB, however many rows are written. */
  private rowsWrittenAt: Float64Array | null = null;
  private allWrittenAt = 0;
  private lastWritten: Scopes = null;
  /** Of the query that is running: the scopes of each statement, and the number of row keys among them. */
  private reads: { readonly scopes: Set<Scopes>; rowKeys: number } | null = null;

  /** @param arePure the option `pureQueries`. */
  constructor(readonly arePure = false) {}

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
    const reads = (this.reads = { scopes: new Set<Scopes>(), rowKeys: 0 });
    try {
      const result = query();
      const scopes = unionOf(reads.scopes);
      return { result, readSet: { scopes: scopes?.length === 0 ? null : scopes, version } };
    } finally {
      this.reads = outer;
    }
  }

  /** False if the running query would depend on too many row keys with these. */
  hasRoomFor(scopes: Scopes): boolean {
    return (this.reads?.rowKeys ?? 0) + countRowKeys(scopes) <= MAX_ROW_KEYS_OF_QUERY;
  }

  noteRead(scopes: Scopes): void {
    if (this.reads === null) return;
    this.reads.scopes.add(scopes);
    this.reads.rowKeys += countRowKeys(scopes);
  }

  noteWritten(scopes: Scopes): void {
    this.version += 1;
    this.lastWritten = scopes;
    if (scopes === null) {
      this.allWrittenAt = this.version;
      if (this.writtenAt.size > 0) this.writtenAt.clear();
      return;
    }
    for (const scope of scopes)
      if (typeof scope === "string") this.writtenAt.set(scope, this.version);
      else (this.rowsWrittenAt ??= new Float64Array(1 << ROW_KEY_BITS))[scope] = this.version;
  }

  /** True if nothing that was read has been written since. */
  isCurrent({ scopes, version }: ReadSet): boolean {
    return scopes?.every((scope) => !this.isWrittenSince(scope, version)) === true;
  }

  isWrittenSince(scope: Scope, version: number): boolean {
    const writtenAt = typeof scope === "string" ? this.writtenAt.get(scope) : this.rowsWrittenAt?.[scope];
    return Math.max(writtenAt ?? 0, this.allWrittenAt) > version;
  }

  /** Null if anything may have been written. Only the last batch is remembered. */
  writtenSince(version: number): Scopes {
    return version === this.version - 1 ? this.lastWritten : null;
  }
}

function countRowKeys(scopes: Scopes): number {
  return scopes?.filter((scope) => typeof scope === "number").length ?? 0;
}

export function unionOf(lists: ReadonlySet<Scopes>): Scopes {
  if (lists.has(null)) return null;
  const all = [...lists] as (readonly Scope[])[];
  return all.length === 1 ? (all[0] as Scopes) : [...new Set(all.flat())];
}
