import type { NodeId } from "../../core/entry.js";
import { isBarred } from "../verdict.js";
import { list } from "../words.js";
import { type Facts, type Rule, type Verdict, whileUnfit } from "./rule.js";

export const STATE_PROBLEMS = {
  outdated: {
    severity: "critical",
    subject: "node",
    title: "A member needs a newer version",
    message: "<node> has stopped applying, because it needs a newer version.",
    nextStep: "Restart it with the newest release of your program, and of rxraft, that any member has run.",
    about: "The event `ApplyingStopped` names [the version](../operations/upgrading.md#the-versions-of-a-cluster).",
    find: (m) => m.isOutdated || m.unfitReason === "outdated",
    unready: whileUnfit,
    blocksCalls: true,
  },
  upgradeBlocked: {
    severity: "critical",
    subject: "node",
    title: "Writes wait for an upgrade",
    message: "<node> takes no writes, because <cause>.",
    nextStep:
      "If it waits for members, start each with this release and the unchanged program, or remove one that is gone for good. Otherwise make the change that the message names, stop all members, and start them again.",
    about:
      "See [If an old member still runs](../operations/upgrading.md#if-an-old-member-still-runs), and [If the database needs a migration](../operations/upgrading.md#if-the-database-needs-a-migration).",
    afterMs: 5_000,
    blocksCalls: true,
  },
  suspended: {
    severity: "critical",
    subject: "node",
    title: "A member is suspended",
    message: "<node> serves nothing, because its state is not the one that the members have agreed on.",
    nextStep:
      "Follow the DivergedError that <node> gives for each call. If its code was edited, restart it with the old code, and start the members that are down.",
    about:
      "[Its replay has changed](../operations/troubleshooting.md#the-state-has-changed-after-a-restart), or it is [outvoted](../operations/troubleshooting.md#the-members-states-differ). It still votes.",
    find: isBarred,
    unready: whileUnfit,
    blocksCalls: true,
  },
  statesDiffer: {
    severity: "critical",
    subject: "cluster",
    title: "The states differ",
    message: "The members' states differ<outvoted>.",
    nextStep:
      "Run `rxraft compare` while all members are up, to see which one differs. If the others have started from old copies of their directories, it may be the only one with your writes, so keep its disk. Otherwise restart a member that runs wrong code with the right code. If it still differs, back it up with its route `POST /backup?consistency=stale`, and replace its disk.",
    about:
      "The majority may be the side that is wrong. See [The members' states differ](../operations/troubleshooting.md#the-members-states-differ), and [Old copies of a directory](../operations/membership.md#old-copies-of-a-directory).",
    find: findDifference,
  },
  replayChanged: {
    severity: "critical",
    subject: "cluster",
    title: "A replay has changed",
    message:
      "After a restart, the log has led to another state on <members>: the code was edited, or is not deterministic.",
    nextStep:
      "Stop the rollout, restart <members> with the old code, and ship the edit as a migration. If you want the new state instead, copy the data directories, start each member with `compare: { strict: false }`, and if they are equal, call takeSnapshot() on each.",
    about:
      "See [The state has changed after a restart](../operations/troubleshooting.md#the-state-has-changed-after-a-restart).",
    find: ({ comparison }) =>
      comparison && comparison.changedReplays.length > 0 ? [{ members: comparison.changedReplays.join(", ") }] : false,
  },
  migrationFailed: {
    severity: "critical",
    subject: "node",
    title: "A migration has failed",
    message: "Migration <version> of <node> has failed, or is not the one that the cluster has applied.",
    nextStep:
      "Find the reason in the warning RXRAFT_MIGRATION_FAILED or RXRAFT_MIGRATION_EDITED of <node> or of the leader. Restart <node> with the corrected migration, or roll back.",
    about:
      "The table `raft_migrations` has the SQL that the cluster has applied. While you develop, you can also [start afresh](../guides/development.md#start-afresh). See what works meanwhile [with a reducer](../guides/migrations.md#what-happens-in-the-rollout) and [with SQL](sql.md#if-a-migration-fails).",
  },
  schemaStopsWrites: {
    severity: "warning",
    subject: "cluster",
    title: "The schema stops some writes",
    message: "A default or a trigger of the SQL schema makes the writes fail that use it.",
    nextStep: "Find it in the warning RXRAFT_SQL_HAZARD, and correct it with a new migration.",
    about:
      "It asks for local time, or for `'now'` from a date function that [a check or an index also uses](sql.md#if-a-migration-fails).",
  },
  migrationWaits: {
    severity: "warning",
    subject: "change",
    title: "A rollout is unfinished",
    message: "The <change> waits for <condition>.",
    nextStep: "Finish the rollout with that step, or roll it back. Remove a member that is gone for good.",
    about:
      "An `upgrade` waits for members with an older [version](../operations/upgrading.md#the-versions-of-a-cluster) of your program or of rxraft, and so do its migrations; only the leader lists that. A `migration` waits while its trial keeps timing out.",
    afterMs: 600_000,
  },
  sqliteVersionsDiffer: {
    severity: "warning",
    subject: "cluster",
    title: "The versions of SQLite differ",
    message:
      "The members' versions of SQLite differ, have differed or are unknown, so rows may differ and migrations may wait.",
    nextStep:
      "Give all members the same better-sqlite3 and rxraft, and then run `rxraft compare`. `rxraft status` says whether to stop the writes meanwhile. Back up a member before you replace it.",
    about:
      "`metrics.sqliteConflict` has the details. See [Upgrade better-sqlite3](../operations/upgrading.md#upgrade-better-sqlite3).",
    find: (m) => typeof m.sqliteConflict === "string",
  },
  statesUnchecked: {
    severity: "warning",
    subject: "node",
    title: "A state is not compared",
    message: "The comparison of the state of <node> keeps failing, so a difference would go unnoticed.",
    nextStep:
      "Run `rxraft compare`, which says why. If <node> gives no answer, or the leader keeps changing, lower the load. If it can't show its state, give it `comparable`, or `compare: false`.",
    about: "See [Comparing states](../about/design.md#comparing-states).",
    afterMs: 600_000,
    find: (m) => (m.isOutdated || m.isRemoved ? false : undefined),
  },
} satisfies Record<string, Rule>;

/** Only a member itself knows whether it serves its changed replay. So the others leave it out. */
function findDifference({ comparison, nodeId }: Facts): Verdict {
  if (!comparison?.difference) return false;
  const { difference, changedReplays, outvoted, isSuspended } = comparison;
  const counts = (id: NodeId): boolean => (id === nodeId ? isSuspended !== true : !changedReplays.includes(id));
  const sides = difference.groups.filter((group) => group.some(counts));
  return (
    sides.length > 1 && [
      { outvoted: outvoted.length === 0 ? "" : `, and a majority has outvoted ${outvoted.join(", ")}` },
    ]
  );
}

/** The usual `cause` of `upgradeBlocked`. */
export function describeAwaited(members: readonly string[]): string {
  return `it waits for ${list(members)} to run this release of rxraft`;
}
