import { type Configuration, membersOf } from "../core/configuration.js";
import type { LogIndex, NodeId, Term } from "../core/entry.js";
import type { EventBodies, EventType } from "../core/events.js";
import { NO_VERSIONS, versionsOf } from "../core/versions.js";
import { AFTER_THE_END, APPLICATION_RULES, withNumbers } from "./application-metrics.js";
import { addLatency, deepFrozen, type MetricsDraft } from "./metrics-fold.js";
import { problemFoldFor, withProblems } from "./problems/fold.js";

/** An event of kind `K`, without the fields that are added when it is published (`seq`, ids and times). */
export type BodyOf<K extends EventType> = { [T in K]: { readonly type: T; readonly term: Term } & EventBodies[T] }[K];

/**
 * Updates the metrics with an event of one kind. `at` is the monotonic time of the event, in ms. The rules for frequent
 * events (marked ⊞ in `core/events.ts`) allocate no memory.
 */
type FoldRule<K extends EventType> = (draft: MetricsDraft, event: BodyOf<K>, at: number, wallTime: number) => void;

/** The rule for events that change no metrics other than `seq` and `term`. `MetricsFold` updates these two itself. */
function changesNothing(): void {
  // Nothing to fold.
}

/** The rule for each kind of event that `APPLICATION_RULES` lacks. The compiler reports a missing rule. */
const FOLD_RULES: { readonly [K in Exclude<EventType, keyof typeof APPLICATION_RULES>]: FoldRule<K> } = {
  // — The node, its storage and the members of the cluster —

  /** Sets all metrics that are restored from storage. At startup, the whole log is on disk. */
  NodeStarted(draft, event) {
    draft.runningState = "running";
    draft.role = event.role;
    draft.term = event.term;
    draft.persistedTerm = event.term;
    draft.votedFor = event.votedFor;
    draft.lastLog = event.lastLog;
    draft.persisted = event.lastLog;
    draft.snapshot = event.snapshot;
    draft.compacted = event.compacted;
    draft.committed = event.committed;
    draft.applied = event.applied;
    const agreed = versionsOf(event.committedConfiguration);
    draft.versions = deepFrozen({ own: event.versions ?? NO_VERSIONS, agreed, heldBackBy: [] });
    draft.membership = deepFrozen({
      effective: event.configuration,
      effectiveIndex: event.configurationIndex,
      committed: event.committedConfiguration,
      committedIndex: event.committedConfigurationIndex,
    });
  },
  /** Changes nothing, because `LatestLog` and `MembershipAppended` report the first entry and its configuration. */
  ClusterBootstrapped: changesNothing,
  FoundingDelayed: changesNothing,
  PeersIgnored: changesNothing,
  HistoryConflictChanged(draft, event) {
    draft.foreignPeers = event.foreignPeers.length > 0 ? Object.freeze([...event.foreignPeers]) : null;
  },
  NodeUnfit(draft, event) {
    draft.unfitReason = event.reason;
    draft.hasLostFiles = event.hasLostFiles === true;
  },
  NodeFit(draft) {
    draft.unfitReason = null;
  },
  FatalErrorRaised(draft, event) {
    draft.runningState = "failed";
    draft.fatalError = `${event.operation}: ${event.error}`;
  },
  NodeStopped(draft, event) {
    if (draft.runningState !== "failed") draft.runningState = event.reason === "fatalError" ? "failed" : "stopped";
    draft.application = withNumbers(draft.application, AFTER_THE_END);
  },
  ProblemsReported(draft, { code, problems }) {
    draft.problems = withProblems(draft.problems, code, problems);
  },
  ClockDiffers: changesNothing,
  EventLoopStalled(draft, event) {
    if (event.stalledMs > draft.eventLoopStallMaxMs) draft.eventLoopStallMaxMs = event.stalledMs;
  },
  ApplyingStopped(draft) {
    draft.isOutdated = true;
  },
  StorageFull(draft) {
    draft.isStorageFull = true;
  },
  DataMigrated: changesNothing,
  StorageFreed(draft) {
    draft.isStorageFull = false;
  },
  StorageMeasured(draft, event) {
    const { logBytes, snapshotBytes, stateBytes, databaseBytes, freeBytes, marginBytes, isLogFull = false } = event;
    draft.storage = Object.freeze({
      logBytes,
      snapshotBytes,
      stateBytes,
      ...(databaseBytes !== undefined && { databaseBytes, isLogFull }),
      ...(freeBytes !== undefined && { freeBytes }),
      ...(marginBytes !== undefined && { marginBytes }),
      ...(event.isGrowthRefused === true && { isGrowthRefused: true }),
      ...(event.isApplyBlocked === true && { isApplyBlocked: true }),
    });
  },
  StorageStalled(draft) {
    draft.counters.storageStalls += 1;
  },
  /** If the corruption makes the node fail, `FatalErrorRaised` follows and changes the metrics. */
  CorruptionDetected: changesNothing,
  DataRepaired: changesNothing,

  ComparisonChanged(draft, event) {
    draft.comparison = deepFrozen(event.comparison);
  },
  /** `ComparisonChanged` has the difference, too. */
  StatesDiffer: changesNothing,
  StateNotCompared: changesNothing,
  BackupInDoubt: changesNothing,
  ActionLacksTime: changesNothing,
  StateMigrated: changesNothing,
  MigrationFailed: changesNothing,
  TimersNotMigrated: changesNothing,
  TransactionDiverged: changesNothing,
  InitialIgnored: changesNothing,

  MembershipAppended(draft, event) {
    setEffective(draft, event.configuration, event.index);
  },
  MembershipCommitted(draft, event) {
    setCommitted(draft, event.configuration, event.index);
  },
  VersionsChanged(draft, { agreed, heldBackBy }) {
    draft.versions = deepFrozen({ own: draft.versions.own, agreed, heldBackBy });
  },
  MembershipRejected: changesNothing,
  MemberLostData: changesNothing,
  RemovedFromCluster(draft) {
    draft.isRemoved = true;
  },
  LearnerPromoted: changesNothing,
  LearnerHeldBack: changesNothing,
  MembershipReverted(draft, event) {
    setEffective(draft, event.configuration, event.index);
  },

  // — Terms, votes and leadership —

  RoleChanged(draft, event) {
    draft.role = event.to;
  },
  ElectionTimeoutElapsed: changesNothing,
  ElectionTimeoutExtended: changesNothing,
  QuorumCheckExtended: changesNothing,
  ElectionsPaused(draft) {
    draft.electionsPaused = true;
  },
  ElectionsResumed(draft) {
    draft.electionsPaused = false;
  },
  PreVoteStarted: changesNothing,
  PreVoteConcluded: changesNothing,
  ElectionStarted(draft) {
    draft.counters.electionsStarted += 1;
  },
  /** `votedFor` changes only once the vote is on disk; see `HardStatePersisted`. */
  VoteGranted: changesNothing,
  VoteRejected: changesNothing,
  ElectionDelayed: changesNothing,
  VoteReceived: changesNothing,
  ElectionWon(draft) {
    draft.counters.electionsWon += 1;
  },
  ElectionLost(draft) {
    draft.counters.electionsLost += 1;
  },
  /** §5.2: a new term has no leader yet. */
  TermAdvanced(draft, event) {
    draft.term = event.to;
    draft.leaderId = null;
  },
  HardStatePersisted(draft, event) {
    draft.persistedTerm = event.persistedTerm;
    draft.votedFor = event.votedFor;
  },
  NewLeader(draft, event) {
    draft.leaderId = event.leaderId;
    draft.isRemoved = false;
  },
  LeaderLost(draft) {
    draft.leaderId = null;
  },

  /** `leadership` is frozen. It stays the same object if an event changes nothing. */
  LeadershipAcquired(draft, { term, noopIndex }, at) {
    draft.leadership = Object.freeze({ term, sinceAt: at, noopIndex, established: false, leaseValid: false });
  },
  LeadershipEstablished(draft) {
    if (draft.leadership === null || draft.leadership.established) return;
    draft.leadership = Object.freeze({ ...draft.leadership, established: true });
  },
  LeaseChanged(draft, event) {
    if (draft.leadership === null || draft.leadership.leaseValid === event.valid) return;
    draft.leadership = Object.freeze({ ...draft.leadership, leaseValid: event.valid });
  },
  LeadershipLost(draft) {
    draft.leadership = null;
    draft.peers.clear();
    draft.lastQuorumAckAt = null;
  },
  LeadershipTransferStarted: changesNothing,
  LeadershipTransferEnded: changesNothing,
  TransferRejected: changesNothing,

  // — The log and its snapshots —

  LatestLog(draft, event) {
    draft.lastLog = event.logId;
  },
  EntriesPersisted(draft, event) {
    draft.persisted = event.through;
    addLatency(draft.latencies.append, event.ioMs);
  },
  LogTruncated(draft, event) {
    draft.lastLog = event.after;
    draft.persisted = event.persisted;
    draft.counters.entriesTruncated += event.removed;
  },
  AppendRejected: changesNothing,
  CommitAdvanced(draft, event) {
    draft.committed = event.to;
  },
  EntriesApplied(draft, event) {
    draft.applied = event.to;
    addLatency(draft.latencies.apply, event.applyMs);
  },
  LogCompacted(draft, event) {
    draft.compacted = event.through;
  },

  SnapshotSaved(draft, event) {
    draft.snapshot = event.last;
  },
  SnapshotStarted: changesNothing,
  SnapshotFailed: changesNothing,
  /** This event is about one chunk. Whole snapshots are counted in `snapshotsReceived` by `SnapshotInstalled`. */
  SnapshotReceived: changesNothing,
  /** §7: the snapshot replaces the whole log. Every entry through `last` is now committed, applied and compacted. */
  SnapshotInstalled(draft, event) {
    draft.snapshot = event.last;
    draft.compacted = event.last;
    draft.applied = event.last;
    if (event.last.index > draft.committed.index) draft.committed = event.last;
    draft.lastLog = event.lastLog;
    draft.persisted = event.persisted;
    setEffective(draft, event.configuration, event.configurationIndex);
    if (event.configurationIndex <= event.last.index)
      setCommitted(draft, event.configuration, event.configurationIndex);
    draft.counters.snapshotsReceived += 1;
  },

  // — Replication to peers, while this node leads. Events about a peer are ignored after `ReplicationStopped` —

  ReplicationStarted(draft, event) {
    draft.peers.set(event.peer, {
      state: "probe",
      matched: 0,
      next: event.next,
      inFlight: 0,
      lastContactAt: null,
      rttMs: null,
    });
  },
  ReplicationStopped(draft, event) {
    draft.peers.delete(event.peer);
  },
  ReplicationStateChanged(draft, event) {
    const peer = draft.peers.get(event.peer);
    if (peer !== undefined) peer.state = event.state;
  },
  ReplicationProgressed(draft, event) {
    const peer = draft.peers.get(event.peer);
    if (peer === undefined) return;
    peer.matched = event.matched;
    peer.next = event.next;
    peer.inFlight = event.inFlight;
  },
  PeerContacted(draft, event, at) {
    const peer = draft.peers.get(event.peer);
    if (peer === undefined) return;
    peer.lastContactAt = at;
    peer.rttMs = event.rttMs;
  },
  QuorumAcknowledged(draft, event) {
    draft.lastQuorumAckAt = event.since;
  },

  // — Connections, sent snapshots and messages —

  PeerUnreachable(draft, event) {
    draft.unreachable = Object.freeze({ ...draft.unreachable, [event.peer]: event.error });
  },
  PeerRecovered(draft, event) {
    if (Object.hasOwn(draft.unreachable, event.peer)) draft.unreachable = without(draft.unreachable, event.peer);
  },

  /** The counter includes only snapshots that the peer has acknowledged. */
  SnapshotSent(draft, event) {
    if (event.outcome === "acknowledged") draft.counters.snapshotsSent += 1;
  },
  MessageRejected(draft) {
    draft.counters.messagesRejected += 1;
  },
  SqliteVersionsChanged(draft, event) {
    draft.sqliteConflict = event.isConflict ? event.message : null;
  },
  ChangedOver: changesNothing,
  CertificateExpiryChanged(draft, event) {
    draft.certificateExpiryTime = event.expiryTime;
  },
  ExposureChanged(draft, event) {
    draft.exposedAddress = event.exposedAddress;
  },
  MessagesDropped(draft, event) {
    draft.counters.messagesDropped += event.count;
  },

  // — Calls, sessions and reporters —

  ProposalsAccepted(draft, event) {
    draft.counters.proposalsAccepted += event.count;
  },
  ProposalsCommitted(draft, event) {
    draft.counters.proposalsCommitted += event.count;
    addLatency(draft.latencies.commit, event.commitMs);
  },
  ProposalForwarded(draft, event) {
    draft.counters.proposalsForwarded += 1;
    addLatency(draft.latencies.forward, event.ms);
  },
  TracedProposalAnswered: changesNothing,
  ProposalRejected(draft, event) {
    draft.counters.proposalsRejected += event.count;
  },
  ProposalsDropped(draft, event) {
    draft.counters.proposalsDropped += event.count;
  },
  ReadServed(draft, event) {
    draft.counters.readsServed += event.count;
  },
  SessionOpened(draft) {
    draft.counters.sessionsOpened += 1;
  },
  SessionExpired(draft) {
    draft.counters.sessionsExpired += 1;
  },
  SessionClosed: changesNothing,
  SubscriberFailed(draft, event) {
    draft.counters.subscriberErrors += event.count;
  },
};

