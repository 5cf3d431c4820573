/** The deterministic Raft core, without I/O, clock or RxJS. Most applications use the entry point `rxraft` instead. */
export type { ClusterIdentity, Configuration, Membership, NodeInfo, Versions } from "./configuration.js";
export type { Entry, EntryKind, Incarnation, LogId, LogIndex, NodeId, Term } from "./entry.js";
export type {
  EventBodies,
  EventEnvelope,
  EventOf,
  EventType,
  LeadershipLossReason,
  RaftEvent,
  RaftEventBody,
  ReplicationState,
  Role,
  RoleChangeReason,
  UnfitReason,
  VoteRejection,
} from "./events.js";
export type { MembershipChange, NewNode } from "./membership.js";
export type {
  Append,
  AppendRejected,
  AppendReply,
  Heartbeat,
  HeartbeatReply,
  InstallSnapshot,
  InstallSnapshotReply,
  Introduction,
  MessageHeader,
  Outbound,
  PreVoteReply,
  PreVoteRequest,
  RaftMessage,
  SnapshotMeta,
  TimeoutNow,
  VoteReply,
  VoteRequest,
} from "./messages.js";
export { type CoreOptions, DEFAULT_CORE_OPTIONS } from "./options.js";
export { RaftCore } from "./raft.js";
export type { CoreStatus, PeerStatus, Restored } from "./state.js";
export type {
  AppliedInput,
  ApplyEffect,
  CampaignInput,
  ChangeMembershipInput,
  CommitHintInput,
  CompactInput,
  ConnectionInput,
  DurableWrite,
  EntriesReadInput,
  ForeignPeerInput,
  FoundInput,
  PermitFoundingInput,
  HaltInput,
  HardState,
  Input,
  LogRead,
  MembershipOutcome,
  MessageInput,
  PauseElectionsInput,
  PersistedInput,
  ProposalOutcome,
  ProposeInput,
  ReadInput,
  ReadOutcome,
  SnapshotAbandonedInput,
  SnapshotChunk,
  SnapshotInstalledInput,
  SnapshotSavedInput,
  SnapshotSend,
  SnapshotSendEndedInput,
  SnapshotStagedInput,
  StepDownInput,
  StoppingInput,
  SuspendedInput,
  TransferInput,
  TransferOutcome,
  TurnOutput,
  VersionReportInput,
  WithdrawChangeInput,
} from "./turn.js";

// Types that the signatures above name
export type {
  CallOutcome,
  JobRun,
  LockChange,
  OwnLockChange,
  ScheduleSlot,
  SlotChange,
  SlotProgress,
  StreamChange,
} from "./application-events.js";
export type { LockWait } from "./configuration.js";
export type { Difference } from "./events.js";
export type { Addressable } from "./identity.js";
export type { MembershipSteps, WholeMembership } from "./membership.js";
export type { EmptyPeersInput, HealthInput, ReplaceStateInput, StorageSpaceInput, WantsStateInput } from "./turn.js";
