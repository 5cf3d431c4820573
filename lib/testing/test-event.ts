import { unknownOptions } from "../base/check.js";
import { ConfigError, type ConfigProblem } from "../base/errors.js";
import { type Configuration, configurationOf } from "../core/configuration.js";
import { ORIGIN } from "../core/entry.js";
import type { EventOf, EventType } from "../core/events.js";
import { deepFrozen, madeUp } from "../events/metrics-fold.js";
import type { BodyOf } from "../events/metrics-rules.js";
import { checkEventType } from "../events/operators.js";
import { problemOf } from "../events/problems/rules.js";

export const TEST_RUN_ID = "run-1";
/** The wall time of a test event whose `at` is 0. */
export const TEST_EPOCH_MS = 1_700_000_000_000;

/**
 * Returns a complete event of one kind, for the test of a pipe or a reporter. By default it is the first event of node
 * `a` in term 1, in a cluster of `a`, `b` and `c`. `at` is 10 × `seq`. Equal arguments give equal events.
 * @throws {ConfigError} if the kind or a field is unknown, or a field has the wrong type.
 * @example
 * const events = cold("-a-b", { a: testEvent("NewLeader", { leaderId: "b" }), b: testEvent("LeaderLost") });
 */
export function testEvent<K extends EventType>(type: K, fields: Partial<Omit<EventOf<K>, "type">> = {}): EventOf<K> {
  const { seq = 1, at = 10 * seq } = Object(fields) as { readonly seq?: number; readonly at?: number };
  const envelope = { seq, runId: TEST_RUN_ID, nodeId: "a", at, wallTime: TEST_EPOCH_MS + at };
  const event = testBody(type, fields as Partial<BodyOf<K>>, envelope) as unknown as EventOf<K>;
  madeUp.add(event);
  return event;
}

/**
 * Like `testEvent`, but without the fields that a node adds when it publishes the event.
 * @param defaults replace the example's fields, or add to them.
 */
export function testBody<K extends EventType>(
  type: K,
  fields: Partial<Omit<BodyOf<K>, "type">> | Partial<BodyOf<K>> = {},
  defaults: object = {},
): BodyOf<K> {
  checkEventType(type);
  const body: Record<string, unknown> = { term: 1, ...deepFrozen(EXAMPLES[type]), ...defaults };
  const allowed: Record<string, unknown> = { ...body, ...OPTIONAL_FIELDS[type] };
  const problems: ConfigProblem[] = unknownOptions(fields, Object.keys(allowed), "fields");
  for (const [name, value] of Object.entries<unknown>(problems.length === 0 ? fields : {})) {
    if (value === undefined) continue;
    const example = allowed[name];
    if (value !== null && example !== null && typeof value !== typeof example)
      problems.push({ option: `fields.${name}`, value, allowed: `a value like ${JSON.stringify(example)}` });
    body[name] = value;
  }
  if (problems.length > 0) throw new ConfigError(problems);
  return { type, ...body } as BodyOf<K>;
}

/** Examples of the fields that an event has only if they are given. */
const OPTIONAL_FIELDS: { readonly [K in EventType]?: Partial<BodyOf<K>> } = {
  NodeStarted: { versions: { machine: 0, format: 0 } },
  HistoryConflictChanged: { isRefusingWrites: true },
  NodeUnfit: { hasLostFiles: true },
  StatesDiffer: { sqliteConflict: "the versions differ" },
  StorageFull: { isOnlyGrowthRefused: true },
  StorageMeasured: {
    databaseBytes: 0,
    freeBytes: 0,
    isLogFull: false,
    marginBytes: 0,
    isGrowthRefused: false,
    isApplyBlocked: false,
  },
  SnapshotFailed: { blocksCompaction: true },
  ApplyingStopped: { isFormat: true },
  MessageRejected: { remoteAddress: "127.0.0.1" },
  TimersFired: { failedNames: [] },
};

