import type { Observable } from "rxjs";
import { type Configuration, NO_CONFIGURATION, type Versions } from "../core/configuration.js";
import { type LogId, type LogIndex, type NodeId, ORIGIN, type Term } from "../core/entry.js";
import type { Comparison, EventBodies, ReplicationState, Role, UnfitReason } from "../core/events.js";
import { NO_VERSIONS } from "../core/versions.js";
import { type ApplicationMetrics, NO_APPLICATION_METRICS } from "./application-metrics.js";
import { NO_PROBLEMS, type Problem } from "../core/problem.js";

/**
 * The state of one node as a plain frozen object. Every field is computed from the node's events, so a recording of the
 * events gives the same metrics on any machine. Fields whose names end in `At` are times on the node's monotonic clock,
 * in ms.
 */
export interface RaftMetrics {
  /** The `seq` of the last event that these metrics include; 0 before the first event. */
  readonly seq: number;
  /** The node's `id`. */
  readonly nodeId: NodeId;
  /** Identifies one run of the node, from `start()` to `stop()` or a crash. */
  readonly runId: string;
  /** `initial` until `NodeStarted`. The node never leaves `stopped` or `failed`. */
  readonly runningState: "initial" | "running" | "stopped" | "failed";
  /** The error that made the node fail; null if the node has not failed. */
  readonly fatalError: string | null;
  /** What is wrong now, the most urgent first. It stays the same array until a problem begins, changes or ends. */
  readonly problems: readonly Problem[];
  /** The node's role in `term`. */
  readonly role: Role;
  /** The latest term that this node has seen. */
  readonly term: Term;
  /** The vote on disk: the node that this node voted for in `persistedTerm`. */
  readonly votedFor: NodeId | null;
  /** The term on disk. It lags behind `term` until a new term has been written. */
  readonly persistedTerm: Term;
  /** The leader of `term`; null while this node knows none, as during an election. */
  readonly leaderId: NodeId | null;
  /**
   * True from `pauseElections()` until `resumeElections()`. Meanwhile the node leaves elections to the other voters.
   */
  readonly electionsPaused: boolean;
  /**
   * True once the node has stopped applying because it needs a newer version of the state machine (`ApplyingStopped`).
   * The state machine then stays out of date, even if a snapshot from the leader advances `applied`.
   */
  readonly isOutdated: boolean;
  /**
   * True from `RemovedFromCluster` until a leader contacts the node again. `membership` may still list the node,
   * because its log has ended before its removal.
   */
  readonly isRemoved: boolean;
  /** True from `StorageFull` until `StorageFreed`. The node refuses commands meanwhile, or the growth of its database. */
  readonly isStorageFull: boolean;
  /** The sizes of the log, the snapshots and the state. Null unless the node has a data directory. */
  readonly storage: EventBodies["StorageMeasured"] | null;
  /** Why the node is unfit, from `NodeUnfit` until `NodeFit`; null while it is fit. */
  readonly unfitReason: UnfitReason | null;
  /** True once the files of the running node were deleted or replaced (`NodeUnfit`). */
  readonly hasLostFiles: boolean;
  /** Whether the members have equal states. Null if this node compares nothing. */
  readonly comparison: Comparison | null;
  /** This node's leadership; null if this node is not the leader. */
  readonly leadership: Leadership | null;
  /** The last entry of this node's log. It may not be on disk or committed yet. */
  readonly lastLog: LogId;
  /** The last entry that is on this node's disk. */
  readonly persisted: LogId;
  /** The last entry that this node knows to be committed. */
  readonly committed: LogId;
  /** The last entry that this node has applied, or that a restored snapshot covers. Raft's own entries count too. */
  readonly applied: LogId;
  /** The last entry that the latest snapshot covers. Its index is 0 before the first snapshot. */
  readonly snapshot: LogId;
  /** The last entry that this node has deleted from its log. Its index is 0 while the log is complete. */
  readonly compacted: LogId;
  /** The members of the cluster, as this node knows them. */
  readonly membership: MembershipMetrics;
  /** The versions that this node reads, and those that the cluster has agreed on. */
  readonly versions: VersionMetrics;
  /** One entry for each peer while this node leads; otherwise empty. */
  readonly replication: Readonly<Record<NodeId, PeerMetrics>>;
  /** Peers to which the connection was lost or could not be made, each with the reason. */
  readonly unreachable: Readonly<Record<NodeId, string>>;
  /** When the first certificate of the Raft port expires, in ms since 1970; null without certificates. */
  readonly certificateExpiryTime: number | null;
  /** The address of the Raft port, if it is open to other machines without a secret or certificates; otherwise null. */
  readonly exposedAddress: string | null;
  /** Names the members' versions of SQLite while they differ (`SqliteVersionsChanged`); otherwise null. */
  readonly sqliteConflict: string | null;
  /** The peers that still run the old cluster beside this restored node (`HistoryConflictChanged`); otherwise null. */
  readonly foreignPeers: readonly NodeId[] | null;
  /**
   * The leader sends heartbeats to all peers in rounds. This is the start time of the latest round that a quorum has
   * answered. Null before the first such round, and while this node does not lead.
   */
  readonly lastQuorumAckAt: number | null;
  /** Locks, jobs and clients. */
  readonly application: ApplicationMetrics;
  /** How often things have happened in this run. */
  readonly counters: RaftCounters;
  /** How long disk writes, proposals and `apply` have taken in this run. */
  readonly latencies: RaftLatencies;
  /** The number of proposals made on this node that are in the leader's log but have no result yet. */
  readonly pendingProposals: number;
  /** The longest stall reported by `EventLoopStalled`, in ms; 0 if there was none. */
  readonly eventLoopStallMaxMs: number;
}

