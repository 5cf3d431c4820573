/** Two versions of SQLite may write different rows for one statement, for example when they print a REAL. */
import type { ClusterFacts } from "../../base/database-files.js";
import type { MemberFacts } from "../../base/member-facts.js";
import type { Warn } from "../../base/warning.js";
import { membersOf } from "../../core/configuration.js";
import type { NodeId } from "../../core/entry.js";

/** Compares this member's version of SQLite with the others'. */
export class VersionWatch {
  /** See `MemberFacts`. The database stores it, because the rollout restarts this member. */
  lacksWritesOf: string | null = null;
  private cluster: ClusterFacts | null = null;
  /** Another version that has run a transaction. A member of an earlier release tells its version only in that way. */
  private ofEntries: string | null = null;
  private warnedOf = "";

  constructor(
    private readonly own: string,
    private readonly warn: Warn,
  ) {}

  get facts(): MemberFacts {
    return { sqlite: this.own, ...(this.lacksWritesOf !== null && { lacksWritesOf: this.lacksWritesOf }) };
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

  /** Returns `conflict`. */
  compareWith(cluster: ClusterFacts): string | null {
    const haveAllTold = membersOf(cluster.configuration).every((id) => id === cluster.self || cluster.peers.has(id));
    if (haveAllTold || this.cluster === null) this.ofEntries = null;
    this.cluster = cluster;
    const { conflict } = this;
    const key = this.versions.join();
    if (conflict !== null && key !== this.warnedOf) this.warn("RXRAFT_SQLITE_VERSIONS_DIFFER", conflict);
    if (conflict !== null || haveAllTold) this.warnedOf = conflict === null ? "" : key;
    return conflict;
  }

  noteEntry(version: string): void {
    if (version !== this.own) this.ofEntries = version;
  }

  /** What to add to the report of a transaction that this member has rolled back; null if it ran with this version. */
  explainRollback(ranWith: string): string | null {
    if (ranWith === this.own) return null;
    return `It ran with SQLite ${ranWith}, and this member has ${this.own}. The acknowledged rows are on ${this.membersWith(ranWith)}; take a backup there before you replace any member`;
  }

  private get members(): (readonly [NodeId, MemberFacts])[] {
    const { cluster } = this;
    return cluster === null ? [] : [[cluster.self, this.facts], ...cluster.peers];
  }

  private get versions(): string[] {
    return [
      ...new Set([...this.members.map(([, facts]) => facts.sqlite), this.ofEntries].flatMap((each) => each ?? [])),
    ].sort();
  }

  private membersWith(version: string): string {
    const known = namesOf(this.members.filter(([, facts]) => facts.sqlite === version));
    const all = this.cluster === null ? [] : membersOf(this.cluster.configuration);
    const silent = all.filter((id) => this.members.every(([other]) => other !== id));
    return known || silent.join(" or ") || "the member that had this version";
  }
}

function namesOf(members: readonly (readonly [NodeId, unknown])[]): string {
  return members
    .map(([id]) => id)
    .sort()
    .join(", ");
}
