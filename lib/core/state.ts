import type { CommitHint } from "./commit-hints.js";
import { type Configuration, decodeConfiguration, isOnlyVoter, isVoter, type Membership } from "./configuration.js";
import { Durability } from "./durability.js";
import { type Entry, type Incarnation, type LogId, type LogIndex, type NodeId, ORIGIN, type Term } from "./entry.js";
import type { RaftEventBody, ReplicationState, Role } from "./events.js";
import { Fitness } from "./fitness.js";
import type { Founding } from "./founding.js";
import { type Unjoined, unjoinedAtStart } from "./history-conflict.js";
import { address, hashOf } from "./identity.js";
import { Rounds } from "./lease.js";
import { RaftLog } from "./log.js";
import { MembershipHistory } from "./membership.js";
import type { RaftMessage, SnapshotMeta } from "./messages.js";
import { type Move, withMove } from "./move.js";
import type { CoreOptions } from "./options.js";
import { Inflight, type PeerProgress } from "./progress.js";
import { Random } from "./random.js";
import type { WaitingChange } from "./reconfiguration.js";
import { resetElectionTimer } from "./roles.js";
import type { LeadershipTransfer } from "./transfer.js";
import { emptyOutbox, type HardState } from "./turn.js";
import { versionsOf, VersionState } from "./versions.js";

/**
 * One server's whole state: the paper's figure 2, plus fields for pre-vote, leases, snapshots and membership changes.
 * The rules of the protocol are functions that take this state. They are in the other files of this folder.
 */
export class RaftState {
  /** The time of this turn, monotonic ms. */
  now = 0;
  /** The output of this turn so far. */
  outbox = emptyOutbox();
  readonly random: Random;

  /** The current term; it only grows (§5.1). */
  term: Term = 0;
  /** The server that got this server's vote in `term` (§5.2). */
  votedFor: NodeId | null = null;
  /**
   * How long this server promises not to vote after hearing from a leader (see `lease.ts`). Normally this is its
   * `electionTimeoutMinMs`. Stored with term and vote, so that the server keeps its promise after a restart. If the
   * server restarts with a lower `electionTimeoutMinMs`, this field is not lowered before the old promise has expired.
   */
  promiseMs = 0;
  role: RoleState = { type: "follower" };
  leaderId: NodeId | null = null;
  following = new Following();

  readonly log = new RaftLog();
  readonly membership = new MembershipHistory();
  /**
   * New addresses that an operator set with `rxraft recover --addresses` (see `move.ts`); null for none. The
   * configurations in `membership` already contain them.
   */
  move: Move | null = null;
  /** Tracks how much of term, vote and log is on disk. */
  readonly durability = new Durability();
  /** The highest entry known to be committed; it only grows (§5.3). */
  commitIndex: LogIndex = 0;
  /** The last entry that the state machine has applied; at most `commitIndex`. */
  appliedIndex: LogIndex = 0;
  /**
   * The last entry of the batch that the state machine is applying. Equal to `appliedIndex` while the state machine is
   * idle.
   */
  applyingThrough: LogIndex = 0;
  /** The latest durable snapshot. */
  snapshot: SnapshotMeta | null = null;
  /**
   * The last entry of the snapshot that this server has received and is restoring; null if there is none. During the
   * restore, this server appends and applies nothing, and does not campaign.
   */
  restoring: LogId | null = null;

