import { refuseWithout } from "../base/check.js";
import { printable } from "../base/printable.js";
import { type Configuration, isJoint } from "../core/configuration.js";
import type { EventOf, EventType, RaftEvent, Role, UnfitReason } from "../core/events.js";
import { APPLICATION_KINDS } from "./application-text.js";
import { describeComparison, describeDifference, describeLackOfTime, describeNotCompared } from "./comparison-text.js";
import { count, duration, type Kind, warnIf } from "./words.js";

/**
 * How much an event matters. Each severity is also the name of a method of `console` and of `pino`.
 *
 * - `debug`: a routine step. Such events become more frequent under load.
 * - `info`: a change in a healthy cluster, such as a new leader.
 * - `warn`: something is wrong, but the node carries on.
 * - `error`: an operator must act.
 */
export type Severity = "debug" | "info" | "warn" | "error";

/**
 * Returns the severity of an event. Returns `debug` for an unknown kind of event, such as one from a newer rxraft.
 *
 * @example
 * const reporter = { report: (event: RaftEvent) => logger[severityOf(event)](event, describeEvent(event)) };
 */
export function severityOf(event: RaftEvent): Severity {
  const severity = kindOf(event)?.[0] ?? "debug";
  return typeof severity === "string" ? severity : severity(event);
}

/**
 * Describes an event in a sentence, such as "n1 no longer leads, because a majority has stopped answering". For an
 * unknown kind, lists the event's fields. The wording is meant for people, and may change in any version. The
 * sentence is one line: control characters from errors and peers are escaped.
 */
export function describeEvent(event: RaftEvent): string {
  return printable(
    kindOf(event)?.[1](event, event.nodeId) ?? `${event.nodeId} reports ${event.type} ${fieldsOf(event)}`.trim(),
  );
}

/** What an open Raft port means, and what to do. */
const EXPOSURE_ADVICE =
  'anybody who reaches it can read and change all data; give all nodes a secret (the option secret, or --secret-file): in a running cluster, first "<secret>,none", and once all have that, "<secret>" alone';

export function describeExposure(node: string, address: string): string {
  return `the Raft port of ${node} at ${address} is open: ${EXPOSURE_ADVICE}`;
}

interface UnfitDetails {
  readonly hasLostFiles?: boolean;
  readonly comparison?: { readonly isSuspended?: boolean } | null;
}

/** For example "unfit, because its disk is full". Also accepts a reason from a newer version of rxraft. */
export function describeUnfit(reason: string, { hasLostFiles, comparison }: UnfitDetails = {}): string {
  if (hasLostFiles === true)
    return "unfit, because its files were deleted or replaced; take a backup before you restart it";
  if (comparison?.isSuspended === true) return "suspended, because its replay has led to another state than was agreed";
  return Object.hasOwn(UNFIT, reason) ? `unfit, because ${UNFIT[reason as UnfitReason]}` : `unfit: ${reason}`;
}

/** True if `text` names a kind of event that this version knows. */
export function isEventType(text: string): text is EventType {
  return Object.hasOwn(KINDS, text);
}

function kindOf(event: RaftEvent): Kind<RaftEvent> | undefined {
  refuseWithout("type", "event", event, "an event of a node");
  const { type } = event;
  return isEventType(type) ? (KINDS[type] as Kind<RaftEvent>) : undefined;
}