/** Three voters: a, b and c. */
export const THREE_VOTERS: Configuration = configurationOf({ a: "a:1", b: "b:1", c: "c:1" });

/** The default fields of every kind of event. */
export const EXAMPLES: { readonly [K in EventType]: Omit<BodyOf<K>, "type" | "term"> } = {
  NodeStarted: {
    incarnation: 1,
    role: "follower",
    votedFor: null,
    lastLog: ORIGIN,
    snapshot: ORIGIN,
    compacted: ORIGIN,
    committed: ORIGIN,
    applied: ORIGIN,
    configuration: THREE_VOTERS,
    configurationIndex: 0,
    committedConfiguration: THREE_VOTERS,
    committedConfigurationIndex: 0,
  },
  FoundingDelayed: { silent: ["b"], members: [], disagreeing: [], message: "No answer: b" },
  HistoryConflictChanged: { foreignPeers: ["b", "c"] },
  ElectionDelayed: { member: "c", committed: { index: 9, term: 2 }, message: "the election waits for c" },
  PeersIgnored: { message: "Not in the cluster: d" },
  ClusterBootstrapped: { configuration: THREE_VOTERS },
  RoleChanged: { from: "follower", to: "candidate", reason: "electionTimeout" },
  FatalErrorRaised: { operation: "append", error: "disk is full" },
  NodeStopped: { reason: "requested" },
  EventLoopStalled: { stalledMs: 120 },
  ClockDiffers: { aheadMs: 2_000 },
  ElectionTimeoutElapsed: { timeoutMs: 200 },
  ElectionTimeoutExtended: { lateMs: 900 },
  QuorumCheckExtended: { sleptMs: 900 },
  ElectionsPaused: { role: "follower" },
  ElectionsResumed: { role: "follower" },
  PreVoteStarted: { forTerm: 2, lastLog: ORIGIN },
  PreVoteConcluded: { granted: true, by: ["a", "b"], against: [] },
  ElectionStarted: { trigger: "timeout", lastLog: ORIGIN },
  VoteGranted: { to: "b", forTerm: 1, preVote: false },
  VoteRejected: { to: "b", forTerm: 1, preVote: false, reason: "logBehind" },
  VoteReceived: { from: "b", granted: true, preVote: false },
  ElectionWon: { durationMs: 12 },
  ElectionLost: { reason: "timeout" },
  TermAdvanced: { from: 0, to: 1, cause: "election" },
  HardStatePersisted: { persistedTerm: 1, votedFor: "a" },
  NewLeader: { leaderId: "a", previousLeaderId: null },
  LeaderLost: { previousLeaderId: "a" },
  LeadershipAcquired: { noopIndex: 1 },
  LeadershipEstablished: { commitIndex: 1 },
  LeadershipLost: { reason: "higherTerm" },
  LeaseChanged: { valid: true },
  LatestLog: { logId: { index: 1, term: 1 }, first: 1, count: 1, bytes: 32, checksum: 7, origin: "proposal" },
  EntriesPersisted: { through: { index: 1, term: 1 }, ioMs: 2 },
  LogTruncated: { after: ORIGIN, removed: 1, persisted: ORIGIN },
  AppendRejected: { from: "b", reason: "logMismatch", conflict: ORIGIN },
  CommitAdvanced: { from: 0, to: { index: 1, term: 1 } },
  EntriesApplied: { from: 1, to: { index: 1, term: 1 }, applyMs: 1 },
  LogCompacted: { through: { index: 1, term: 1 } },
  MembershipAppended: { configuration: THREE_VOTERS, index: 1, entryTerm: 1, joint: false },
  MembershipCommitted: { configuration: THREE_VOTERS, index: 1 },
  MemberLostData: { member: "b", lost: "everything", message: "b has lost its data" },
  RemovedFromCluster: { message: "the cluster has removed a" },
  MembershipRejected: { reason: "another change is under way" },
  LearnerHeldBack: { learner: "d", reason: "slow", rounds: 10 },
  LearnerPromoted: { learner: "d", index: 9 },
  LeadershipTransferStarted: { to: "b" },
  TransferRejected: { to: "z", reason: "z is not a voter" },
  LeadershipTransferEnded: { to: "b", outcome: "transferred", reason: "" },
  SnapshotStarted: { trigger: "policy", last: { index: 9, term: 1 } },
  SnapshotFailed: { error: "disk full" },
  MembershipReverted: { configuration: THREE_VOTERS, index: 0 },
  ReplicationStarted: { peer: "b", next: 2 },
  ReplicationStopped: { peer: "b", reason: "leadershipLost" },
  ReplicationStateChanged: { peer: "b", state: "replicate" },
  ReplicationProgressed: { peer: "b", matched: 1, next: 2, inFlight: 0 },
  PeerContacted: { peer: "b", rttMs: 0.5 },
  PeerUnreachable: { peer: "b", error: "connection refused", atStart: false },
  PeerRecovered: { peer: "b" },
  QuorumAcknowledged: { round: 1, since: 90 },
  SnapshotSaved: { last: { index: 1, term: 1 }, bytes: 100, ms: 3 },
  SnapshotSent: { peer: "b", outcome: "acknowledged", ms: 5 },
  SnapshotReceived: { from: "b", last: { index: 9, term: 1 }, receivedBytes: 50, bytes: 100 },
  SnapshotInstalled: {
    last: { index: 9, term: 1 },
    lastLog: { index: 9, term: 1 },
    persisted: { index: 9, term: 1 },
    configuration: THREE_VOTERS,
    configurationIndex: 4,
  },
  ProposalsAccepted: { count: 2, first: 1 },
  ProposalForwarded: { to: "b", outcome: "accepted", ms: 2 },
  TracedProposalAnswered: {
    from: "b",
    traceparent: `00-${"a".repeat(32)}-${"b".repeat(16)}-01`,
    index: 3,
    refusal: null,
    ms: 1,
  },
  ProposalRejected: { count: 1, reason: "notLeader", leaderHint: null },
  ProposalsDropped: { count: 1, reason: "superseded" },
  ProposalsCommitted: { count: 1, commitMs: 4 },
  ReadServed: { mode: "linearizable", count: 3 },
  SessionOpened: { session: 7 },
  SessionExpired: { session: 7, index: 9, reason: "idle", idleMs: 60_001 },
  SessionClosed: { session: 7, index: 9 },
  ComparisonChanged: {
    comparison: {
      verdict: "equal",
      time: 0,
      equalIndex: 9,
      difference: null,
      outvoted: [],
      changedReplays: [],
      unchecked: {},
    },
  },
  StatesDiffer: { index: 9, path: "state.total", groups: [["a", "b"], ["c"]], equalIndex: 7, isReplay: false },
  StateNotCompared: { reason: "its state is not plain data" },
  BackupInDoubt: { index: 1, message: "the backup may have a wrong state" },
  ActionLacksTime: { index: 1 },
  StateMigrated: { version: 1, index: 9 },
  MigrationFailed: { version: 1, reason: "threw", message: "migration 1 has changed nothing: on a, it has failed" },
  TimersNotMigrated: { version: 1, count: 1, message: "migration 1 leaves the actions of waiting timers as they are" },
  SqliteVersionsChanged: {
    isConflict: true,
    message: "the members run different versions of SQLite: 3.51.2 on a, 3.53.0 on b",
  },
  ChangedOver: { index: 1 },
  TransactionDiverged: { index: 1, message: "a has rolled back the transaction of entry 1" },
  InitialIgnored: { message: "a ignores its option `initial`" },
  StorageFull: { error: "ENOSPC" },
  NodeUnfit: { reason: "storageStalled" },
  NodeFit: {},
  StorageMeasured: { logBytes: 262_144, snapshotBytes: 0, stateBytes: 0 },
  StorageFreed: {},
  DataMigrated: { fromFormat: 2, entries: 9, keptIn: "data/a/before-migration" },
  VersionsChanged: { agreed: { machine: 1, format: 1 }, heldBackBy: ["c"] },
  ApplyingStopped: { version: 1, neededVersion: 2, index: 7 },
  StorageStalled: { ms: 700 },
  DataRepaired: { damaged: "snapshot", index: 1, from: "memory" },
  CorruptionDetected: { where: "log", action: "stopped" },
  MessageRejected: { from: "b", reason: "unknown type" },
  CertificateExpiryChanged: { expiryTime: 2_000_000_000_000, warning: null },
  ExposureChanged: { exposedAddress: "0.0.0.0:7101" },
  MessagesDropped: { count: 5, queue: "outbound" },
  SubscriberFailed: { error: "boom", count: 1 },
  LocksChanged: {
    changes: [
      { index: 9, name: "outbox", change: "granted", place: 0, owner: "r1", user: null, token: 9, ttlMs: 10_000 },
    ],
  },
  LockExpired: { index: 12, name: "outbox", owner: "r1", user: null, token: 9 },
  SlotsChanged: {
    changes: [
      {
        index: 9,
        name: "report",
        before: { lastSlot: null, attempt: 0, nextSlot: null },
        after: { lastSlot: TEST_EPOCH_MS, attempt: 1, nextSlot: null },
      },
    ],
    plans: [],
  },
  TablesCounted: {
    index: 9,
    isLoaded: false,
    locks: 1,
    claims: 2,
    schedules: 1,
    sessions: 1,
    keys: 0,
    timers: 0,
    fullness: 0.0002,
  },
  ActionsRefused: { index: 12, count: 2 },
  TimersFired: { index: 12, count: 3, failed: 1, error: "no such key" },
  ClientsGone: { index: 12, clients: [7] },
  SlotsOverdue: { count: 1, slots: [{ name: "report", slot: TEST_EPOCH_MS }] },
  PipeStarted: { name: "webhook", index: 9 },
  PipesMeasured: {
    pipes: [
      {
        name: "webhook",
        startIndex: 9,
        waitsFor: null,
        backlog: 2,
        backlogBytes: 200,
        maxBacklogBytes: 64 << 20,
        ageMs: 150,
        missed: 0,
      },
    ],
  },
  StreamsChanged: { streams: 1, changes: [{ change: "opened", client: "5f0c2a9e41d7b386", owner: "r1", user: null }] },
  RequestsDenied: { reason: "unauthorized", count: 1 },
  WritesShed: { count: 3 },
  BackupTaken: { last: { index: 9, term: 1 }, bytes: 100, time: 1_700_000_000_000 },
  CallsEnded: { kind: "write", outcome: "done", count: 2, totalMs: 8, times: [{ ms: 4, count: 2 }] },
  ConnectionChanged: { connection: "live", member: "a", reason: null },
  OwnLocksChanged: { locksHeld: 1, changes: [{ change: "granted", name: "outbox", token: 9, waitedMs: 4 }] },
  LockLost: { name: "outbox", token: 9, reason: "the cluster has ended its claim", locksHeld: 0 },
  PresenceLost: { cause: "silent", error: null },
  JobStarted: { name: "report", slot: null, attempt: 1, token: 9 },
  JobEnded: { name: "report", slot: null, attempt: 1, token: 9, outcome: "finished", error: null, ms: 20 },
  ErrorReported: { source: "job", subject: "report", reason: null, error: "no disk", count: 1 },
  WarningRaised: { code: "RXRAFT_SLOW_QUERY", message: "the query all has blocked its member for 80 ms" },
  ProblemsReported: { code: "noLeader", problems: [problemOf("noLeader", "a")] },
};