  /** When the current election timeout ends, monotonic ms (§5.2). */
  electionDeadline = Infinity;
  /** The length of the timeout that ends at `electionDeadline`. */
  electionTimeoutMs = 0;
  /** When this server last heard from a leader. A new term does not reset this time. */
  lastLeaderContactAt = -Infinity;
  /**
   * The earliest time at which this server may vote. Until then, a leader's lease may rely on a promise that this
   * server made before it restarted.
   */
  noVoteBefore = -Infinity;
  /**
   * True if the election timer fired late, and this server therefore waits for one more timeout before it campaigns
   * (see `checkElectionTimeout`). It waits only once.
   */
  hasExtendedTimeout = false;
  /**
   * True if the connection to the leader broke, and it is this follower's job to campaign before the others (see
   * `rescheduleElection`).
   */
  isFirstToCampaign = false;
  /** True during maintenance: this server still votes, but campaigns only if the others fail to elect a leader. */
  electionsPaused = false;
  /** True while the disk has no space for the log to grow. */
  isStorageFull = false;
  /** See `EmptyPeersInput`. */
  doEmptyPeersNeedSnapshots = false;
  /** See `WantsStateInput`. */
  wantsState = false;
  readonly fitness = new Fitness();
  /** Counts election timeouts while elections are paused. Reset when this server hears from a leader. */
  pausedTimeouts = 0;
  /** How many terms this server has entered since it last knew a leader. */
  termsWithoutLeader = 0;
  /** This server refuses leadership until this time, because it was asked to step down, or was unfit repeatedly. */
  noLeadershipBefore = -Infinity;
  /** What other servers have said to be committed. */
  readonly commitHints = new Map<NodeId, CommitHint>();
  /** When a hint first kept this server from electing a candidate, in the latest wait for a leader. */
  electionDelayedAt = -Infinity;

  /** The ongoing transfer of leadership, which this server began as leader; null for none. */
  transfer: LeadershipTransfer | null = null;
  /** The next time at which this server, as leader, looks for a voter that should lead instead. */
  nextSuccessorCheckAt = -Infinity;
  /**
   * Counts this server's attempts to transfer leadership to a voter that should lead instead. Reset when another server
   * becomes leader. The wait before the next attempt grows with this number.
   */
  successorAttempts = 0;
  /** The leader that this server has known last; null until it knows one after its start. */
  lastLeaderId: NodeId | null = null;
  /** Members that the transport can't reach, each with the error that `PeerUnreachable` reported. */
  readonly unreachable = new Map<NodeId, string>();
  readonly versions = new VersionState();
  /** The progress of founding (bootstrapping) a new cluster; null unless this server is trying to found one. */
  founding: Founding | null = null;
  /**
   * Identifies the cluster of the first leader that contacted this server (see `identity.ts`); 0 if no leader has. Used
   * only while the log is empty.
   */
  joinedHistory: Incarnation = 0;
  /** Null unless this server has begun a new history, and waits for its first member. */
  unjoined: Unjoined | null = null;
  /** True once this server has learned that the cluster removed it, until a leader contacts it again. */
  isRemoved = false;
  /** The last problem that was reported about each server, such as "not a member". Prevents repeated reports. */
  readonly reported = new Map<NodeId, string>();
  /**
   * True if the node is about to stop. If its transfer of leadership fails, a stopping leader does not campaign again.
   */
  isStopping = false;
  /** True once the node has stopped or failed. Then the core only refuses calls. */
  halted = false;
  /** See `HaltInput`. */
  hasLostFiles = false;

  /** @param incarnation identifies this server's data */
  constructor(
    readonly options: CoreOptions,
    readonly incarnation: Incarnation,
  ) {
    this.random = new Random(options.seed);
  }

  get id(): NodeId {
    return this.options.id;
  }

  /** The configuration in force: the last one in the log, committed or not (thesis §4.1). */
  get configuration(): Configuration {
    return this.membership.effective.configuration;
  }

  /** This server's state as leader; null in any other role. */
  get leadership(): LeaderState | null {
    return this.role.type === "leader" ? this.role.leadership : null;
  }

  /**
   * False if this server refuses a transfer of leadership (thesis §3.10), because it is unfit or is falling behind, its
   * elections are paused, or it has recently given up its leadership.
   */
  get acceptsLeadership(): boolean {
    const { reason, lag, applyPace } = this.fitness;
    const keepsUp = !lag.isSlow && applyPace === "quick";
    return reason === null && keepsUp && !this.electionsPaused && this.now >= this.noLeadershipBefore;
  }

  /** The last durable entry. Elections compare this entry, not the last one in memory (§5.4.1). */
  get persistedLast(): LogId {
    return this.log.idAt(this.durability.persistedIndex);
  }

  emit(event: RaftEventBody): void {
    this.outbox.events.push(event);
  }

  /** Sends a message in this turn, even if the current term and vote are not durable yet. */
  send(to: NodeId, message: RaftMessage): void {
    this.outbox.messages.push({ to, message: address(this, to, message) });
  }

  /** Sends a message that depends on the current term and vote, once both are durable. */
  sendWhenDurable(to: NodeId, message: RaftMessage): void {
    if (!this.durability.hold(to, message)) this.send(to, message);
  }
}