const KINDS = /* @__PURE__ */ ((): { readonly [K in EventType]: Kind<EventOf<K>> } => ({
  // — The node —
  NodeStarted: [
    "info",
    ({ role, lastLog, configuration }, node) =>
      lastLog.index === 0
        ? `${node} started without data`
        : `${node} started as ${ROLES[role]}, with a log up to entry ${lastLog.index} and ${members(configuration)}`,
  ],
  ClusterBootstrapped: ["info", (e, node) => `${node} bootstrapped a new cluster with ${members(e.configuration)}`],
  // The nodes of a new cluster rarely start together, so a delay is normal. Warn only if their `peers` options differ.
  FoundingDelayed: [(e) => warnIf(e.disagreeing.length > 0), (e) => e.message],
  PeersIgnored: ["warn", (e) => e.message],
  HistoryConflictChanged: [
    (e) => (e.foreignPeers.length > 0 ? "error" : "info"),
    (e, node) =>
      e.foreignPeers.length > 0
        ? `${node} ${describeHistoryConflict(e.foreignPeers)}`
        : `${node} no longer has a conflict with another history`,
  ],
  RoleChanged: ["info", (e, node) => `${node} is now ${ROLES[e.to]}${because(e.reason)}`],
  // A replay is a normal part of a restart.
  NodeUnfit: [(e) => warnIf(e.reason !== "replaying"), (e, node) => `${node} is ${describeUnfit(e.reason, e)}`],
  NodeFit: ["info", (_, node) => `${node} is fit again`],
  FatalErrorRaised: ["error", (e, node) => `${node} failed in "${e.operation}" and must be restarted: ${e.error}`],
  NodeStopped: [
    (e) => (e.reason === "requested" ? "info" : "error"),
    (e, node) => `${node} stopped${because(e.reason)}`,
  ],
  EventLoopStalled: ["warn", (e, node) => `${node} was blocked or paused for ${duration(e.stalledMs)}`],
  ClockDiffers: [
    (e) => warnIf(e.aheadMs !== 0),
    ({ aheadMs }, node) =>
      aheadMs === 0
        ? `the clock of ${node} agrees with the majority's again`
        : `the clock of ${node} is ${duration(Math.abs(aheadMs))} ${aheadMs > 0 ? "ahead of" : "behind"} the majority's; correct it`,
  ],

  // — Elections and leadership —
  ElectionTimeoutElapsed: ["debug", (e, node) => `${node} has heard from no leader for ${duration(e.timeoutMs)}`],
  ElectionTimeoutExtended: [
    "info",
    (e, node) => `${node} waits longer for the leader, because its own timer was ${duration(e.lateMs)} late`,
  ],
  QuorumCheckExtended: [
    "info",
    (e, node) =>
      `${node} waits longer for its followers, because it was itself paused or busy for ${duration(e.sleptMs)}`,
  ],
  ElectionsPaused: ["info", (_, node) => `${node} is paused: it starts an election only if no other node wins one`],
  ElectionsResumed: ["info", (_, node) => `${node} may start elections again`],
  PreVoteStarted: ["debug", (_, node) => `${node} asks whether the other nodes would elect it`],
  PreVoteConcluded: [
    "debug",
    (e, node) =>
      `${e.granted ? "the" : "no"} majority would elect node ${node} (for: ${idsOrNone(e.by)}; against: ${idsOrNone(e.against)})`,
  ],
  ElectionStarted: [
    "info",
    (e, node) => `${node} started an election${because(e.trigger === "timeout" ? "electionTimeout" : e.trigger)}`,
  ],
  VoteGranted: ["debug", (e, node) => `${node} ${vote(true, e.preVote)} for ${e.to}`],
  VoteRejected: ["debug", (e, node) => `${node} ${vote(false, e.preVote)} for ${e.to}${because(e.reason)}`],
  ElectionDelayed: ["warn", (e) => e.message],
  VoteReceived: ["debug", (e, node) => `${e.from} ${vote(e.granted, e.preVote)} for ${node}`],
  ElectionWon: ["info", (e, node) => `${node} won the election after ${duration(e.durationMs)}`],
  ElectionLost: [
    "info",
    (e, node) =>
      e.reason === "requested"
        ? `${node} abandoned the election, because it was asked to start a new one`
        : `${node} lost the election${because(e.reason)}`,
  ],
  TermAdvanced: [
    "debug",
    (e, node) => `${node} entered election term ${e.to}${because(e.cause === "message" ? "higherTerm" : e.cause)}`,
  ],
  HardStatePersisted: [
    "debug",
    ({ persistedTerm, votedFor }, node) =>
      `${node} saved election term ${persistedTerm}${votedFor === null ? "" : ` and its vote for ${votedFor}`} to disk`,
  ],
  NewLeader: [
    "info",
    ({ leaderId, previousLeaderId: previous }) =>
      `${leaderId} leads${previous === null ? "" : previous === leaderId ? " again" : ` in place of ${previous}`}`,
  ],
  LeaderLost: ["info", (e, node) => `${node} knows no leader now; the last leader was node ${e.previousLeaderId}`],
  LeadershipAcquired: ["debug", (_, node) => `${node} begins to lead, and waits for a majority to confirm this`],
  LeadershipEstablished: [
    "info",
    (_, node) => `the majority follows node ${node}, so the cluster serves reads and writes`,
  ],
  LeadershipLost: [
    (e) => warnIf(!["transferred", "removed", "requested", "stopped"].includes(e.reason)),
    (e, node) => `${node} no longer leads${because(e.reason)}`,
  ],
  LeadershipTransferStarted: ["info", (e, node) => `${node} hands the leadership to ${e.to}`],
  LeadershipTransferEnded: [
    (e) => warnIf(e.outcome !== "transferred"),
    ({ to, outcome, reason }, node) =>
      outcome === "transferred"
        ? `${to} has taken over from ${node}`
        : `${to} has not taken over from ${node}${becauseText(reason || outcome)}`,
  ],
  TransferRejected: [
    "info",
    (e, node) => `${node} can't hand the leadership to ${e.to ?? "another node"}${becauseText(e.reason)}`,
  ],
  LeaseChanged: [
    "debug",
    (e, node) =>
      e.valid
        ? `${node} holds the lease, so no other node can be elected for now`
        : `${node} no longer holds the lease, so another node could be elected`,
  ],

  // — Log —
  LatestLog: ["debug", (e, node) => `${node} added ${entries(e.first, e.logId.index)} to its log`],
  EntriesPersisted: [
    "debug",
    (e, node) => `${node} saved its log up to entry ${e.through.index} in ${duration(e.ioMs)}`,
  ],
  LogTruncated: [
    "info",
    ({ after, removed }, node) =>
      `${node} removed the uncommitted ${entries(after.index + 1, after.index + removed)}, because the leader's log differs`,
  ],
  AppendRejected: ["debug", (e, node) => `${node} refused entries from ${e.from}${because(e.reason)}`],
  CommitAdvanced: [
    "debug",
    (e, node) => `${node} knows that the log is final up to entry ${e.to.index}, because a majority has saved it`,
  ],
  EntriesApplied: [
    "debug",
    (e, node) => `${node} applied the log up to entry ${e.to.index} to its state in ${duration(e.applyMs)}`,
  ],
  LogCompacted: [
    "info",
    (e, node) => `${node} deleted its log up to entry ${e.through.index}, because a snapshot replaces that part`,
  ],

  // — Membership —
  MembershipAppended: ["debug", (e, node) => `${node} now uses the configuration with ${members(e.configuration)}`],
  MembershipCommitted: ["info", (e) => `the cluster has agreed on ${members(e.configuration)}`],
  MembershipReverted: [
    "warn",
    (e, node) =>
      `${node} reverts to the configuration with ${members(e.configuration)}, because the newer one is not in the leader's log`,
  ],
  MembershipRejected: ["info", (e, node) => `${node} refused to change the members${becauseText(e.reason)}`],
  MemberLostData: ["error", (e) => e.message],
  RemovedFromCluster: ["warn", (e) => e.message],
  LearnerPromoted: ["info", (e) => `${e.learner} has caught up and becomes a voter`],
  VersionsChanged: [
    "info",
    ({ agreed, heldBackBy }) =>
      `the cluster uses version ${agreed.machine} of the application and format ${agreed.format} of rxraft` +
      (heldBackBy.length === 0 ? "" : `; silent, or on an older version: ${heldBackBy.join(", ")}`),
  ],
  LearnerHeldBack: ["warn", (e) => `${e.learner} can't become a voter yet${because(e.reason)}`],

  // — Replication —
  ReplicationStarted: ["debug", (e, node) => `${node} begins to copy its log to ${e.peer}`],
  ReplicationStopped: [
    "debug",
    (e, node) => `${node} stops sending entries to ${e.peer}${becauseOfPeer(e.reason, node, e.peer)}`,
  ],
  ReplicationStateChanged: ["debug", (e, node) => `${node} ${REPLICATION_STEPS[e.state]} ${e.peer}`],
  ReplicationProgressed: ["debug", (e, node) => `${node} knows that ${e.peer} has the log up to entry ${e.matched}`],
  PeerContacted: [
    "debug",
    (e, node) =>
      `${e.peer} answered the heartbeat of node ${node}${e.rttMs === null ? "" : ` in ${duration(e.rttMs)}`}`,
  ],
  QuorumAcknowledged: ["debug", (_, node) => `the majority has confirmed that node ${node} still leads`],

  // — Snapshots —
  SnapshotStarted: ["debug", (e, node) => `${node} begins to save a snapshot of its state${because(e.trigger)}`],
  SnapshotFailed: ["error", (e, node) => `${node} could not save a snapshot: ${e.error}`],
  SnapshotSaved: [
    "info",
    (e, node) =>
      `${node} saved a snapshot of its state at entry ${e.last.index}: ${e.bytes} bytes in ${duration(e.ms)}`,
  ],
  SnapshotSent: [
    (e) => warnIf(e.outcome === "failed"),
    (e, node) =>
      e.outcome === "acknowledged"
        ? `${e.peer} got a snapshot from ${node} in ${duration(e.ms)}`
        : `${e.peer} did not get the snapshot from ${node}${becauseOfPeer(e.outcome === "superseded" ? "resent" : e.outcome, node, e.peer)}`,
  ],
  SnapshotReceived: [
    "debug",
    (e, node) => `${node} has received ${e.receivedBytes} of ${e.bytes} bytes of a snapshot from ${e.from}`,
  ],
  SnapshotInstalled: ["info", (e, node) => `${node} caught up to entry ${e.last.index} with the leader's snapshot`],

  // — Clients —
  ProposalsAccepted: ["debug", (e, node) => `the leader added ${count(e.count, "command")} from ${node} to its log`],
  ProposalForwarded: [
    "debug",
    (e, node) => `${node} passed a command to the leader ${e.to}; it was ${e.outcome} after ${duration(e.ms)}`,
  ],
  TracedProposalAnswered: [
    "debug",
    ({ from, refusal }, node) =>
      refusal === null
        ? `${node} added a traced command from ${from} to its log`
        : `${node} refused a traced command from ${from} with the code "${refusal}"`,
  ],
  ProposalRejected: ["debug", (e, node) => `${node} refused ${count(e.count, "command")}${because(e.reason)}`],
  ProposalsDropped: [
    "debug",
    (e, node) => `${node} has no result for ${count(e.count, "command")}${because(e.reason)}`,
  ],
  ProposalsCommitted: [
    "debug",
    (e, node) => `${node} completed ${count(e.count, "command")} within ${duration(e.commitMs)}`,
  ],
  ReadServed: ["debug", (e, node) => `${node} answered ${count(e.count, "read")} ${READ_MODES[e.mode]}`],
  SessionOpened: ["debug", (e) => `session ${e.session} was opened`],
  SessionExpired: [
    (e) => warnIf(e.reason === "evicted"),
    (e) => `session ${e.session} ended after ${duration(e.idleMs)} without use${because(e.reason)}`,
  ],
  SessionClosed: ["debug", (e) => `session ${e.session} was closed by its client`],

  // — Comparison of the members' states —
  ComparisonChanged: ["debug", (e) => describeComparison(e.comparison)],
  StatesDiffer: ["error", (e, node) => describeDifference(e, node)],
  StateNotCompared: ["warn", (e) => describeNotCompared(e.reason)],
  BackupInDoubt: ["warn", (e) => e.message],
  ActionLacksTime: ["warn", (e) => describeLackOfTime(e.index)],
  StateMigrated: ["info", (e, node) => `${node} migrated its state to version ${e.version} at entry ${e.index}`],
  MigrationFailed: [(e) => (e.reason === "timedOut" ? "warn" : "error"), (e) => e.message],
  TimersNotMigrated: ["warn", (e) => e.message],
  ChangedOver: ["info", (e) => `the database logs what its transactions write, after entry ${e.index}`],
  TransactionDiverged: ["error", (e) => e.message],
  SqliteVersionsChanged: [(e) => (e.isConflict ? "warn" : "info"), (e) => e.message],
  InitialIgnored: ["warn", (e) => e.message],

  // — Storage, network and reporter —
  StorageStalled: ["warn", (e, node) => `${node} has been waiting ${duration(e.ms)} for a write to its disk`],
  StorageFull: [
    "error",
    (e, node) =>
      e.isOnlyGrowthRefused === true
        ? `the disk of ${node} has no room for more rows (${e.error}); delete rows, free space or enlarge the volume`
        : `${node} refuses commands, because its disk is full (${e.error}); free space or enlarge the volume`,
  ],
  StorageFreed: ["info", (_, node) => `${node} has disk space again`],
  StorageMeasured: [
    "debug",
    (e, node) => `${node} has ${e.logBytes} bytes of log and ${e.snapshotBytes} bytes of snapshots on its disk`,
  ],
  DataMigrated: [
    "info",
    (e, node) =>
      `${node} has migrated its data directory from version ${e.fromFormat} (entries in the log: ${e.entries}); the old files are in ${e.keptIn}, which you may delete once the cluster works`,
  ],
  ApplyingStopped: [
    "error",
    (e, node) =>
      e.isFormat === true
        ? `${node} stopped updating its state, because a newer rxraft wrote data of format ${e.neededVersion}; upgrade its rxraft`
        : `${node} stopped updating its state, because its version ${e.version} is too old; restart it with version ${e.neededVersion}`,
  ],
  CorruptionDetected: [
    (e) => (e.action === "discarded" ? "warn" : "error"),
    (e, node) => `${node} found damaged data and ${CORRUPTION_ACTIONS[e.action]}: ${e.where}`,
  ],
  DataRepaired: [
    "warn",
    (e, node) =>
      `${node} found damage in its ${e.damaged}${e.index === null ? "" : ` at entry ${e.index}`}, and repaired it from its ${e.from}; no data is lost, but check the disk`,
  ],
  PeerUnreachable: [(e) => warnIf(!e.atStart), (e, node) => `${node} can't reach ${e.peer}: ${e.error}`],
  PeerRecovered: ["info", (e) => `${e.peer} is reachable again`],
  MessageRejected: [
    "warn",
    (e, node) =>
      e.remoteAddress === undefined
        ? `${node} refused a message from ${e.from ?? "an unknown sender"}: ${e.reason}`
        : `${node} refused a connection from ${e.from ?? "an unknown sender"} at ${e.remoteAddress}: ${e.reason}`,
  ],
  ExposureChanged: [
    (e) => warnIf(e.exposedAddress !== null),
    (e, node) =>
      e.exposedAddress === null
        ? `the Raft port of ${node} is protected now`
        : describeExposure(node, e.exposedAddress),
  ],
  CertificateExpiryChanged: [
    (e) => warnIf(e.warning !== null),
    (e, node) => e.warning ?? `the certificates of ${node} are valid until ${new Date(e.expiryTime).toUTCString()}`,
  ],
  MessagesDropped: [
    "debug",
    (e, node) => `${node} dropped ${count(e.count, "message")}, which did not fit into its ${e.queue} queue`,
  ],
  SubscriberFailed: [
    "error",
    (e, node) => `an event listener of node ${node} threw ${count(e.count, "error")}: ${e.error}`,
  ],

  ...APPLICATION_KINDS,
}))(); // the marks let a bundler drop these texts from a page, even if they share a file with code that it needs