/** The versions of the application and of rxraft's formats. */
export interface VersionMetrics {
  /** What this node reads. */
  readonly own: Versions;
  /** What the cluster may use. No member can go back below these. */
  readonly agreed: Versions;
  /** The members that have not reported a version which another member reads. Empty unless this node leads. */
  readonly heldBackBy: readonly NodeId[];
}

/** This node's leadership in one term. */
export interface Leadership {
  /** The term in which this node leads. */
  readonly term: Term;
  /** When this node became the leader. */
  readonly sinceAt: number;
  /**
   * The index of the no-op entry with which this leader began its term (paper §8). Once this entry is committed, all
   * earlier entries are committed too.
   */
  readonly noopIndex: LogIndex;
  /**
   * True once an entry of this term is committed and a quorum has acknowledged this leader. From then on, `whileLeader`
   * runs its job while the lease is valid.
   */
  readonly established: boolean;
  /** True while the leader's lease is valid. Then `lease` reads need no round trip (thesis §6.4.1). */
  readonly leaseValid: boolean;
}

/** The members of the cluster: the configuration in force and the committed one. */
export interface MembershipMetrics {
  /** The configuration in force: the last one in the log, even if it is not committed yet (thesis §4.1). */
  readonly effective: Configuration;
  /** The entry that holds `effective`. */
  readonly effectiveIndex: LogIndex;
  /** The last configuration that is committed. It differs from `effective` only during a change. */
  readonly committed: Configuration;
  /** The entry that holds `committed`. */
  readonly committedIndex: LogIndex;
}

/** The replication progress of one peer, as this leader knows it (paper, figure 2: "volatile state on leaders"). */
export interface PeerMetrics {
  /** Whether the leader looks for the end of the peer's log, streams entries to it, or sends it a snapshot. */
  readonly state: ReplicationState;
  /** The last index that is known to be on the peer's disk (`matchIndex`). */
  readonly matched: LogIndex;
  /** The index of the next entry to send (`nextIndex`). */
  readonly next: LogIndex;
  /** The number of appends that the peer has not acknowledged yet; 0 unless `state` is `replicate`. */
  readonly inFlight: number;
  /** The time of the peer's latest answer to a heartbeat round; null before the first answer. */
  readonly lastContactAt: number | null;
  /** The last known round-trip time of a heartbeat, ms; null before the first answer. */
  readonly rttMs: number | null;
}

/** Counters that begin at 0 when the node is created. */
export interface RaftCounters {
  /** How often this node has become a candidate. Pre-votes don't count. */
  readonly electionsStarted: number;
  /** The elections that this node has won. */
  readonly electionsWon: number;
  /** The elections of this node that have ended without a win. */
  readonly electionsLost: number;
  /** Proposals of this node that have entered the leader's log. */
  readonly proposalsAccepted: number;
  /** Proposals that this node has sent to the leader, whatever the answer was. */
  readonly proposalsForwarded: number;
  /** Proposals that this node has refused (`ProposalRejected`). */
  readonly proposalsRejected: number;
  /** Proposals of this node that have ended without a result (`ProposalsDropped`). */
  readonly proposalsDropped: number;
  /** Proposals of this node that have got their results. */
  readonly proposalsCommitted: number;
  /**
   * The reads that this node has answered. The queries of one request count as one. A stale query that is answered at
   * once doesn't count.
   */
  readonly readsServed: number;
  /**
   * The number of sessions that the state machine has opened. Sessions that were restored from a snapshot don't count.
   */
  readonly sessionsOpened: number;
  /** The sessions that were idle for too long, or evicted. */
  readonly sessionsExpired: number;
  /** The snapshots that this node has sent, and that a peer has acknowledged. */
  readonly snapshotsSent: number;
  /** The snapshots from a leader that this node has installed. */
  readonly snapshotsReceived: number;
  /** Messages and connections that this node has refused (`MessageRejected`). */
  readonly messagesRejected: number;
  /** Messages that were dropped because a queue was full. */
  readonly messagesDropped: number;
  /** Exceptions of the reporter, and of the subscribers of the node's streams. */
  readonly subscriberErrors: number;
  /** Uncommitted entries that this node has removed, because they conflicted with the leader's log. */
  readonly entriesTruncated: number;
  /** How often a write has waited for the disk for `storageStallMs` (`StorageStalled`). */
  readonly storageStalls: number;
}

