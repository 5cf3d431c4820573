import { applicableIndex, applyCommitted, handleApplied } from "./commit.js";
import { dropGuestHint, handleCommitHint, heedsGuests } from "./commit-hints.js";
import { type Configuration, isOnlyVoter, isVoter, type Membership, type Versions } from "./configuration.js";
import {
  checkElectionTimeout,
  countOwnVote,
  handleCampaign,
  handlePauseElections,
  handlePreVoteReply,
  handlePreVoteRequest,
  handleStepDown,
  handleTimeoutNow,
  handleVoteReply,
  handleVoteRequest,
  rescheduleElection,
  waitForSlowDisks,
} from "./election.js";
import type { Entry, Incarnation, LogId, NodeId, Term } from "./entry.js";
import type { UnfitReason } from "./events.js";
import { handleHealth, judgeFitness, noteLostFiles } from "./fitness.js";
import { handleAppend, handleHeartbeat, replyToLeader } from "./follower.js";
import { continueFounding, type Founding, handleFound } from "./founding.js";
import { handleStorageSpace } from "./full-storage.js";
import { judgeHistoryConflict, noteForeignPeer } from "./history-conflict.js";
import {
  address,
  type Addressable,
  admit,
  handleIntroduction,
  historyOf,
  isForeign,
  isFoundedAlone,
} from "./identity.js";
import { finishLeaderTurn, handlePropose, leaderWakeAt } from "./leader.js";
import { checkLease, checkQuorum, handleRead, handleSuspended } from "./lease.js";
import type { MessageHeader, RaftMessage, SnapshotMeta } from "./messages.js";
import type { CoreOptions } from "./options.js";
import { handleChangeMembership, handleWithdrawChange, isNeededForChange } from "./reconfiguration.js";
import {
  handleAppendRejected,
  handleConnection,
  handleEntriesRead,
  handleReplaceState,
  handleReply,
} from "./replication.js";
import { becomeFollower, setLeader } from "./roles.js";
import {
  catchUpIndex,
  handleCompact,
  handleInstallSnapshot,
  handleInstallSnapshotReply,
  handleSnapshotInstalled,
  handleSnapshotSaved,
  handleSnapshotSendEnded,
  handleSnapshotStaged,
  lacksSnapshot,
} from "./snapshot.js";
import { type CoreStatus, plainLogId, type RaftState, restore, type Restored, statusOf } from "./state.js";
import { isFromStranger, noteConnection } from "./strangers.js";
import { endTransfer, expireTransfer, handleTransfer } from "./transfer.js";
import { emptyOutbox, type HaltInput, type Input, type PersistedInput, type TurnOutput } from "./turn.js";
import { handleVersionReport, isReportNeeded, membersBelow, publishVersions } from "./versions.js";

/**
 * Raft as a deterministic state machine, without I/O or clock. A turn takes the time and the new inputs, and returns
 * everything that the node must do now. Two cores with the same options and initial state return the same outputs for
 * the same inputs at the same times.
 *
 * ```ts
 * const core = new RaftCore(options, restored, now);
 * const { write, messages, apply } = core.turn(now, [{ type: "propose", payloads }]);
 * // Store `write`, send `messages`, and apply the batch in `apply`.
 * // When the write or the batch is done, report that as an input to a later turn.
 * ```
 */
export class RaftCore {
  readonly #raft: RaftState;

  /** @param now monotonic ms at the start of the node. */
  constructor(options: CoreOptions, restored: Restored, now: number) {
    this.#raft = restore(options, restored, now);
  }

  /**
   * Takes one turn.
   * @param now monotonic ms; if it has gone backwards, the core keeps the time of the previous turn.
   * @param inputs everything that has happened since the last turn, in order; empty if only time has passed.
   * @throws {InvariantError} if an invariant of the core is broken. Don't use the core after that.
   */
  turn(now: number, inputs: readonly Input[]): TurnOutput {
    const raft = this.#raft;
    raft.now = Math.max(now, raft.now);
    trimLogCache(raft);
    if (raft.leadership !== null) checkLease(raft, raft.leadership);
    // A busy leader finds the answers of its quorum among the inputs, so it reads messages before it steps down.
    const hasMessages = inputs.some(({ type }) => type === "message");
    if (raft.leadership !== null && !hasMessages) checkQuorum(raft, raft.leadership);
    for (const input of inputs) step(raft, input);
    if (raft.leadership !== null && hasMessages) checkQuorum(raft, raft.leadership);
    if (!raft.halted) finishTurn(raft);
    else if (raft.hasLostFiles) finishTurnWithoutFiles(raft);
    const output = raft.outbox;
    raft.outbox = emptyOutbox();
    return output;
  }