/** Every kind of event. */
export const EVENT_TYPES: readonly EventType[] = /* @__PURE__ */ Object.freeze(
  /* @__PURE__ */ Object.keys(KINDS) as EventType[],
);

/** The kinds whose severity is above `debug`. The `rxraft` command shows these kinds by default. */
export const ESSENTIAL_EVENTS: readonly EventType[] = /* @__PURE__ */ Object.freeze(
  /* @__PURE__ */ EVENT_TYPES.filter((type) => KINDS[type][0] !== "debug"),
);

const ROLES: Readonly<Record<Role, string>> = {
  follower: "a follower",
  preCandidate: "a possible candidate",
  candidate: "a candidate",
  leader: "the leader",
  learner: "a learner without a vote",
};

const UNFIT: Readonly<Record<UnfitReason, string>> = {
  outdated: "it needs a newer version",
  outvoted: "a majority has another state",
  damaged: "its database is damaged",
  storageFull: "its disk is full",
  storageStalled: "its disk is stalled",
  applicationHung: "its application hangs",
  applicationBehind: "its application is far behind",
  replaying: "it is still replaying its log",
  lagging: "its state machine is far behind",
  electionsPaused: "it leads although its elections are paused",
};

const REPLICATION_STEPS = {
  probe: "looks for the last entry that it shares with",
  replicate: "streams new entries to",
  snapshot: "sends a snapshot of its whole state to",
};

