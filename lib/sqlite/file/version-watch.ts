/** Two versions of SQLite may write different rows for one statement, for example when they print a REAL. */
import { Subject } from "rxjs";
import type { ClusterFacts } from "../../base/database-files.js";
import type { MemberFacts } from "../../base/member-facts.js";
import type { Warn } from "../../base/warning.js";
import { membersOf, voteResult } from "../../core/configuration.js";
import type { NodeId } from "../../core/entry.js";
import { isPortable } from "../text/portable.js";

/** Compares this member's version of SQLite with the others'. */
export class VersionWatch {
  /** See `MemberFacts`. The database stores it, because the rollout restarts this member. */
  lacksWritesOf: string | null = null;
  /** Emits whenever the versions of the others may have changed. */
  readonly compared = new Subject<void>();
  /** Says why a migration of this member waits for the others' SQLite; null if none does. */
  delay: string | null = null;
  private cluster: ClusterFacts | null = null;
  /** What each other member has told last. One that is down probably comes back with the same version. */
  private readonly told = new Map<NodeId, string>();
  private judged: { readonly migration: string; readonly isPortable: boolean } | null = null;
  private warnedOf = "";

  constructor(
    private readonly own: string,
    private readonly warn: Warn,
  ) {}

  get facts(): MemberFacts {
    return {
      sqlite: this.own,
      ...(this.lacksWritesOf !== null && { lacksWritesOf: this.lacksWritesOf }),
      ...(this.delay !== null && { isMigrationWaiting: true }),
    };
  }

  /** True if some member runs code that is newer than the schema. */
  get isMigrationWaiting(): boolean {
    return this.members.some(([, facts]) => facts.isMigrationWaiting === true);
  }

  /** Says what is wrong, and what to do; null if nothing is. */
  get conflict(): string | null {
    const { members, versions } = this;
    const found = versions.map((version) => `${version} on ${this.membersWith(version)}`).join(", and ");
    const lacking = members.filter(([, facts]) => facts.lacksWritesOf !== undefined);
    const whole = members.filter(([, facts]) => facts.lacksWritesOf === undefined);
    // If all lack them, as after a restore, nothing is left to save.
    if (lacking.length > 0 && whole.length > 0) {
      const ranWith = [...new Set(lacking.map(([, facts]) => facts.lacksWritesOf))].join(" and ");
      return `acknowledged transactions that ran with SQLite ${ranWith} were rolled back by another version on ${namesOf(lacking)}, but not on ${namesOf(whole)} (SQLite is now ${found}). Stop the writes, and back up ${namesOf(whole)} before you replace any member`;
    }
    if (versions.length < 2) return null;
    return `the members run different versions of SQLite: ${found}. They may write different rows, and only a member with the version that ran a transaction is sure to have its acknowledged rows. Stop the writes until all have the same better-sqlite3, and back up a member before you replace it`;
  }

  /** Returns `conflict`, and `delay`. */
  compareWith(cluster: ClusterFacts): string | null {
    const haveAllTold = membersOf(cluster.configuration).every((id) => id === cluster.self || cluster.peers.has(id));
    this.cluster = cluster;
    const { conflict } = this;
    const key = this.versions.join();
    if (conflict !== null && key !== this.warnedOf) this.warn("RXRAFT_SQLITE_VERSIONS_DIFFER", conflict);
    if (conflict !== null || haveAllTold) this.warnedOf = conflict === null ? "" : key;
    for (const [id, { sqlite }] of cluster.peers) if (sqlite !== undefined) this.told.set(id, sqlite);
    for (const id of this.told.keys()) if (!this.others.includes(id)) this.told.delete(id);
    this.compared.next();
    return [conflict, this.delay].filter((part) => part !== null).join(". Also, ") || null;
  }

  /** True if `obstacleTo` may give another answer once all members have told their versions. */
  lacksVersionsFor(migration: string): boolean {
    return (!this.knowsMajority || this.others.some((id) => !this.told.has(id))) && !this.isPortable(migration);
  }

  /**
   * Says why a migration that has worked on this member must wait; null if it need not. Members that have never told their
   * version hold it back only if the cluster could not go on without them.
   */
  obstacleTo(migration: string): string | null {
    const { told, own } = this;
    const older = [...told].filter(([, version]) => isOlder(version, own));
    if ((older.length === 0 && this.knowsMajority) || this.isPortable(migration)) return null;
    const versions = [...new Set(older.map(([, version]) => version))].sort().join(" and ");
    if (older.length > 0)
      return `it is not known to work with SQLite ${versions}; upgrade better-sqlite3 on ${namesOf(older)}, or remove a member that is gone for good`;
    const silent = this.others.filter((id) => !told.has(id));
    return `it may need SQLite ${own}, and the version on ${silent.join(", ") || "the other members"} is unknown; start the members that are down, or remove a member that is gone for good`;
  }

  /** What to add to the report of a transaction that this member has rolled back; null if it ran with this version. */
  explainRollback(ranWith: string): string | null {
    if (ranWith === this.own) return null;
    return `It ran with SQLite ${ranWith}, and this member has ${this.own}. The acknowledged rows are on ${this.membersWith(ranWith)}; take a backup there before you replace any member`;
  }

  private isPortable(migration: string): boolean {
    if (this.judged?.migration !== migration) this.judged = { migration, isPortable: isPortable(migration) };
    return this.judged.isPortable;
  }

  /** Also false if the latest comparison came before the cluster was founded. */
  private get knowsMajority(): boolean {
    const { cluster, told } = this;
    return cluster !== null && voteResult(cluster.configuration, (id) => id === cluster.self || told.has(id)) === "won";
  }

  private get others(): NodeId[] {
    const { cluster } = this;
    return cluster === null ? [] : membersOf(cluster.configuration).filter((id) => id !== cluster.self);
  }

  private get members(): (readonly [NodeId, MemberFacts])[] {
    const { cluster } = this;
    return cluster === null ? [] : [[cluster.self, this.facts], ...cluster.peers];
  }

  private get versions(): string[] {
    return [...new Set(this.members.flatMap(([, facts]) => facts.sqlite ?? []))].sort();
  }

  private membersWith(version: string): string {
    const known = namesOf(this.members.filter(([, facts]) => facts.sqlite === version));
    const all = this.cluster === null ? [] : membersOf(this.cluster.configuration);
    const silent = all.filter((id) => this.members.every(([other]) => other !== id));
    return known || silent.join(" or ") || "the member that had this version";
  }
}

/** A patch release of SQLite adds no SQL. */
function isOlder(version: string, other: string): boolean {
  const [major = 0, minor = 0] = version.split(".").map(Number);
  const [otherMajor = 0, otherMinor = 0] = other.split(".").map(Number);
  return (major - otherMajor || minor - otherMinor) < 0;
}

function namesOf(members: readonly (readonly [NodeId, unknown])[]): string {
  return members
    .map(([id]) => id)
    .sort()
    .join(", ");
}