/** A server's role in its term, with the state that only this role needs. */
export type RoleState =
  | { readonly type: "follower" }
  | { readonly type: "preCandidate"; readonly votes: Map<NodeId, boolean>; readonly trigger: "timeout" | "requested" }
  | { readonly type: "candidate"; readonly votes: Map<NodeId, boolean>; readonly startedAt: number }
  | { readonly type: "leader"; readonly leadership: LeaderState };

/** The role that events and metrics show: a follower that is not a voter is a learner. */
export function visibleRole({ role, configuration, id, incarnation, isRemoved }: RaftState): Role {
  const isWithoutVote = isRemoved || !isVoter(configuration, id, incarnation);
  return role.type === "follower" && isWithoutVote ? "learner" : role.type;
}

/**
 * A follower's record of the leader's messages in this term, and of its own replies. Every term starts with a new
 * object.
 */
export class Following {
  /** This server's log is equal to the leader's through this entry. */
  matched: LogIndex = 0;
  /** The leader has been told that this server's log is durable through this entry. */
  acknowledged: LogIndex = 0;
  /** True if this server still owes the leader an acknowledgement of entries. */
  isReplyOwed = false;
  /** The number of the newest heartbeat round received from the leader (see `lease.ts`). */
  round = 0;
  /** The newest round that this server has echoed in a reply. */
  echoedRound = 0;
}

/**
 * The state that a server has only while it leads: figure 2's "volatile state on leaders", and the state of reads and
 * the lease.
 */
export class LeaderState {
  readonly peers = new Map<NodeId, PeerProgress>();

  /** True once a quorum has acknowledged this leader and an entry of its term is committed. */
  established = false;
  /** True if more entries may now be on a quorum. `commitByCounting` then runs at the end of the turn. */
  isCommitDue = false;
  /**
   * The batches that this leader has appended. A batch is removed once it is both committed and durable on this
   * server. The leader refuses proposals to keep their total size within `maxUncommittedBytes`.
   */
  readonly uncommitted = new Inflight();

  readonly rounds: Rounds;
  /**
   * When the next round of heartbeats is due (`lease.ts` explains rounds). A round can also begin earlier, for example
   * to confirm a read.
   */
  heartbeatDeadline: number;
  /** The lease ends at this time unless the voters renew their promises, monotonic ms. */
  leaseDeadline = -Infinity;
  leaseValid = false;
  /**
   * True once this leader has told another server to campaign. The other server may win at any time, so this leader has
   * no valid lease for the rest of its term.
   */
  isLeaseVoid = false;
  lastTurnAt: number;
  /**
   * The time at which this leader's process last woke up from an apparent pause. From then on, the peers get one more
   * election timeout to answer before the leader steps down.
   */
  awakeSince = -Infinity;

  /**
   * Reads that have no heartbeat round yet. The leader begins one round for all of them once `confirmingReads` is
   * empty.
   */
  waitingReads: ReadIndexRequest[] = [];
  /** Reads that the leader serves once a quorum has answered the heartbeat round `readRound`. */
  confirmingReads: ReadIndexRequest[] = [];
  readRound = 0;

  /**
   * The last entry of the log at the end of the previous turn. A peer counts as behind if the leader has not sent it
   * this entry yet, and the peer also lacks committed entries.
   */
  previousLast: LogIndex;
  /** The size of the entries that were appended in this turn. */
  appendedBytes = 0;
  /**
   * When to send more entries to peers that are behind. Such peers get only a limited number of bytes in one turn.
   * Infinity if no peer has reached the limit.
   */
  catchUpDueAt = Infinity;
  /**
   * When to announce a new commit index in a heartbeat; Infinity if there is nothing to announce. The heartbeat is not
   * needed if an append carries the index first.
   */
  commitNoticesDueAt = Infinity;
  /**
   * Commits up to this index are urgent: the leader announces them at once, for example because a caller on another
   * server may be waiting.
   */
  urgentCommitIndex: LogIndex;

  /** The membership change that this leader has begun and not answered; null for none. */
  change: WaitingChange | null = null;
  /** The queued membership changes, oldest first. */
  waitingChanges: WaitingChange[] = [];