const READ_MODES = {
  linearizable: "with state that a majority has confirmed as current",
  lease: "with state that the leader's lease guarantees as current",
  stale: "with its own state, which may be out of date",
};

const CORRUPTION_ACTIONS = { refusedToStart: "refused to start", stopped: "stopped", discarded: "discarded it" };

/** The words after "because" for each reason. "It" refers to the sentence's subject, usually the node. */
const REASONS = {
  aborted: "the call was cancelled",
  alreadyVoted: "it has voted for another node",
  dataLost: "it has lost its data",
  election: "it starts an election",
  electionLost: "it lost the election",
  electionTimeout: "it has heard from no leader",
  electionWon: "it won the election",
  evicted: "there were too many sessions",
  failed: "the transfer failed",
  fatalError: "it had a fatal error",
  higherTerm: "it has learned of a newer election",
  idle: "it was idle for too long",
  indeterminate: "it can no longer learn the outcome",
  leaderAlive: "it still hears from a leader",
  leaderDiscovered: "it has heard from a leader",
  leadershipLost: "it no longer leads",
  logBehind: "the candidate's log is behind its own",
  lacksCommitted: "the candidate's log lacks a committed entry",
  logMismatch: "they don't continue its log",
  manual: "it was asked to",
  repair: "its disk has damaged data",
  membership: "the members have changed",
  notLeader: "it is not the leader",
  otherLeader: "another node has won",
  overloaded: "too many commands are waiting",
  olderFormat: "it has not reported the format of rxraft that the cluster uses",
  policy: "its log has grown",
  preVoteWon: "a majority would elect it",
  quorumLost: "a majority has stopped answering",
  quorumOutOfTouch: "too few voters have answered recently",
  rejected: "too many nodes refused their vote",
  removed: "it was removed from the cluster",
  requested: "it was asked to",
  resent: "a newer transfer replaced this one",
  slow: "it catches up too slowly",
  staleTerm: "the sender has missed a newer election",
  stopped: "it is stopping",
  stopping: "it is stopping",
  superseded: "a new leader has committed other commands instead",
  timedOut: "the time ran out",
  timeout: "too few votes arrived in time",
  transfer: "a handover of the leadership was requested",
  transferFailed: "the handover of the leadership failed",
  transferred: "the leadership was handed over",
  storageFull: "a disk is full",
  transferring: "the leadership is being handed over",
  votedForOther: "it has voted for another node",
};

