import type { FollowedQuery } from "./followed.js";
import type { ReadSet, Scope, Scopes, TableVersions } from "./table-versions.js";

const UNKNOWN: ReadSet = { scopes: null, version: 0 };

/** The followed queries of a member by what they have last read, so that a write visits no other query. */
export class QueryIndex {
  private readonly readSets = new Map<FollowedQuery, ReadSet>();
  /** Null has the queries that every write affects. */
  private readonly byScope = new Map<Scope | null, Set<FollowedQuery>>();
  private takenVersion = 0;

  constructor(private readonly versions: TableVersions) {}

  get size(): number {
    return this.readSets.size;
  }

  /** Runs a query, and files it under what it reads. If it throws, the next write affects it. */
  track<T>(query: FollowedQuery, run: () => T): T {
    if (this.size === 0) {
      this.versions.watchers.add(this);
      this.takenVersion = this.versions.version;
    }
    if (!this.readSets.has(query)) this.set(query, UNKNOWN);
    let readSet = UNKNOWN;
    try {
      const tracked = this.versions.track(run);
      readSet = tracked.readSet;
      return tracked.result;
    } finally {
      if (this.readSets.has(query)) this.set(query, readSet);
    }
  }

  delete(query: FollowedQuery): void {
    this.unlink(query);
    this.readSets.delete(query);
    if (this.size === 0) this.versions.watchers.delete(this);
  }

  /** Returns the queries that must run for the writes since the last call, in the order in which they were followed. */
  takeAffected(): FollowedQuery[] {
    const affected = new Set<FollowedQuery>();
    // Clients don't count here, so that their number changes nothing for the member's own code.
    const runsAll = !this.versions.maySkipAmong([this]);
    const written = runsAll ? null : this.versions.writtenSince(this.takenVersion);
    for (const scope of written === null ? this.byScope.keys() : [null, ...written])
      if (runsAll || scope === null || this.versions.isWrittenSince(scope, this.takenVersion))
        for (const query of this.byScope.get(scope) ?? []) affected.add(query);
    this.takenVersion = this.versions.version;
    return [...affected].sort((a, b) => a.id - b.id);
  }

  /**
   * True if there were writes since the query's last run, but none to its tables. It is then safe to run it alone: it
   * reads the same rows, and never those of a database that is closed or has been replaced by a restore.
   */
  isSkipped(query: FollowedQuery): boolean {
    const readSet = this.readSets.get(query) ?? UNKNOWN;
    return readSet.version < this.versions.version && this.versions.isCurrent(readSet);
  }

  private set(query: FollowedQuery, readSet: ReadSet): void {
    if (this.readSets.get(query)?.scopes !== readSet.scopes) {
      this.unlink(query);
      for (const scope of keysOf(readSet.scopes))
        this.byScope.set(scope, (this.byScope.get(scope) ?? new Set<FollowedQuery>()).add(query));
    }
    this.readSets.set(query, readSet);
  }

  private unlink(query: FollowedQuery): void {
    for (const scope of keysOf(this.readSets.get(query)?.scopes ?? null)) {
      const queries = this.byScope.get(scope);
      if (queries?.delete(query) === true && queries.size === 0) this.byScope.delete(scope);
    }
  }
}

function keysOf(scopes: Scopes): readonly (Scope | null)[] {
  return scopes ?? [null];
}
