import type { Configuration, Versions } from "./configuration.js";
import type { Entry, Incarnation, LogId, LogIndex, NodeId, Term } from "./entry.js";
import type { RaftEventBody, UnfitReason } from "./events.js";
import type { MembershipChange } from "./membership.js";
import type { InstallSnapshot, Outbound, RaftMessage, SnapshotMeta } from "./messages.js";

/**
 * Everything that can happen to a core. A turn takes any number of inputs. In a turn without inputs, only time has
 * passed.
 */
export type Input =
  | MessageInput
  | ProposeInput
  | ReadInput
  | PersistedInput
  | StorageSpaceInput
  | HealthInput
  | AppliedInput
  | EntriesReadInput
  | ConnectionInput
  | CommitHintInput
  | ForeignPeerInput
  | SnapshotSavedInput
  | SnapshotStagedInput
  | SnapshotAbandonedInput
  | SnapshotInstalledInput
  | SnapshotSendEndedInput
  | CompactInput
  | EmptyPeersInput
  | ReplaceStateInput
  | WantsStateInput
  | ChangeMembershipInput
  | WithdrawChangeInput
  | VersionReportInput
  | TransferInput
  | StepDownInput
  | CampaignInput
  | PauseElectionsInput
  | SuspendedInput
  | FoundInput
  | PermitFoundingInput
  | StoppingInput
  | HaltInput;

/** A peer's message arrived. */
export interface MessageInput {
  readonly type: "message";
  readonly from: NodeId;
  readonly message: RaftMessage;
}

/** Proposes commands, in order. The output of the same turn has one `ProposalOutcome` for all of them. */
export interface ProposeInput {
  readonly type: "propose";
  readonly payloads: readonly Uint8Array[];
  /**
   * True if other servers have forwarded the commands. The callers on those servers are waiting for the commit, so the
   * leader announces it at once.
   */
  readonly hasRemoteCaller?: boolean;
  /** True if the leader should announce the commit at once, although the commands are its own. */
  readonly isUrgent?: boolean;
  /**
   * True if the node can forward the commands to the leader. A `notLeader` refusal is then not final, so the core emits
   * no `ProposalRejected` for it.
   */
  readonly canForward?: boolean;
}

/**
 * Asks for a linearizable read, or for a lease read if `lease` is true. This turn or a later one answers with a
 * `ReadOutcome`.
 */
export interface ReadInput {
  readonly type: "read";
  readonly id: number;
  readonly lease: boolean;
  /**
   * Set if a follower has forwarded the read.
   * @internal
   */
  readonly origin?: ReadOrigin;
}

/**
 * The follower that has forwarded a read, as it was at some moment after the read had begun.
 * @internal
 */
export interface ReadOrigin {
  readonly id: NodeId;
  readonly term: Term;
  readonly incarnation: Incarnation;
}

/** The write with this id, and every earlier one, is durable. */
export interface PersistedInput {
  readonly type: "persisted";
  readonly writeId: number;
  /** How long the storage took for this write. */
  readonly ioMs: number;
}

/** The storage has run out of space, or has space again. */
export interface StorageSpaceInput {
  readonly type: "storageSpace";
  /** The system's error message; null if there is space. */
  readonly error: string | null;
}

/** The node has a trouble that makes it unfit and that the core can't see. Each input replaces the previous one. */
export interface HealthInput {
  readonly type: "health";
  /** Null once the node has no such trouble. */
  readonly trouble: Exclude<UnfitReason, "replaying" | "lagging" | "electionsPaused"> | null;
  /** `ApplyLag` can't judge calls of `apply` that take several seconds each, or never end. So the node watches those. */
  readonly applyPace: "quick" | "slow" | "stalled";
}

/** The state machine has applied every entry through `through`. */
export interface AppliedInput {
  readonly type: "applied";
  readonly through: LogIndex;
  readonly applyMs: number;
}

/**
 * The answer to a `LogRead`: consecutive entries from `LogRead.from` on, or no entries if they were compacted
 * meanwhile.
 */
export interface EntriesReadInput {
  readonly type: "entriesRead";
  readonly peer: NodeId;
  readonly entries: readonly Entry[];
}

/** The transport's connection to a peer came up or went down. */
export interface ConnectionInput {
  readonly type: "connection";
  readonly peer: NodeId;
  readonly up: boolean;
  /** Why the connection is down; empty if it is up. */
  readonly error: string;
  /** True if the peer was reached, but the handshake has failed. */
  readonly isHandshake?: boolean;
}

/** A snapshot of this node's own state machine is durable. */
export interface SnapshotSavedInput {
  readonly type: "snapshotSaved";
  readonly snapshot: SnapshotMeta;
  readonly ms: number;
}

/**
 * Every chunk of the leader's snapshot has arrived. The snapshot is about to replace the log and the application's
 * state.
 */
export interface SnapshotStagedInput {
  readonly type: "snapshotStaged";
  readonly last: LogId;
}

/** The leader's snapshot will not be installed, because it could not be stored or is no longer needed. */
export interface SnapshotAbandonedInput {
  readonly type: "snapshotAbandoned";
}

