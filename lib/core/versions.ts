/**
 * One version for the cluster. Servers are upgraded one by one, so a server must not write what another member can't
 * read. The configuration holds the versions that every member reads. The leader raises them only on request, and only
 * if every member has recently reported the higher version. Until then, any server can be rolled back.
 *
 * The agreed versions are only a permission. Commands and snapshots carry their own versions, and a node that meets a
 * higher one stops applying. So it is safe that older builds drop the versions when they write a configuration.
 */
import { type Configuration, isMember, isVoter, membersOf, type Versions } from "./configuration.js";
import type { NodeId } from "./entry.js";
import type { RaftState } from "./state.js";
import type { VersionReportInput } from "./turn.js";

/**
 * The highest format of rxraft that this build reads. Raise it for every new message, field, record or command, and
 * list what it adds in base/formats.ts and in CHANGELOG.md.
 */
export const FORMAT = 8;

/**
 * The lowest format that this build needs for writing. A member asks for it by itself, and holds its proposals until the
 * cluster has it. So no other writer asks for the format.
 */
export const MIN_FORMAT = 6;

export const NO_VERSIONS: Versions = Object.freeze({ machine: 0, format: 0 });

/** A server that has something to report does so at least this often, or with each heartbeat if those are rarer. */
export const REPORT_INTERVAL_MS = 1000;

/** A report counts for this many intervals. After that, its sender may have been rolled back. */
const REPORT_LIFE_INTERVALS = 3;

/** What a server knows of the other members' versions. */
export class VersionState {
  /** The latest report of each member, or of each founder. */
  readonly reports = new Map<NodeId, VersionReportInput & { readonly at: number }>();
  /** The contents of the last `VersionsChanged`. */
  published: { readonly agreed: Versions; readonly heldBackBy: readonly NodeId[] } = {
    agreed: NO_VERSIONS,
    heldBackBy: [],
  };
  /** When a leader next works out who holds the versions back, monotonic ms. */
  judgeAt = -Infinity;
}

export function versionsOf({ versions }: Configuration): Versions {
  return versions ?? NO_VERSIONS;
}

export function hasMinFormat(configuration: Configuration): boolean {
  return versionsOf(configuration).format >= MIN_FORMAT;
}

/** True if `versions` is at least `needed` in both numbers. */
export function covers(versions: Versions, needed: Versions): boolean {
  return versions.machine >= needed.machine && versions.format >= needed.format;
}

/** Leaves out versions of 0, so that the configuration has the bytes that older builds write. */
export function withVersions(configuration: Configuration, versions: Versions): Configuration {
  return covers(NO_VERSIONS, versions) ? configuration : { ...configuration, versions };
}

export function handleVersionReport(raft: RaftState, report: VersionReportInput): void {
  const { reports } = raft.versions;
  const configuration = raft.founding?.configuration ?? raft.configuration;
  reports.set(report.from, { ...report, at: raft.now });
  for (const id of reports.keys()) if (!isMember(configuration, id)) reports.delete(id);
}

/**
 * True if the leader needs this server's report. Silence means "the agreed versions" only for a voter: a learner may
 * have joined after they were agreed.
 */
export function isReportNeeded(raft: RaftState): boolean {
  const { effective, committed } = raft.membership;
  const agreed = versionsOf(committed.configuration);
  if (!covers(agreed, ownVersions(raft))) return true;
  return agreed.format > 0 && !isVoter(effective.configuration, raft.id, raft.incarnation);
}

/** True if a founder's versions are missing. One lost report would otherwise give a new cluster an old format. */
export function awaitsReport(raft: RaftState, founder: NodeId): boolean {
  return raft.options.versions !== undefined && reportedBy(raft, founder) === undefined;
}

/** The versions of a new cluster: the highest that all its founders read. */
export function foundingVersions(raft: RaftState, founders: Configuration): Versions {
  return lowestOf(founders.voters.map((id) => reportedBy(raft, id) ?? NO_VERSIONS));
}