/**
 * All rules as a `Map`, so that an unknown event type, which a newer version may have added, never finds a rule. In a
 * plain object, a type such as "constructor" would find an inherited property.
 */
export const RULE_OF: ReadonlyMap<string, FoldRule<EventType>> = new Map(
  [
    ...(Object.entries(FOLD_RULES) as [string, FoldRule<EventType>][]),
    ...Object.entries(APPLICATION_RULES).map(([type, numbersOf]): [string, FoldRule<EventType>] => [
      type,
      (draft, event) =>
        (draft.application = withNumbers(draft.application, numbersOf(draft.application, event as never))),
    ]),
  ].map(([type, rule]) => [type, withProblemFold(rule, type as EventType)]),
);

/** After the rule, lets the table of problems judge the event. The kinds that change no problem pay nothing. */
function withProblemFold(rule: FoldRule<EventType>, type: EventType): FoldRule<EventType> {
  const foldProblems = problemFoldFor(type);
  if (foldProblems === null) return rule;
  return (draft, event, at, wallTime) => {
    rule(draft, event, at, wallTime);
    draft.problems = foldProblems(draft, event, wallTime);
  };
}

function setCommitted(draft: MetricsDraft, committed: Configuration, committedIndex: LogIndex): void {
  draft.membership = deepFrozen({ ...draft.membership, committed, committedIndex });
}

/** Also drops peers from `unreachable` once they are no longer in the effective configuration. */
function setEffective(draft: MetricsDraft, effective: Configuration, effectiveIndex: LogIndex): void {
  draft.membership = deepFrozen({ ...draft.membership, effective, effectiveIndex });
  const members = membersOf(draft.membership.effective);
  for (const id of Object.keys(draft.unreachable))
    if (!members.includes(id)) draft.unreachable = without(draft.unreachable, id);
}

function without(unreachable: Readonly<Record<NodeId, string>>, peer: NodeId): Readonly<Record<NodeId, string>> {
  return Object.freeze(Object.fromEntries(Object.entries(unreachable).filter(([id]) => id !== peer)));
}