/** The leader's snapshot is durable, and the state machine was restored from it. */
export interface SnapshotInstalledInput {
  readonly type: "snapshotInstalled";
  readonly snapshot: SnapshotMeta;
}

/** The node has stopped sending a snapshot to a peer. `superseded`: a newer snapshot will be sent instead. */
export interface SnapshotSendEndedInput {
  readonly type: "snapshotSendEnded";
  readonly peer: NodeId;
  readonly outcome: "acknowledged" | "failed" | "superseded";
  readonly ms: number;
}

/**
 * Compacts the log through `through`, but never beyond the latest durable snapshot. The output's `compactThrough` is
 * the last entry that was removed.
 */
export interface CompactInput {
  readonly type: "compact";
  readonly through: LogIndex;
}

/** Says whether a peer with an empty log gets a snapshot, although the log is whole. The node takes one if it has none. */
export interface EmptyPeersInput {
  readonly type: "emptyPeers";
  readonly needSnapshots: boolean;
}

/**
 * Makes a leader send a snapshot to a peer that lacks no entry, because the peer's state is wrong. The peer gets no
 * entries meanwhile. It installs the snapshot only after a `WantsStateInput`.
 */
export interface ReplaceStateInput {
  readonly type: "replaceState";
  readonly peer: NodeId;
}

/** Says whether this server installs the next snapshot that covers its whole log, even if it has all those entries. */
export interface WantsStateInput {
  readonly type: "wantsState";
  readonly isWanted: boolean;
}

/** Changes the cluster's membership. This turn or a later one answers with a `MembershipOutcome`. */
export interface ChangeMembershipInput {
  readonly type: "changeMembership";
  readonly id: number;
  readonly change: MembershipChange;
  /** If the configuration in force has a log index other than this, the change is refused. Null skips the check. */
  readonly expected: LogIndex | null;
  /** If the change takes longer than this, the core answers with a refusal. Default: no limit. */
  readonly timeoutMs?: number;
  /** Begins the change even if a majority of the new voters is down or lacks entries. Default false. */
  readonly force?: boolean;
}

/** Drops the membership change with this id, if it is still waiting to begin. */
export interface WithdrawChangeInput {
  readonly type: "withdrawChange";
  readonly id: number;
}

/** A member, or this server itself, has told its versions. Each report replaces the sender's previous one. */
export interface VersionReportInput {
  readonly type: "versionReport";
  readonly from: NodeId;
  /** The versions that the sender reads. */
  readonly own: Versions;
  /** The versions that the sender asks the cluster to agree on; 0 for no wish. */
  readonly wanted: Versions;
}

/**
 * Transfers leadership to the voter `to`. If `to` is null, the leader chooses the best successor. This turn or a later
 * one answers with a `TransferOutcome`.
 */
export interface TransferInput {
  readonly type: "transfer";
  readonly id: number;
  readonly to: NodeId | null;
  readonly timeoutMs: number;
}

/** Makes a leader step down. It then declines leadership for a while. */
export interface StepDownInput {
  readonly type: "stepDown";
}

/** Asks for an election now, with a pre-vote first. */
export interface CampaignInput {
  readonly type: "campaign";
}

/**
 * Pauses or resumes this node's elections, for maintenance. While they are paused, the node still votes and follows.
 */
export interface PauseElectionsInput {
  readonly type: "pauseElections";
  readonly paused: boolean;
}

/** The machine may have been suspended: `ms` may have passed while the monotonic clock stood still. */
export interface SuspendedInput {
  readonly type: "suspended";
  readonly ms: number;
}

/**
 * Founds (bootstraps) a cluster together with the other voters of `configuration`. A server that already has data
 * founds nothing. It only reports how `configuration` differs from its stored configuration.
 */
export interface FoundInput {
  readonly type: "found";
  readonly configuration: Configuration;
  /** True if the founding also needs a `permitFounding` input. Default false. */
  readonly isManual?: boolean;
  /** True if members of an existing cluster could call from other machines. Then a sole founder listens first. */
  readonly mayBeCalled?: boolean;
}

/** A server of this server's history has named its last committed entry (see `commit-hints.ts`). */
export interface CommitHintInput {
  readonly type: "commitHint";
  readonly from: NodeId;
  readonly committed: LogId;
}

/** The transport has dialed `peer`, and a server of another history has answered. */
export interface ForeignPeerInput {
  readonly type: "foreignPeer";
  readonly peer: NodeId;
}

/** Gives or withdraws the permission that a manual founding needs. */
export interface PermitFoundingInput {
  readonly type: "permitFounding";
  readonly isPermitted: boolean;
}

/**
 * Announces that the node is about to stop. From now on, a leader does not start a new election if a transfer of its
 * leadership fails (see `campaignAfterFailedTransfer`).
 */
export interface StoppingInput {
  readonly type: "stopping";
}

/** Stops the core, because the node stops or has failed. Leadership ends, and nothing more is acknowledged. */
export interface HaltInput {
  readonly type: "halt";
  readonly reason: "stopped" | "fatalError";
  /**
   * The node lives on without its files. It is unfit, and still applies what it knows to be committed.
   * @internal
   */
  readonly hasLostFiles?: boolean;
}