/**
 * Returns the versions that the leader should append now; null if there are none. A number rises only as far as a
 * member has asked for, because each step takes away a version to go back to.
 */
export function raisedVersions(raft: RaftState): Versions | null {
  const current = versionsOf(raft.configuration);
  if (!isMoreWanted(raft, current)) return null;
  const members = membersOf(raft.configuration);
  const possible = lowestOf(members.map((id) => readBy(raft, id)));
  const wishes = members.map((id) => freshReport(raft, id)?.wanted ?? NO_VERSIONS);
  const raise = (kind: keyof Versions): number =>
    Math.max(current[kind], ...wishes.map((wish) => wish[kind]).filter((wish) => wish <= possible[kind]));
  const raised = { machine: raise("machine"), format: raise("format") };
  return covers(current, raised) ? null : raised;
}

/** A leader asks this in every turn, so it must be cheap. */
function isMoreWanted({ versions }: RaftState, current: Versions): boolean {
  for (const { wanted } of versions.reports.values()) if (!covers(current, wanted)) return true;
  return false;
}

/** The members that, as far as this leader knows, don't read `needed`. */
export function membersBelow(raft: RaftState, needed: Versions): NodeId[] {
  return membersOf(raft.configuration).filter((id) => !covers(readBy(raft, id), needed));
}

/** True if a learner may become a voter, as far as its format goes. */
export function hasAgreedFormat(raft: RaftState, learner: NodeId): boolean {
  return (reportedBy(raft, learner)?.format ?? 0) >= versionsOf(raft.configuration).format;
}

/** At the end of a turn: publishes the agreed versions and the members that hold them back, if either has changed. */
export function publishVersions(raft: RaftState): void {
  const { leadership, versions } = raft;
  const { published } = versions;
  const agreed = versionsOf(raft.membership.committed.configuration);
  let heldBackBy = leadership === null ? NOBODY : published.heldBackBy;
  // Judging all members in every turn would slow down a busy leader.
  if (leadership?.established === true && raft.now >= versions.judgeAt) {
    versions.judgeAt = raft.now + raft.options.heartbeatIntervalMs;
    heldBackBy = membersBelow(raft, highestOf(membersOf(raft.configuration).map((id) => readBy(raft, id))));
  }
  const isSame = heldBackBy === published.heldBackBy || heldBackBy.join() === published.heldBackBy.join();
  if (isSame && covers(agreed, published.agreed) && covers(published.agreed, agreed)) return;
  versions.published = { agreed, heldBackBy };
  raft.emit({ type: "VersionsChanged", term: raft.term, agreed, heldBackBy });
}

const NOBODY: readonly NodeId[] = Object.freeze([]);

/** The versions that a member reads. A silent voter reads the agreed ones; of a silent learner, nothing is known. */
function readBy(raft: RaftState, id: NodeId): Versions {
  const agreed = versionsOf(raft.configuration);
  return reportedBy(raft, id) ?? (isVoter(raft.configuration, id) ? agreed : { ...agreed, format: 0 });
}

function reportedBy(raft: RaftState, id: NodeId): Versions | undefined {
  return id === raft.id ? ownVersions(raft) : freshReport(raft, id)?.own;
}

function freshReport({ versions, options, now }: RaftState, id: NodeId): VersionReportInput | undefined {
  const report = versions.reports.get(id);
  const lifeMs = REPORT_LIFE_INTERVALS * Math.max(REPORT_INTERVAL_MS, options.heartbeatIntervalMs);
  return report !== undefined && now - report.at < lifeMs ? report : undefined;
}

function ownVersions({ options }: RaftState): Versions {
  return options.versions ?? NO_VERSIONS;
}

function lowestOf(all: readonly Versions[]): Versions {
  return { machine: Math.min(...all.map((v) => v.machine)), format: Math.min(...all.map((v) => v.format)) };
}

function highestOf(all: readonly Versions[]): Versions {
  return { machine: Math.max(...all.map((v) => v.machine)), format: Math.max(...all.map((v) => v.format)) };
}