/** Accepts only keys of `REASONS`, so a new reason does not compile until it has a text there. */
function because(reason: keyof typeof REASONS): string {
  return becauseText(reason);
}

/** Like `because`, but replaces "it" with the id of the leader or of the peer, since "it" could mean either. */
function becauseOfPeer(reason: keyof typeof REASONS, leader: string, peer: string): string {
  if (reason === "leadershipLost") return `, because ${leader} no longer leads`;
  return because(reason).replace("because it ", `because ${peer} `);
}

/** Like `because`, but accepts any string, such as free text or a reason from a newer version of rxraft. */
function becauseText(reason: string): string {
  return Object.hasOwn(REASONS, reason) ? `, because ${REASONS[reason as keyof typeof REASONS]}` : `: ${reason}`;
}

function vote(isGranted: boolean, isPreVote: boolean): string {
  if (isPreVote) return isGranted ? "would vote" : "would not vote";
  return isGranted ? "voted" : "did not vote";
}

function members(configuration: Configuration): string {
  const { voters, votersOutgoing, learners } = configuration;
  const outgoing = isJoint(configuration) ? ` (replacing ${idsOrNone(votersOutgoing)})` : "";
  return `the voters ${idsOrNone(voters)}${outgoing}${learners.length === 0 ? "" : ` and the learners ${idsOrNone(learners)}`}`;
}

function idsOrNone(ids: readonly string[]): string {
  return ids.join(", ") || "none";
}

function entries(first: number, last: number): string {
  return first === last ? `entry ${first}` : `entries ${first} to ${last}`;
}

const ENVELOPE: ReadonlySet<string> = new Set(["type", "seq", "runId", "nodeId", "at", "wallTime", "term"]);

/** Formats the event's own fields as `count=3 reason="superseded"`. */
function fieldsOf(event: RaftEvent): string {
  return Object.entries(event)
    .filter(([name]) => !ENVELOPE.has(name))
    .map(([name, value]) => `${name}=${JSON.stringify(value)}`)
    .join(" ");
}

/** Completes a sentence that begins with a node. */
export function describeHistoryConflict(foreignPeers: readonly string[]): string {
  return (
    `leads a new history, while the old cluster still runs on ${foreignPeers.join(", ")}. ` +
    "To keep the old cluster, start this node with an empty directory. To keep the new history, do that with the other nodes"
  );
}
