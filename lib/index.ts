/**
 * rxraft uses Raft to give the processes of a Node.js service shared state and an elected leader. It reports every step
 * as an RxJS event.
 *
 * This entry point exports the node, its operators, the replicated store, client sessions and the in-memory adapters.
 * File storage is in `rxraft/storage/file`, and the TCP transport is in `rxraft/transport/tcp`. `openRaftNode` and
 * `openReplicated` load both when they need them.
 *
 * @module rxraft
 */
// eslint-disable-next-line @typescript-eslint/triple-slash-reference -- lets users' declarations name its types
/// <reference path="./core/index.ts" preserve="true" />

// Each line that begins with "// #" opens a group of the API reference (scripts/typedoc-groups.mjs).

// # Start here
export { openReplicated } from "./open/open.js";
export type { Store } from "./store/interface.js";
export { ReplicatedStore } from "./store/store.js";
export type { ReducerContext } from "./store/context.js";
export type { Reducer } from "./store/reducer/replicated-machine.js";
export { Table } from "./store/table/table.js";
export type { Lock } from "./store/coordination/lock.js";
export { whileLeader } from "./store/jobs/while-leader.js";
export { whileHolding } from "./store/jobs/while-holding.js";
export { onSchedule } from "./store/jobs/on-schedule.js";
export { pipeTransitions } from "./store/pipes/pipe-transitions.js";
export { ofType } from "./events/operators.js";
export type { GroupedAlert } from "./events/problems/alert-groups.js";
export { type Alert, type AlertOptions, type AlertSource, toAlerts } from "./events/problems/alerts.js";
export { RaftError } from "./base/errors.js";

// # Stores
export type { OpenReplicatedOptions } from "./open/open.js";
export type { Connection, Dispatched, DispatchOptions, RemoteStore, StoreOf } from "./store/interface.js";
export type { UserOptions } from "./store/user-option.js";
export type { ActionsOptions, CommittedAction, ReplicatedNode } from "./store/store.js";
export type { Transition } from "./store/transitions.js";
export { proposeTo, type Proposed, type Proposer, type ProposeToOptions } from "./store/propose-to.js";

// # Locks, jobs and schedules
export type { LockOptions } from "./store/coordination/lock.js";
export type { Job } from "./store/jobs/job-runner.js";
export type { JobOptions } from "./store/jobs/job-settings.js";
export type { AsyncJobValue } from "./store/jobs/job-result.js";
export type { JobContext, LeaderOptions } from "./store/jobs/while-leader.js";
export type { ActiveLeadership } from "./events/leadership.js";
export type { PipeContext } from "./store/pipes/delivery.js";
export type { Pipe, PipeOptions } from "./store/pipes/pipe-transitions.js";
export type { PipedTransition } from "./store/pipes/piped-transition.js";
export type { HoldingContext, HoldingOptions } from "./store/jobs/while-holding.js";
export type {
  AnywhereOptions,
  HoldingSlotContext,
  ScheduleNode,
  ScheduleOptions,
  SlotContext,
} from "./store/jobs/on-schedule.js";
export { cronCoordinator, type CronCoordinator } from "./store/jobs/cron-coordinator.js";

// # Events
export {
  type RaftEvent,
  type EventEnvelope,
  type EventOf,
  type EventType,
  type ReplicationState,
  type Role,
  type UnfitReason,
} from "./core/events.js";
export {
  type KnownLeader,
  type KnownRole,
  leaderChanges,
  membershipChanges,
  type JobNode,
  type ObservedNode,
  roleChanges,
  waitFor,
  type WaitOptions,
} from "./events/operators.js";
export { describeEvent, type Severity, severityOf } from "./events/text.js";
export {
  bufferEvents,
  type BufferEventsOptions,
  type CurrentState,
  type EventsMissed,
  type StreamItem,
} from "./events/buffer.js";
export { toAsyncIterable } from "./events/iteration.js";
export { recent, type RecentEvents, type RecentOptions } from "./events/recent.js";
export type { Reporter } from "./events/reporter.js";
export { nullReporter, type RaftReporter } from "./base/ports.js";
export type { ObservedTurn, TurnObserver } from "./node/engine/turn-loop.js";

// # Metrics
export {
  initialMetrics,
  type LatencySummary,
  type Leadership,
  type LiveValue,
  type MembershipMetrics,
  type PeerMetrics,
  type RaftCounters,
  type RaftLatencies,
  type RaftMetrics,
  type DataMetrics,
  type ObservableValue,
  type ReplicationMetrics,
  type ServerMetrics,
} from "./events/metrics.js";
export { reduceMetrics, toMetrics } from "./events/metrics-fold.js";

