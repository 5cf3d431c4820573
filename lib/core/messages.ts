import type { Configuration } from "./configuration.js";
import type { Entry, Incarnation, LogId, LogIndex, NodeId, Term } from "./entry.js";

/**
 * A message from one server to another. Messages are plain data. They must not change after they are sent, because
 * in-process transports pass them by reference.
 *
 * The leader regularly begins a new round of heartbeats. `round` is the number of the newest round, counted from 1 in
 * each term. The leader puts this number on every append, heartbeat and snapshot chunk. A follower's reply echoes the
 * newest number that the follower has received. `lease.ts` explains how the lease, check-quorum and linearizable reads
 * use rounds.
 */
export type RaftMessage = MessageHeader &
  (
    | Introduction
    | PreVoteRequest
    | PreVoteReply
    | VoteRequest
    | VoteReply
    | Append
    | AppendReply
    | AppendRejected
    | Heartbeat
    | HeartbeatReply
    | InstallSnapshot
    | InstallSnapshotReply
    | TimeoutNow
  );

/**
 * Two numbers that let the receiver detect servers of other clusters, and servers that have lost their data (see
 * `identity.ts`). In both fields, 0 or a missing value means that the sender does not know the number.
 *
 * - `history` identifies the sender's cluster.
 * - `incarnation` identifies a server's data. When A sends a request to B, both the request and B's reply carry B's
 *   incarnation.
 */
export interface MessageHeader {
  readonly history?: Incarnation;
  readonly incarnation?: Incarnation;
}

/** Tells the receiver the sender's `history` and `incarnation`, which are in the message's header. */
export interface Introduction {
  readonly type: "introduction";
  readonly term: Term;
  /** True if the receiver must introduce itself, too. */
  readonly wantsReply: boolean;
  /**
   * If the sender is founding a cluster: a hash of the ids of all founding servers (see `founding.ts`). Otherwise 0.
   */
  readonly founders: number;
  /**
   * To tell the receiver that it is no longer a member, the sender puts its own last committed entry here. This need
   * not be the entry that removed the receiver. Otherwise the field has index 0.
   */
  readonly removedAt: LogId;
}

/**
 * Asks whether the receiver would vote for the sender in an election for `term`. The receiver does not change its term
 * (thesis §9.6).
 */
export interface PreVoteRequest {
  readonly type: "preVoteRequest";
  /** The term of the election: the sender's current term plus one. */
  readonly term: Term;
  readonly lastLog: LogId;
}

/** Says whether the voter would vote for the server that asked. */
export interface PreVoteReply {
  readonly type: "preVoteReply";
  /** The requested term if the pre-vote is granted; the voter's current term if it is refused. */
  readonly term: Term;
  readonly granted: boolean;
}

/** RequestVote (§5.2). */
export interface VoteRequest {
  readonly type: "voteRequest";
  readonly term: Term;
  /** The candidate's last durable entry. */
  readonly lastLog: LogId;
  /**
   * True if the leader gave up its lease in order to transfer leadership. Then the other servers may vote for the
   * candidate even if they have heard from the leader recently (thesis §4.2.3).
   */
  readonly transfer: boolean;
}

/** The reply to RequestVote (figure 2). It is sent once the voter's term and vote are durable. */
export interface VoteReply {
  readonly type: "voteReply";
  readonly term: Term;
  readonly granted: boolean;
}

/** AppendEntries (§5.3). An append without entries asks whether the receiver's log contains `previous`. */
export interface Append {
  readonly type: "append";
  readonly term: Term;
  readonly round: number;
  /** The entry just before `entries`. Its term is 0 if the leader has no entry at this index. */
  readonly previous: LogId;
  readonly commit: LogIndex;
  readonly entries: readonly Entry[];
}