  /** The time at which the next turn is due even if no input arrives, monotonic ms; Infinity for never. */
  get wakeAt(): number {
    const raft = this.#raft;
    if (raft.halted) return Infinity;
    const roleWakeAt = raft.leadership === null ? raft.electionDeadline : leaderWakeAt(raft, raft.leadership);
    const { transfer, founding } = raft;
    return Math.min(roleWakeAt, transfer?.deadline ?? Infinity, founding?.askAt ?? Infinity);
  }

  get id(): NodeId {
    return this.#raft.id;
  }

  /** Null unless this server is trying to found a cluster. */
  get founding(): Readonly<Founding> | null {
    return this.#raft.founding;
  }

  get term(): Term {
    return this.#raft.term;
  }

  /**
   * Identifies this server's data (see `identity.ts`).
   * @internal
   */
  get incarnation(): Incarnation {
    return this.#raft.incarnation;
  }

  get leaderId(): NodeId | null {
    return this.#raft.leaderId;
  }

  get isLeader(): boolean {
    return this.#raft.role.type === "leader";
  }

  /** True if this server leads, a quorum has acknowledged it, and an entry of its term is committed. */
  get isEstablished(): boolean {
    return this.#raft.leadership?.established === true;
  }

  /**
   * When this leader's lease ends unless the voters renew it, monotonic ms. -Infinity without a valid lease. Infinity
   * on a sole voter, which nobody can replace.
   */
  get leaseDeadline(): number {
    const { leadership, configuration, id } = this.#raft;
    if (leadership?.leaseValid !== true) return -Infinity;
    return isOnlyVoter(configuration, id) ? Infinity : leadership.leaseDeadline;
  }

  /** The number of this leader's newest round of heartbeats (see `lease.ts`); 0 if this node does not lead. */
  get round(): number {
    return this.#raft.leadership?.rounds.current ?? 0;
  }

  /** The number of the newest round of heartbeats that this node has received from its leader. */
  get heardRound(): number {
    return this.#raft.following.round;
  }

  /** The last entry of the log, durable or not. */
  get lastIndex(): number {
    return this.#raft.log.last.index;
  }

  get commitIndex(): number {
    return this.#raft.commitIndex;
  }