// # Errors
export {
  AccessError,
  ActionRefusedError,
  CommandTooLargeError,
  ConfigError,
  type ConfigProblem,
  CorruptLogError,
  DivergedError,
  EncodingError,
  FatalError,
  JobError,
  KeyReusedError,
  LockLostError,
  MembershipChangeError,
  NotLeaderError,
  OutdatedError,
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  ResultLostError,
  SessionExpiredError,
  StoppedError,
  StorageError,
  StorageFullError,
  TimeoutError,
  TransferError,
  TransportError,
} from "./base/errors.js";

// # Nodes
export { createRaftNode, type OpenNodeOptions, openRaftNode, type RaftNodeOptions } from "./open/open.js";
export type { RaftNode } from "./node/raft-node.js";
export type { NodeOptions } from "./node/engine/options.js";
export type { CoreOptions } from "./core/options.js";
export type { Applied, CallOptions, MembershipOptions, ReadOptions, CommittedOptions } from "./base/call.js";
export type { CallSignal } from "./base/ports.js";
export { type Configuration, type NodeInfo, type Versions } from "./core/configuration.js";
export { type EntryKind, type LogId, type LogIndex, type NodeId, type Term } from "./core/entry.js";

// # State machines and sessions
export type { StateMachine, Committed } from "./base/ports.js";
export { onDisk } from "./node/engine/databases/on-disk.js";
export type { DiskMachine } from "./base/disk-machine.js";
export { type Reduced, replicatedMachine, type ReplicatedMachine } from "./store/reducer/replicated-machine.js";
export {
  type ClientSession,
  openSession,
  type OpenSessionOptions,
  type SessionNode,
} from "./store/sessions/client-session.js";
export { sessionCodec } from "./store/sessions/session-codec.js";
export type { SessionCommand, SessionId, SessionRefusal, SessionResult } from "./store/sessions/session-command.js";
export { type SessionMachine, type SessionMachineOptions, withSessions } from "./store/sessions/session-machine.js";
export { type SessionLimits } from "./store/sessions/session-limits.js";
export type { ScheduleCommand, ScheduleProgress } from "./store/coordination/schedule-table.js";

// # Codecs, clocks, storages and transports
export { msgpackCodec } from "./base/codec/index.js";
export {
  type ExportedSnapshot,
  type Clock,
  type Codec,
  type ConnectionChange,
  type Inbound,
  type PeerMessage,
  type RecoveredState,
  type Rejection,
  type Storage,
  type StorageIdentity,
  type StoredCommit,
  systemClock,
  type Transport,
  type TransportIdentity,
} from "./base/ports.js";
export { MemoryDisk } from "./node/storage/memory-disk.js";
export { MemoryStorage } from "./node/storage/memory.js";
export { MemoryNetwork, MemoryTransport } from "./node/transport/memory.js";

// # Types that the signatures above name
export type { NodeOrStore } from "./base/check.js";
export type { Key as TableKey } from "./base/codec/rows.js";
export type {
  ForwardErrorCode,
  ForwardOutcome,
  ForwardReply,
  ForwardRequest,
  IdentifiedState,
  MachineNotice,
  TermStart,
  Versioning,
} from "./base/ports.js";
export type { Problem } from "./core/problem.js";
export type { CallKind, CallOutcome, Denial, PipeStatus, TableSizes } from "./core/application-events.js";
export type { Comparison } from "./core/events.js";
export type { Move } from "./core/move.js";
export type { ApplicationMetrics } from "./events/application-metrics.js";
export type { VersionMetrics } from "./events/metrics.js";
export type { CallTotals, OwnMetrics } from "./events/own-metrics.js";
export type { CommittedMembership } from "./node/engine/calls/admin-calls.js";
export type { CompareOptions } from "./node/engine/comparison/options.js";
export type { SnapshotPolicy } from "./node/engine/options.js";
export type { MemoryOperation } from "./node/storage/memory-disk.js";
export type { PeersById, PeersOption } from "./base/peers-option.js";
export type { WithContext } from "./open/open.js";
export type { RemoteMetrics, Serving, StoreMetrics } from "./store/interface.js";
export type { LockingStore } from "./store/jobs/while-holding.js";
export type { Dispatcher } from "./store/propose-to.js";
export type {
  AnswerOf,
  ArgumentOf,
  LiveAnswer,
  NoQueries,
  Queries,
  UnknownQueries,
} from "./store/queries/interface.js";
export type { LastMigration, Migration, Migrations } from "./store/reducer/migrations.js";
export type { Stamped } from "./store/sessions/session-command.js";
export type { Range as TableRange } from "./store/table/keys.js";