/** A summary of measured durations, in ms. */
export interface LatencySummary {
  /** The number of measurements. */
  readonly count: number;
  /** Their sum. Divide it by `count` for the mean. */
  readonly sumMs: number;
  /** The longest of them. */
  readonly maxMs: number;
  /** The latest of them. */
  readonly lastMs: number;
}

export interface RaftLatencies {
  /** The duration of each write that made log entries durable. */
  readonly append: LatencySummary;
  /** The time from `propose` until the command is applied. Only the slowest proposal of each batch is measured. */
  readonly commit: LatencySummary;
  /** The time that the state machine takes to apply each batch. */
  readonly apply: LatencySummary;
  /** How long each forwarded proposal waited for the leader's answer. `commit` includes this time. */
  readonly forward: LatencySummary;
}

/**
 * The metrics before the first event.
 *
 * @example
 * const metrics = recordedEvents.reduce(reduceMetrics, initialMetrics());
 */
export function initialMetrics(nodeId: NodeId = "", runId = ""): RaftMetrics {
  return Object.freeze({
    seq: 0,
    nodeId,
    runId,
    runningState: "initial",
    fatalError: null,
    problems: NO_PROBLEMS,
    role: "follower",
    term: 0,
    votedFor: null,
    persistedTerm: 0,
    leaderId: null,
    electionsPaused: false,
    isOutdated: false,
    isRemoved: false,
    isStorageFull: false,
    storage: null,
    unfitReason: null,
    hasLostFiles: false,
    comparison: null,
    leadership: null,
    lastLog: ORIGIN,
    persisted: ORIGIN,
    committed: ORIGIN,
    applied: ORIGIN,
    snapshot: ORIGIN,
    compacted: ORIGIN,
    membership: Object.freeze({
      effective: NO_CONFIGURATION,
      effectiveIndex: 0,
      committed: NO_CONFIGURATION,
      committedIndex: 0,
    }),
    versions: Object.freeze({ own: NO_VERSIONS, agreed: NO_VERSIONS, heldBackBy: Object.freeze([]) }),
    replication: Object.freeze({}),
    unreachable: Object.freeze({}),
    certificateExpiryTime: null,
    exposedAddress: null,
    sqliteConflict: null,
    foreignPeers: null,
    lastQuorumAckAt: null,
    application: NO_APPLICATION_METRICS,
    counters: ZERO_COUNTERS,
    latencies: Object.freeze({ append: NO_LATENCY, commit: NO_LATENCY, apply: NO_LATENCY, forward: NO_LATENCY }),
    pendingProposals: 0,
    eventLoopStallMaxMs: 0,
  });
}

const NO_LATENCY: LatencySummary = Object.freeze({ count: 0, sumMs: 0, maxMs: 0, lastMs: 0 });

const ZERO_COUNTERS: RaftCounters = Object.freeze({
  electionsStarted: 0,
  electionsWon: 0,
  electionsLost: 0,
  proposalsAccepted: 0,
  proposalsForwarded: 0,
  proposalsRejected: 0,
  proposalsDropped: 0,
  proposalsCommitted: 0,
  readsServed: 0,
  sessionsOpened: 0,
  sessionsExpired: 0,
  snapshotsSent: 0,
  snapshotsReceived: 0,
  messagesRejected: 0,
  messagesDropped: 0,
  subscriberErrors: 0,
  entriesTruncated: 0,
  storageStalls: 0,
});

/** An Observable whose current value can be read at any time. */
export interface ObservableValue<T> extends Observable<T> {
  /** The value that a new subscriber would receive first. It can also be read after the stream has ended. */
  readonly value: T;
}

/** A value that changes, with the reading side of a `BehaviorSubject`. */
export interface LiveValue<T> extends ObservableValue<T> {
  /** Returns `value`. The function is bound, so it can be passed on, for example to `useSyncExternalStore`. */
  readonly getValue: () => T;
}

/** The node's role, term and vote, the leader and the members. */
export type ServerMetrics = Pick<
  RaftMetrics,
  "nodeId" | "runningState" | "role" | "term" | "votedFor" | "leaderId" | "leadership" | "membership"
>;

/** The commit index and the other positions in the log, and the number of pending proposals. */
export type DataMetrics = Pick<
  RaftMetrics,
  "lastLog" | "persisted" | "committed" | "applied" | "snapshot" | "compacted" | "pendingProposals"
>;

/** The unreachable peers and, while this node leads, the replication progress of every peer. */
export type ReplicationMetrics = Pick<RaftMetrics, "replication" | "unreachable" | "lastQuorumAckAt">;