/** The result of one turn: everything that the node must do now. */
export interface TurnOutput {
  /** The only write of this turn; null if there is nothing to write. */
  readonly write: DurableWrite | null;
  /**
   * Messages to send at once, without waiting for `write`. If a message depends on a write, the core returns it only in
   * a later turn, once the write is durable.
   */
  readonly messages: readonly Outbound[];
  readonly apply: ApplyEffect | null;
  /** One outcome for each `propose` input of the turn, in order. */
  readonly proposals: readonly ProposalOutcome[];
  readonly reads: readonly ReadOutcome[];
  readonly membershipOutcomes: readonly MembershipOutcome[];
  readonly transferOutcomes: readonly TransferOutcome[];
  readonly logReads: readonly LogRead[];
  readonly snapshotSends: readonly SnapshotSend[];
  /** Snapshot chunks from the current leader, to be stored in order. */
  readonly snapshotChunks: readonly SnapshotChunk[];
  /** Storage may delete the log through this entry; null in most turns. */
  readonly compactThrough: LogIndex | null;
  /** The events of this turn, in the order in which they happened. */
  readonly events: readonly RaftEventBody[];
}

/**
 * Term, vote and `promiseMs`. They must be durable before the node sends a message that depends on them (Raft paper,
 * figure 2).
 */
export interface HardState {
  readonly term: Term;
  readonly votedFor: NodeId | null;
  /**
   * The server promises not to vote for this long after hearing from its leader. The leader's lease relies on this
   * promise. A restarted server does not know when it last heard from the leader, so it waits at least this long before
   * it votes. A whole number of ms, at most 60 000. Missing if the server has promised nothing yet.
   */
  readonly promiseMs?: number;
}

/**
 * One atomic write: stores term and vote, truncates the log, then appends the entries. Writes must become durable in
 * the order of their ids. A `persisted` input reports each durable write.
 */
export interface DurableWrite {
  readonly id: number;
  /** Null if term, vote and promise did not change. */
  readonly hardState: HardState | null;
  /** Every entry after this index is removed before the new ones are appended; null removes none. */
  readonly truncateAfter: LogIndex | null;
  readonly entries: readonly Entry[];
}

/** Committed entries for the state machine, from `from` through `to`. */
export interface ApplyEffect {
  readonly from: LogIndex;
  readonly to: LogIndex;
  /** Null if the entries are not in memory. The node then reads them from storage. */
  readonly entries: readonly Entry[] | null;
}

/** Asks the node to read old entries from storage for a peer that is behind. Answer with an `entriesRead` input. */
export interface LogRead {
  readonly peer: NodeId;
  readonly from: LogIndex;
  readonly to: LogIndex;
  readonly maxBytes: number;
}

/** Asks the node to send the latest snapshot to a peer, because the entries that the peer needs are compacted away. */
export interface SnapshotSend {
  readonly peer: NodeId;
  /** After a `ReplaceStateInput`: the last entry that the peer may have. The snapshot must cover it. */
  readonly atLeast?: LogIndex;
}

/** A chunk of a snapshot from the current leader. */
export interface SnapshotChunk {
  readonly from: NodeId;
  readonly chunk: InstallSnapshot;
}

/** The first `accepted` commands of a `propose` are in the log, from `firstIndex` on. The others were refused. */
export interface ProposalOutcome {
  readonly term: Term;
  readonly firstIndex: LogIndex;
  readonly accepted: number;
  /** Null if no command was refused. */
  readonly refusal: "notLeader" | "overloaded" | "transferring" | "stopping" | "storageFull" | null;
}

/**
 * The answer to a read. If `refusal` is null, the node can serve the read once the state machine has applied `index`.
 */
export interface ReadOutcome {
  readonly id: number;
  readonly index: LogIndex;
  readonly refusal: "notLeader" | "leadershipLost" | null;
}

/** The answer to a membership change. If `refusal` is null, the final configuration is committed at `index`. */
export interface MembershipOutcome {
  readonly id: number;
  readonly index: LogIndex;
  readonly configuration: Configuration;
  /** Why the change did not succeed; null if it did. */
  readonly refusal: string | null;
  /** True if a part of the change is in the log. Then the change may still take effect, despite a `refusal`. */
  readonly hasBegun: boolean;
}

/** How a transfer of leadership ended. */
export interface TransferOutcome {
  readonly id: number;
  readonly outcome: "transferred" | "timedOut" | "aborted" | "refused";
  readonly to: NodeId | null;
  /** Why the transfer was aborted or refused; empty otherwise. */
  readonly reason: string;
}

/** The output of the current turn, which the core fills step by step. */
export type Outbox = {
  -readonly [K in keyof TurnOutput]: TurnOutput[K] extends readonly (infer T)[] ? T[] : TurnOutput[K];
};

export function emptyOutbox(): Outbox {
  return {
    write: null,
    messages: [],
    apply: null,
    proposals: [],
    reads: [],
    membershipOutcomes: [],
    transferOutcomes: [],
    logReads: [],
    snapshotSends: [],
    snapshotChunks: [],
    compactThrough: null,
    events: [],
  };
}