  /**
   * @param noopIndex the index of the no-op entry with which this leader's term begins.
   * @param sinceAt when this leader was elected, monotonic ms.
   * @param electionTimeoutMs the shortest election timeout of this leader.
   */
  constructor(
    readonly noopIndex: LogIndex,
    readonly sinceAt: number,
    electionTimeoutMs: number,
  ) {
    this.rounds = new Rounds(electionTimeoutMs);
    this.heartbeatDeadline = sinceAt;
    this.lastTurnAt = sinceAt;
    this.previousLast = noopIndex - 1;
    this.urgentCommitIndex = noopIndex;
  }
}

/** A read that waits until a heartbeat round confirms that this server still leads (thesis §6.4). */
interface ReadIndexRequest {
  readonly id: number;
  /** The commit index when the read arrived. */
  readonly index: LogIndex;
}

/** The state that storage recovered when the node started. */
export interface Restored {
  /** Default: a number that depends only on the server's id. The cluster then can't notice a loss of its data. */
  readonly incarnation?: Incarnation;
  readonly hardState: HardState;
  readonly snapshot: SnapshotMeta | null;
  /** The last entry that was compacted away, or index 0. The log begins after this entry. */
  readonly compacted: LogId;
  readonly lastLog: LogId;
  /** The first index of each term in the log, in order. */
  readonly terms: readonly { readonly term: Term; readonly first: LogIndex }[];
  /** The configuration entries in the log. */
  readonly configurations: readonly Entry[];
  readonly move?: Move;
  /** How far the log is known to be committed, and how far the node has applied it. Default: through the snapshot. */
  readonly replayed?: { readonly committed: LogIndex; readonly applied: LogIndex };
}

export function restore(options: CoreOptions, restored: Restored, now: number): RaftState {
  const { hardState, snapshot, compacted, lastLog, terms, configurations } = restored;
  const raft = new RaftState(options, restored.incarnation ?? hashOf(options.id));
  raft.now = now;
  raft.term = hardState.term;
  raft.votedFor = hardState.votedFor;
  raft.promiseMs = hardState.promiseMs ?? 0;
  raft.snapshot = snapshot;
  raft.move = restored.move ?? null;
  raft.log.restore(compacted, lastLog, terms);
  raft.durability.restore(hardState, lastLog.index);
  const covered = Math.max(snapshot?.last.index ?? 0, compacted.index);
  const { committed, applied } = restored.replayed ?? { committed: covered, applied: covered };
  raft.commitIndex = committed;
  raft.appliedIndex = applied;
  raft.applyingThrough = applied;
  raft.fitness.lag.replayThrough = lastLog.index;
  if (snapshot !== null)
    raft.membership.restore({
      index: snapshot.configurationIndex,
      configuration: withMove(snapshot.configuration, raft.move),
    });
  for (const { index, payload } of configurations)
    if (index > (snapshot?.configurationIndex ?? 0))
      raft.membership.append(index, withMove(decodeConfiguration(payload), raft.move));
  raft.membership.commit(committed);
  raft.unjoined = unjoinedAtStart(raft);
  startElectionTimer(raft, restored);
  emitStarted(raft);
  return raft;
}

/**
 * Starts the election timer, and sets `noVoteBefore`. Before the restart, this server may have promised a leader not to
 * vote, and that leader's lease may still rely on the promise. So the server refuses to vote until the promise has
 * certainly expired. Two kinds of server skip this wait:
 *
 * - A new server.
 * - A server that is the only voter in all its stored configurations. The older configurations matter too: the latest
 *   one may have just removed a leader whose lease is still valid.
 */
function startElectionTimer(raft: RaftState, { hardState, snapshot, lastLog, configurations }: Restored): void {
  const known = configurations.map(({ payload }) => decodeConfiguration(payload));
  if (snapshot !== null) known.push(snapshot.configuration);
  const isOnlyVoterIn = (each: Configuration): boolean =>
    isOnlyVoter(each, raft.id) && isVoter(each, raft.id, raft.incarnation);
  const isAlone = known.length > 0 && known.every(isOnlyVoterIn);
  const isNew = hardState.votedFor === null && lastLog.term <= 1 && hardState.term <= 1;
  if (!isNew && !isAlone) raft.noVoteBefore = raft.now + Math.max(raft.promiseMs, raft.options.electionTimeoutMinMs);
  resetElectionTimer(raft);
  if (isAlone) raft.electionDeadline = raft.now;
}