/** Acknowledges entries: through index `matched`, the follower's log is durable and equal to the leader's log. */
export interface AppendReply {
  readonly type: "appendReply";
  readonly term: Term;
  readonly round: number;
  readonly matched: LogIndex;
  /**
   * False if the follower is currently unwilling to become leader: its elections are paused, its disk is full, or it
   * has recently stepped down on request.
   */
  readonly willing: boolean;
  /**
   * The follower promises not to vote for this long after receiving `round`, even if it restarts.
   * Default: the leader's own `electionTimeoutMinMs`.
   */
  readonly promiseMs?: number;
  /** Present while the follower's disk is full. Then `willing` is false. */
  readonly full?: true;
}

/**
 * Refuses an append, because the follower's log does not contain `previous`. A server also sends this message in reply
 * to an append, heartbeat or snapshot chunk of an old term.
 */
export interface AppendRejected {
  readonly type: "appendRejected";
  readonly term: Term;
  readonly round: number;
  /** `previous.index` of the refused append; 0 if the refused message has an old term. */
  readonly rejected: LogIndex;
  /**
   * The follower's last entry that could still match the leader's log. With this hint, the leader can skip whole terms
   * in its search for a match (§5.3). Index 0 if the refused message has an old term.
   */
  readonly hint: LogId;
}

/**
 * Keeps a follower from starting an election, and tells it of commits. The paper uses an AppendEntries without entries
 * for this (§5.2). `commit` is the leader's commit index, capped at the last entry that the follower has acknowledged.
 */
export interface Heartbeat {
  readonly type: "heartbeat";
  readonly term: Term;
  readonly round: number;
  readonly commit: LogIndex;
}

/** Confirms that the follower still recognised the leader when a message with this `round` arrived. */
export interface HeartbeatReply {
  readonly type: "heartbeatReply";
  readonly term: Term;
  readonly round: number;
  /** False if the follower is currently unwilling to become leader, as in `AppendReply`. */
  readonly willing: boolean;
  /** How long the follower promises not to vote, as in `AppendReply`. */
  readonly promiseMs?: number;
  /** Present while the follower's disk is full. Then `willing` is false. */
  readonly full?: true;
}

/** Describes a snapshot. */
export interface SnapshotMeta {
  /** The last entry that the snapshot covers. */
  readonly last: LogId;
  /** The configuration in force at `last`, and the index of its entry. */
  readonly configuration: Configuration;
  readonly configurationIndex: LogIndex;
  /** The length of the state machine's encoded state. */
  readonly bytes: number;
}

/**
 * One chunk of a snapshot (§7). The receiver stores chunks in order of `offset`. A chunk without data asks how many
 * bytes the receiver has.
 */
export interface InstallSnapshot {
  readonly type: "installSnapshot";
  readonly term: Term;
  readonly round: number;
  readonly snapshot: SnapshotMeta;
  /**
   * Lets the leader recognise stale replies. The number increases whenever the leader starts sending a snapshot, and
   * whenever it goes back to an earlier offset.
   */
  readonly attempt: number;
  readonly offset: number;
  readonly data: Uint8Array;
  /** CRC-32 of `data`. */
  readonly checksum: number;
  readonly done: boolean;
}

/**
 * Tells the leader how much of a snapshot has arrived. If `installed` is true, the follower needs no more chunks, and
 * its log is durable through `matched`.
 */
export interface InstallSnapshotReply {
  readonly type: "installSnapshotReply";
  readonly term: Term;
  readonly round: number;
  readonly last: LogId;
  /** Echoes the chunk's `attempt`; 0 if `installed` is true. */
  readonly attempt: number;
  /**
   * The number of bytes that the follower has received in order. While the follower's disk can't keep up, the follower
   * repeats its previous number, which makes the leader wait.
   */
  readonly received: number;
  /** True if the leader must go back and continue from `received`, because a chunk was damaged or is missing. */
  readonly gap: boolean;
  readonly installed: boolean;
  readonly matched: LogIndex;
}

/** Tells the receiver to campaign at once, because the leader transfers leadership to it (thesis §3.10). */
export interface TimeoutNow {
  readonly type: "timeoutNow";
  readonly term: Term;
}

/** A message and its receiver. */
export interface Outbound {
  readonly to: NodeId;
  readonly message: RaftMessage;
}
