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
export { msgpackCodec } from "./codec/index.js";
export { type Configuration, configurationOf, type NodeInfo, type Versions } from "./core/configuration.js";
export { type EntryKind, type LogId, type LogIndex, type NodeId, ORIGIN, type Term } from "./core/entry.js";
export {
  EVENT_SCHEMA_VERSION,
  type EventEnvelope,
  type EventOf,
  type EventType,
  type RaftEvent,
  type ReplicationState,
  type Role,
  type UnfitReason,
} from "./core/events.js";
export type { CoreOptions } from "./core/options.js";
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
  RaftError,
  ResultLostError,
  SessionExpiredError,
  StoppedError,
  StorageError,
  StorageFullError,
  TimeoutError,
  TransferError,
  TransportError,
} from "./base/errors.js";
export type { Lock, LockOptions } from "./coordination/lock.js";
export type { Connection, Dispatched, DispatchOptions, Store } from "./store/interface.js";
export { type CronCoordinator, cronCoordinator } from "./store/jobs/cron-coordinator.js";
export type { Job } from "./store/jobs/job-runner.js";
export type { JobOptions } from "./store/jobs/job-settings.js";
export {
  type AnywhereOptions,
  type HoldingSlotContext,
  onSchedule,
  type ScheduleNode,
  type ScheduleOptions,
  type SlotContext,
} from "./store/jobs/on-schedule.js";
export { type HoldingContext, type HoldingOptions, whileHolding } from "./store/jobs/while-holding.js";
export { type JobContext, whileLeader } from "./store/jobs/while-leader.js";
export {
  bufferEvents,
  type BufferEventsOptions,
  type CurrentState,
  type EventsMissed,
  type StreamItem,
} from "./events/buffer.js";
export { recent, type RecentEvents, type RecentOptions } from "./events/recent.js";
export { describeEvent, EVENT_TYPES, isEventType, type Severity, severityOf } from "./events/text.js";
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
} from "./events/metrics.js";
export { reduceMetrics, toMetrics } from "./events/metrics-fold.js";
export { type ActiveLeadership } from "./events/leadership.js";
export {
  type KnownLeader,
  type KnownRole,
  leaderChanges,
  membershipChanges,
  type ObservedNode,
  ofType,
  roleChanges,
  waitFor,
  type WaitOptions,
} from "./events/operators.js";
export type { Reporter } from "./events/reporter.js";
export { onDisk } from "./engine/databases/on-disk.js";
export type { NodeOptions } from "./engine/options.js";
export { type Proposed, type Proposer, proposeTo, type ProposeToOptions } from "./store/propose-to.js";
export type { Applied, CallOptions, MembershipOptions, ReadOptions } from "./base/call.js";
export type { CommittedOptions } from "./base/call.js";
export type { DiskMachine } from "./base/disk-machine.js";
export type { ExportedSnapshot } from "./base/ports.js";
export type { RaftNode } from "./node/raft-node.js";
export type { DataMetrics, ObservableValue, ReplicationMetrics, ServerMetrics } from "./events/metrics.js";
export type { ObservedTurn, TurnObserver } from "./engine/turn-loop.js";
export {
  createRaftNode,
  type OpenNodeOptions,
  openRaftNode,
  openReplicated,
  type OpenReplicatedOptions,
  type RaftNodeOptions,
} from "./open.js";
export {
  bytesCodec,
  type CallSignal,
  type Clock,
  type Codec,
  type Committed,
  type ConnectionChange,
  type Inbound,
  nullReporter,
  type PeerMessage,
  type RaftReporter,
  type RecoveredState,
  type Rejection,
  type StateMachine,
  type Storage,
  type StorageIdentity,
  type StoredCommit,
  systemClock,
  type Transport,
  type TransportIdentity,
} from "./base/ports.js";
export { type ActionsOptions, type CommittedAction, type ReplicatedNode, ReplicatedStore } from "./store/store.js";
export { type Reduced, type Reducer, replicatedMachine, type ReplicatedMachine } from "./store/replicated-machine.js";
export {
  ClientSession,
  openSession,
  type OpenSessionOptions,
  type SessionNode,
} from "./store/sessions/client-session.js";
export type { ScheduleCommand, ScheduleProgress } from "./coordination/schedule-table.js";
export { sessionCodec } from "./store/sessions/session-codec.js";
export type { SessionCommand, SessionId, SessionRefusal, SessionResult } from "./store/sessions/session-command.js";
export {
  DEFAULT_SESSION_LIMITS,
  type SessionMachine,
  type SessionMachineOptions,
  withSessions,
} from "./store/sessions/session-machine.js";
export type { SessionLimits } from "./store/sessions/session-table.js";
export { MemoryDisk } from "./storage/memory-disk.js";
export { MemoryStorage } from "./storage/memory.js";
export { MemoryNetwork, MemoryTransport } from "./transport/memory.js";
export { Table } from "./table/table.js";