function emitStarted(raft: RaftState): void {
  const { effective, committed } = raft.membership;
  const { versions } = raft.options;
  raft.versions.published = { agreed: versionsOf(committed.configuration), heldBackBy: [] };
  raft.emit({
    type: "NodeStarted",
    ...(versions === undefined ? {} : { versions }),
    term: raft.term,
    incarnation: raft.incarnation,
    role: visibleRole(raft),
    votedFor: raft.votedFor,
    lastLog: plainLogId(raft.log.last),
    snapshot: plainLogId(raft.snapshot?.last ?? ORIGIN),
    compacted: plainLogId(raft.log.compacted),
    committed: plainLogId(raft.log.idAt(raft.commitIndex)),
    applied: plainLogId(raft.log.idAt(raft.appliedIndex)),
    configuration: effective.configuration,
    configurationIndex: effective.index,
    committedConfiguration: committed.configuration,
    committedConfigurationIndex: committed.index,
  });
}

/**
 * Copies only index and term. The core often passes a whole entry as a `LogId`, but events and messages must not
 * contain the entry's payload.
 */
export function plainLogId({ index, term }: LogId): LogId {
  return { index, term };
}

/** A core's state as plain data. The same data can be rebuilt from the core's events. */
export interface CoreStatus {
  readonly id: NodeId;
  readonly role: Role;
  readonly term: Term;
  /** Term and vote on disk. */
  readonly persistedTerm: Term;
  readonly persistedVote: NodeId | null;
  readonly leaderId: NodeId | null;
  readonly electionsPaused: boolean;
  /** Members that the transport can't reach, each with the error. */
  readonly unreachable: Readonly<Record<NodeId, string>>;
  /** Null unless this server leads. */
  readonly leadership: {
    readonly sinceAt: number;
    readonly noopIndex: LogIndex;
    readonly established: boolean;
    readonly leaseValid: boolean;
    readonly lastQuorumAckAt: number | null;
  } | null;
  readonly lastLog: LogId;
  readonly persisted: LogId;
  readonly committed: LogId;
  readonly applied: LogId;
  readonly snapshot: LogId;
  readonly compacted: LogId;
  /** The configuration in force. */
  readonly effective: Membership;
  readonly committedConfiguration: Membership;
  /** Empty unless this server leads. */
  readonly peers: Readonly<Record<NodeId, PeerStatus>>;
}

/** The leader's view of one peer. */
export interface PeerStatus {
  readonly state: ReplicationState;
  readonly matched: LogIndex;
  readonly next: LogIndex;
  readonly inFlight: number;
  readonly lastContactAt: number | null;
  readonly rttMs: number | null;
}

export function statusOf(raft: RaftState): CoreStatus {
  const { log, leadership } = raft;
  const peers: Record<NodeId, PeerStatus> = {};
  for (const { id, state, match, next, inFlight, lastContactAt, rttMs } of leadership?.peers.values() ?? [])
    peers[id] = { state: state.type, matched: match, next, inFlight, lastContactAt, rttMs };
  return {
    id: raft.id,
    role: visibleRole(raft),
    term: raft.term,
    persistedTerm: raft.durability.persistedTerm,
    persistedVote: raft.durability.persistedVote,
    leaderId: raft.leaderId,
    electionsPaused: raft.electionsPaused,
    unreachable: Object.fromEntries(raft.unreachable),
    leadership: leadership && {
      sinceAt: leadership.sinceAt,
      noopIndex: leadership.noopIndex,
      established: leadership.established,
      leaseValid: leadership.leaseValid,
      lastQuorumAckAt: leadership.rounds.quorum > 0 ? leadership.rounds.quorumSince : null,
    },
    lastLog: plainLogId(log.last),
    persisted: plainLogId(raft.persistedLast),
    committed: plainLogId(log.idAt(raft.commitIndex)),
    applied: plainLogId(log.idAt(raft.appliedIndex)),
    snapshot: plainLogId(raft.snapshot?.last ?? ORIGIN),
    compacted: plainLogId(log.compacted),
    effective: raft.membership.effective,
    committedConfiguration: raft.membership.committed,
    peers,
  };
}