  /**
   * The last entry that the state machine may get. Below `commitIndex` only while a database waits for the log's disk.
   * @internal
   */
  get applicableIndex(): number {
    return applicableIndex(this.#raft);
  }

  /** The last entry that is known to be committed. */
  get committed(): LogId {
    return plainLogId(this.#raft.log.idAt(this.#raft.commitIndex));
  }

  get appliedIndex(): number {
    return this.#raft.appliedIndex;
  }

  /** The log is durable through this entry. */
  get persistedIndex(): number {
    return this.#raft.durability.persistedIndex;
  }

  /** The last entry that was compacted away. */
  get compactedIndex(): number {
    return this.#raft.log.compacted.index;
  }

  /**
   * Peers that are catching up from a snapshot still need the entries after this index. Infinity if no peer is catching
   * up.
   */
  get catchUpIndex(): number {
    return catchUpIndex(this.#raft);
  }

  /** The latest durable snapshot. */
  get snapshot(): SnapshotMeta | null {
    return this.#raft.snapshot;
  }

  /** The last entry of the snapshot that is being restored; null for none. */
  get restoring(): LogId | null {
    return this.#raft.restoring;
  }

  /**
   * True if this server would install a snapshot with this last entry.
   * @internal
   */
  lacksSnapshot(last: LogId): boolean {
    return lacksSnapshot(this.#raft, last);
  }

  /**
   * True if the configuration in force gives this server's data a vote.
   * @internal
   */
  get hasVote(): boolean {
    return isVoter(this.#raft.configuration, this.id, this.#raft.incarnation);
  }

  /** The configuration in force. Each new configuration is a new object. */
  get configuration(): Configuration {
    return this.#raft.configuration;
  }

  /** True if a change of the voters is under way, and might never end if this server stopped now. */
  get isNeededForChange(): boolean {
    return isNeededForChange(this.#raft);
  }

  /** The newest committed configuration and its index. */
  get committedMembership(): Membership {
    return this.#raft.membership.committed;
  }

  /**
   * The history id is a random number that a cluster gets when it is founded. It tells apart two clusters with the same
   * `clusterId`. It is 0 while this server knows no cluster.
   */
  get history(): number {
    return historyOf(this.#raft);
  }

  /**
   * A transport may refuse a peer whose history id differs from this value, unless either of the two is 0.
   *
   * The value equals `history`, except that it is 0 on a server that has founded a cluster alone. The founding may have
   * been an accident: the server may really belong to an existing cluster, and have restarted with an empty directory.
   * The server can discover the mistake only if its real cluster is allowed to connect.
   */
  get requiredHistory(): number {
    return isFoundedAlone(this.#raft) ? 0 : historyOf(this.#raft);
  }

  /**
   * True while the commit hints of servers outside the configuration count.
   * @internal
   */
  get heedsGuests(): boolean {
    return heedsGuests(this.#raft);
  }

  get isStorageFull(): boolean {
    return this.#raft.isStorageFull;
  }

  /** Why this server is unfit; null while it is fit. */
  get unfitReason(): UnfitReason | null {
    return this.#raft.fitness.reason;
  }

  /** About how long the state machine needs for the committed entries, in ms; 0 unless it is known to be slow. */
  get applyBacklogMs(): number {
    const { appliedIndex, fitness } = this.#raft;
    return (this.applicableIndex - appliedIndex) * fitness.lag.msPerEntry;
  }

  /** True once this server has learned that the cluster removed it. */
  get isRemoved(): boolean {
    return this.#raft.isRemoved;
  }

  /** True if the leader must hear which versions this server reads. */
  get isReportNeeded(): boolean {
    return isReportNeeded(this.#raft);
  }

  /** The members that, as far as this leader knows, don't read these versions. */
  membersBelow(needed: Versions): NodeId[] {
    return membersBelow(this.#raft, needed);
  }

  /** The peers of this leader that have answered since `sinceAt`, and would refuse to lead. */
  decliningPeers(sinceAt: number): NodeId[] {
    const peers = [...(this.#raft.leadership?.peers.values() ?? [])];
    return peers.filter((peer) => !peer.acceptsLeadership && (peer.lastContactAt ?? 0) > sinceAt).map(({ id }) => id);
  }

  /** True if the sender of a message belongs to another cluster. */
  isForeign({ history = 0 }: MessageHeader): boolean {
    return isForeign(this.#raft, history);
  }

  /** Adds the `MessageHeader` fields to an outgoing message. */
  address<T extends Addressable>(to: NodeId, message: T): T {
    return address(this.#raft, to, message);
  }

  /** The core's state as plain data, for tests and rare looks. Too slow to be called in every turn. */
  status(): CoreStatus {
    return statusOf(this.#raft);
  }

  /**
   * Returns the entries from `from` through `to`. Stops before `maxBytes` are exceeded, but returns at least one entry.
   * Returns null if entry `from` is not in memory.
   */
  entries(from: number, to: number, maxBytes: number): readonly Entry[] | null {
    return this.#raft.log.slice(from, to, maxBytes)?.toArray() ?? null;
  }

  /** The term of the entry at `index`; undefined if `index` is after the end of the log or before `compactedIndex`. */
  termAt(index: number): Term | undefined {
    return this.#raft.log.termAt(index);
  }
}

/** A server that has lost its files still follows its state machine, so that a backup can be taken. */
const NEWS_OF_STATE: ReadonlySet<Input["type"]> = new Set(["applied", "snapshotAbandoned", "snapshotInstalled"]);

function step(raft: RaftState, input: Input): void {
  if (raft.halted && !(raft.hasLostFiles && NEWS_OF_STATE.has(input.type))) return refuse(raft, input);
  switch (input.type) {
    case "message":
      return receive(raft, input.from, input.message);
    case "propose":
      return handlePropose(raft, input);
    case "read":
      return handleRead(raft, input);
    case "persisted":
      return handlePersisted(raft, input);
    case "storageSpace":
      return handleStorageSpace(raft, input);
    case "health":
      return handleHealth(raft, input);
    case "applied":
      return handleApplied(raft, input);
    case "entriesRead":
      return handleEntriesRead(raft, input);
    case "connection":
      if (!input.up) dropGuestHint(raft, input.peer);
      if (!input.up) rescheduleElection(raft, input.peer);
      if (!input.up) raft.versions.reports.delete(input.peer); // the peer may come back with an older version
      if (raft.founding !== null) noteConnection(raft, raft.founding, input);
      return handleConnection(raft, input);
    case "commitHint":
      return handleCommitHint(raft, input);
    case "foreignPeer":
      return noteForeignPeer(raft, input.peer);
    case "snapshotSaved":
      return handleSnapshotSaved(raft, input);
    case "snapshotStaged":
      return handleSnapshotStaged(raft, input.last);
    case "snapshotAbandoned":
      raft.restoring = null;
      return;
    case "snapshotInstalled":
      return handleSnapshotInstalled(raft, input.snapshot);
    case "snapshotSendEnded":
      return handleSnapshotSendEnded(raft, input);
    case "compact":
      return handleCompact(raft, input.through);
    case "replaceState":
      return handleReplaceState(raft, input.peer);
    case "wantsState":
      raft.wantsState = input.isWanted;
      return;
    case "emptyPeers":
      raft.doEmptyPeersNeedSnapshots = input.needSnapshots;
      return;
    case "changeMembership":
      return handleChangeMembership(raft, input);
    case "withdrawChange":
      return handleWithdrawChange(raft, input.id);
    case "versionReport":
      return handleVersionReport(raft, input);
    case "transfer":
      return handleTransfer(raft, input);
    case "stepDown":
      return handleStepDown(raft);
    case "campaign":
      return handleCampaign(raft);
    case "pauseElections":
      return handlePauseElections(raft, input.paused);
    case "suspended":
      return handleSuspended(raft, input.ms);
    case "found":
      return handleFound(raft, input);
    case "permitFounding":
      if (raft.founding !== null) raft.founding.isPermitted = input.isPermitted;
      return;
    case "stopping":
      raft.isStopping = true;
      return;
    case "halt":
      return halt(raft, input);
    default:
      return input satisfies never;
  }
}

function receive(raft: RaftState, from: NodeId, message: RaftMessage): void {
  const founding = raft.log.last.index === 0 ? raft.founding : null;
  if (founding !== null && isFromStranger(raft, founding, from, message)) return;
  if (!admit(raft, from, message)) return;
  switch (message.type) {
    case "introduction":
      return handleIntroduction(raft, from, message);
    case "preVoteRequest":
      return handlePreVoteRequest(raft, from, message);
    case "preVoteReply":
      return handlePreVoteReply(raft, from, message);
    case "voteRequest":
      return handleVoteRequest(raft, from, message);
    case "voteReply":
      return handleVoteReply(raft, from, message);
    case "append":
      return handleAppend(raft, from, message);
    case "appendReply":
    case "heartbeatReply":
      return handleReply(raft, from, message);
    case "appendRejected":
      return handleAppendRejected(raft, from, message);
    case "heartbeat":
      return handleHeartbeat(raft, from, message);
    case "installSnapshot":
      return handleInstallSnapshot(raft, from, message);
    case "installSnapshotReply":
      return handleInstallSnapshotReply(raft, from, message);
    case "timeoutNow":
      return handleTimeoutNow(raft, from, message.term);
    default:
      return message satisfies never;
  }
}

/**
 * Records that a write is durable. Sends the messages that waited for this write. Then a leader counts the new entries
 * towards the commit index, and a candidate counts its vote for itself.
 */
function handlePersisted(raft: RaftState, { writeId, ioMs }: PersistedInput): void {
  const { hardState, persistedIndex, released } = raft.durability.complete(writeId);
  if (hardState !== null) {
    const { term: persistedTerm, votedFor } = hardState;
    raft.emit({ type: "HardStatePersisted", term: raft.term, persistedTerm, votedFor });
  }
  if (persistedIndex !== null) {
    raft.emit({ type: "EntriesPersisted", term: raft.term, through: plainLogId(raft.persistedLast), ioMs });
    if (raft.leadership !== null) raft.leadership.isCommitDue = true;
  }
  for (const { to, message } of released) raft.send(to, message);
  if (hardState === null) return;
  countOwnVote(raft);
  waitForSlowDisks(raft, ioMs);
}

/** Stops the core, because the node is stopping or has failed. Ends leadership and sends no more messages. */
function halt(raft: RaftState, { reason, hasLostFiles = false }: HaltInput): void {
  becomeFollower(raft, raft.term, reason);
  setLeader(raft, null);
  endTransfer(raft, "aborted", "the node stops");
  raft.halted = true;
  raft.outbox.messages = [];
  if (hasLostFiles) noteLostFiles(raft);
}

function finishTurnWithoutFiles(raft: RaftState): void {
  raft.outbox.messages = [];
  applyCommitted(raft);
}

/**
 * Handles an input after the core has halted: refuses proposals, reads, membership changes and transfers, and ignores
 * all other inputs.
 */
function refuse(raft: RaftState, input: Input): void {
  if (input.type === "propose") handlePropose(raft, input);
  else if (input.type === "read") handleRead(raft, input);
  else if (input.type === "changeMembership") handleChangeMembership(raft, input);
  else if (input.type === "transfer") handleTransfer(raft, input);
}

/**
 * Ends a turn. A leader sends the new entries of the whole turn together, and a follower acknowledges all appends and
 * heartbeats with one reply. Then the turn issues at most one write and one batch for the state machine.
 */
function finishTurn(raft: RaftState): void {
  if (raft.founding !== null) continueFounding(raft, raft.founding);
  raft.fitness.lag.follow(raft.appliedIndex, applicableIndex(raft), raft.now);
  judgeFitness(raft);
  checkElectionTimeout(raft);
  if (raft.leadership !== null) {
    finishLeaderTurn(raft, raft.leadership);
  } else {
    replyToLeader(raft);
    expireTransfer(raft);
  }
  publishVersions(raft);
  if (raft.unjoined !== null) judgeHistoryConflict(raft, raft.unjoined);
  const { term, votedFor, promiseMs } = raft;
  raft.outbox.write = raft.durability.takeWrite({ term, votedFor, promiseMs }, raft.log);
  applyCommitted(raft);
}

/**
 * The newest entries, up to this total size, stay in memory even if every peer has them. Subscribers read them, and
 * this server needs them if it becomes leader.
 */
const SHARED_TAIL_BYTES = 256 << 10;

/**
 * Removes old entries from memory. The oldest entries go first:
 *
 * - Applied entries are removed until the cache is down to `SHARED_TAIL_BYTES`. On a leader, this rule covers only
 *   entries that every peer has.
 * - Other committed entries are removed until the cache is down to `logCacheBytes`. Storage still has them.
 * - An entry is never removed before it is committed and durable.
 *
 * This runs at the beginning of a turn, so that subscribers can first read the entries of the previous turn.
 */
function trimLogCache({ log, appliedIndex, commitIndex, durability, leadership, options }: RaftState): void {
  const tailBytes = Math.min(SHARED_TAIL_BYTES, options.logCacheBytes);
  if (!log.canTrimCache(tailBytes)) return;
  let heldByAll = Math.min(appliedIndex, durability.persistedIndex);
  if (leadership !== null) for (const { match } of leadership.peers.values()) heldByAll = Math.min(heldByAll, match);
  log.trimCache(heldByAll, tailBytes);
  log.trimCache(Math.min(commitIndex, durability.persistedIndex), options.logCacheBytes);
}
