import { RaftError } from "../base/errors.js";
import { type Configuration, isOnlyVoter, membersOf, NO_CONFIGURATION } from "../core/configuration.js";
import {
  type Entry,
  type Incarnation,
  type LogId,
  type LogIndex,
  type NodeId,
  ORIGIN,
  type Term,
} from "../core/entry.js";
import type { RaftEvent } from "../core/events.js";
import { ANOTHER_CLUSTER, NOT_A_MEMBER } from "../core/identity.js";
import type { SnapshotMeta } from "../core/messages.js";
import { Queue } from "../core/queue.js";
import type { CoreStatus } from "../core/state.js";
import type { HardState } from "../core/turn.js";
import type { ObservedTurn } from "../node/engine/turn-loop.js";
import { MetricsFold } from "../events/metrics-fold.js";
import { initialMetrics, type RaftMetrics } from "../events/metrics.js";
import type { EntryList } from "../core/entry-list.js";
import { AgreedLog, isSame, nameOf } from "./invariants/agreed-log.js";
import {
  eventsAreGapless,
  expectLateTurn,
  foldEqualsState,
  lateFoldEqualsState,
  leadershipsArePaired,
  metricsAreCurrent,
  metricsAreWhole,
  ReportedState,
} from "./invariants/events.js";
import { EventPairs } from "./invariants/event-pairs.js";
import {
  cleanRestartKeepsTheState,
  configurationsFollowOneAnother,
  durableBeforeSent,
  electionSafety,
  leaderAppendOnly,
  leaderCompleteness,
  leaseExclusivity,
  logMatching,
  oneVotePerTerm,
  operatorsAreAnsweredOnce,
  persistedStateNeverGoesBack,
  Quorums,
  shadowEqualsLog,
  snapshotsAreOfWhatIsCommitted,
  termAndCommitAreMonotonic,
  turnsLeaveNothingDue,
} from "./invariants/protocol.js";
import { forwardedReadsHaveAQuorum } from "./invariants/reads.js";

export interface ObservedRun {
  readonly runId: string;
  /**
   * When the events of a turn are published: `at once` (default), or `late`, because the turns run in another thread.
   * `merged`: late, and perhaps merged with those of other turns.
   */
  readonly delivery?: "at once" | "late" | "merged";
  readonly metrics: () => RaftMetrics;
}

/**
 * Checks the properties of Raft over a whole cluster. The caller passes in every node's turns (from the node option
 * `turnObserver`), events and metrics. The checks also read the disks. If a property does not hold, the method that
 * checks it throws an `InvariantViolation`. Most checks are functions in `invariants/protocol.ts` and
 * `invariants/events.ts`.
 *
 * A "run" lasts from a server's start until it stops or crashes. In a "turn", a node processes its queued inputs.
 */
export class Invariants {
  readonly log = new AgreedLog();
  readonly #servers = new Map<NodeId, ServerRecord>();
  readonly #leaders = new Map<Term, NodeId>();
  readonly #quorums = new Quorums(this.log, this.#servers);
  /** The runs that have asked for the leader's state in place of their own, and have not got it yet. */
  readonly #wantingState = new WeakSet<object>();

  /**
   * @param areLeasesSafe false if clocks may drift apart by more than `leaseDriftMargin`. Two leaders can then hold a
   * lease at the same time, so the lease check is skipped.
   */
  constructor(private readonly areLeasesSafe = true) {}

  /** Call this before the first run of a server. The id must be new: ids are never reused. */
  addServer(id: NodeId, image: DiskImage): void {
    this.#servers.set(id, new ServerRecord(id, image));
  }

  /**
   * Call this when a server has lost its data and starts again with an empty disk. The server is allowed to forget its
   * term. But the checks keep the votes that it granted earlier, because a candidate that received such a vote may
   * still win with it.
   */
  replaceDisk(id: NodeId, image: DiskImage): void {
    this.#servers.set(id, new ServerRecord(id, image, this.#server(id).votes));
  }

  /**
   * Call this when a server is removed for good and its disk is wiped. The server's id must never be used again. The
   * server must not be in the newest committed configuration, nor in any configuration that may still be committed.
   */
  removeServer(id: NodeId): void {
    must(
      !this.log.configurations.mayCount(id),
      "only servers that are removed for good are wiped",
      () => `${id} is wiped, but a configuration may still count on it`,
    );
    this.#servers.delete(id);
  }

  /** Call this before a node starts. */
  beginRun(id: NodeId, { runId, metrics, delivery = "at once" }: ObservedRun): void {
    this.#server(id).run = {
      runId,
      metrics,
      delivery,
      unpublished: new Queue(),
      fold: new MetricsFold(initialMetrics(id, runId)),
      equalConfigurations: new Map(),
      told: new ReportedState(),
      pairs: new EventPairs(),
      seq: 0,
      metricsSeq: 0,
      turns: 0,
      status: null,
      log: new ShadowLog(ORIGIN, []),
      isLeading: false,
      isSuspended: false,
      hasEnded: false,
      inForce: NO_CONFIGURATION,
      unanswered: new Set(),
      appliedIndex: 0,
    };
  }

  /**
   * Call this when the process of a node is paused. The lease check then ignores the node until its next turn. A paused
   * node may still seem to hold a lease that has expired. This is harmless, because a paused node serves no reads.
   */
  suspend(id: NodeId): void {
    const { run } = this.#server(id);
    if (run !== null) run.isSuspended = true;
  }

  /**
   * Call this when the process of a node has crashed or stopped. Checks that the term and the vote on its disk have not
   * gone back.
   * @param options `isClean`: the node has stopped on request, with a working disk. Its next run must then begin with
   * all that this run has applied.
   */
  endRun(id: NodeId, { isClean = false }: { readonly isClean?: boolean } = {}): void {
    const server = this.#server(id);
    // A run without a turn has shown nothing, so the previous promise stands.
    if (server.run?.status !== null) server.shownIndex = isClean ? (server.run?.appliedIndex ?? 0) : 0;
    server.run = null;
    persistedStateNeverGoesBack(server);
  }

  /** Call this for each event that a node publishes; unless `delivery` is late, before `observeTurn` for its turn. */
  observeEvent(id: NodeId, event: RaftEvent): void {
    const run = this.#run(id);
    eventsAreGapless(id, run, event);
    metricsAreCurrent(id, run, event);
    leadershipsArePaired(id, run, event);
    run.told.take(id, event);
    run.pairs.take(id, event);
    run.fold.apply(event, event.at, event.seq, event.wallTime);
    if (event.type === "NodeStopped") run.hasEnded = true;
    if (run.delivery !== "at once") lateFoldEqualsState(id, run, event);
    must(
      event.type !== "MessageRejected" || event.reason === ANOTHER_CLUSTER || event.reason === NOT_A_MEMBER,
      "correct servers send only valid messages",
      () => `${id} refused a message: ${JSON.stringify(event)}`,
    );
  }

  /** Call this when a node emits a turn's metrics, before passing that turn's events to `observeEvent`. */
  observeMetrics(id: NodeId, metrics: RaftMetrics): void {
    const run = this.#run(id);
    if (run.delivery === "at once") metricsAreWhole(id, run, metrics); // late metrics may overtake events
  }

  /** Call this after each turn of a node. */
  observeTurn(id: NodeId, turn: ObservedTurn): void {
    const server = this.#server(id);
    const run = this.#run(id);
    const before = run.status;
    const status = turn.status();
    if (before === null) run.log = new ShadowLog(server.image.compacted, server.image.entries);
    if (before === null) cleanRestartKeepsTheState(server, run, turn);
    if (turn.inputs.some((input) => input.type === "wantsState" && input.isWanted)) this.#wantingState.add(run);
    turnsLeaveNothingDue(id, turn);
    leaderAppendOnly(id, before, turn);
    // Check this before `logMatching`, which would report only a symptom of two leaders in one term.
    electionSafety(this.#leaders, id, turn);
    logMatching(this.log, id, run, turn.output);
    run.status = status;
    run.isSuspended = false;
    run.turns += 1;
    shadowEqualsLog(id, run, status);
    termAndCommitAreMonotonic(server, before, status);
    leaderCompleteness(this.log, id, run.log, turn.output.events);
    configurationsFollowOneAnother(id, before, turn.output.events);
    this.#quorums.observeTurn(server, run, before, turn);
    if (before !== null) forwardedReadsHaveAQuorum(id, before, turn);
    operatorsAreAnsweredOnce(id, run, turn);
    for (const { to, message } of turn.output.messages) durableBeforeSent(server, run, to, message);
    oneVotePerTerm(server, turn.output);
    persistedStateNeverGoesBack(server);
    if (run.delivery === "at once") foldEqualsState(id, run, status);
    else if (run.delivery === "late") expectLateTurn(run, turn.events, status);
    if (this.areLeasesSafe) leaseExclusivity(this.#servers, id, status);
  }

  /**
   * State Machine Safety (§5.4.3): "no other server will ever apply a different log entry for the same index". Call
   * this before a node applies a batch.
   */
  stateMachineSafety(id: NodeId, batch: readonly { readonly index: LogIndex; readonly term: Term }[]): void {
    const property = "State Machine Safety (§5.4.3)";
    const run = this.#run(id);
    for (const { index, term } of batch) {
      must(index > run.appliedIndex, property, () => `${id} applies ${index} after ${run.appliedIndex}`);
      for (let skipped = run.appliedIndex + 1; skipped < index; skipped += 1) {
        must(
          this.log.committed[skipped - 1]?.kind !== "command",
          property,
          () => `${id} skips command ${skipped} and applies ${index}`,
        );
      }
      run.appliedIndex = index;
      const committed = this.log.committed[index - 1];
      // A node may apply an entry before `observeTurn` has recorded the commit. In that case, use the node's own log.
      const entry = committed ?? run.log.at(index);
      if (entry !== undefined)
        must(
          entry.term === term,
          property,
          () => `${id} applies ${index} of term ${term}, but ${nameOf(entry)} is committed`,
        );
    }
  }

  /**
   * Call this when a node has restored its state machine from a snapshot, before it applies later entries. Checks that
   * the snapshot's last entry, `last`, is committed, and that the node had not applied this entry yet. A node that has
   * asked for the leader's state may have applied that entry, but no later one (see `lacksSnapshot`).
   */
  stateMachineRestored(id: NodeId, last: LogId): void {
    const run = this.#run(id);
    const { appliedIndex } = run;
    const isReplacement = this.#wantingState.delete(run);
    must(
      last.index > appliedIndex || (isReplacement && last.index === appliedIndex),
      "State Machine Safety (§5.4.3)",
      () => `${id} is restored to ${last.index} after it applied ${appliedIndex}`,
    );
    snapshotsAreOfWhatIsCommitted(this.log, id, last);
    run.appliedIndex = last.index;
  }

  /** Checks that the last committed entry is durable on a quorum. This must hold at any time and after any crash. */
  committedEntriesSurvive(): void {
    this.#quorums.committedEntriesSurvive();
  }

  /** The latest term that has had a leader. */
  get lastElectedTerm(): Term {
    return Math.max(0, ...this.#leaders.keys());
  }

  /** Call this when a node reports a successful leadership transfer. Checks that `leader` has led at least one term. */
  transferTargetHasLed(leader: NodeId): void {
    must(
      [...this.#leaders.values()].includes(leader),
      "a completed transfer makes its target the leader",
      () => `a transfer to ${leader} was reported as done, but ${leader} has never led`,
    );
  }

  /** The last index that the server's core knows to be applied; 0 if the server is down. */
  appliedIndexOf(id: NodeId): LogIndex {
    return this.#server(id).run?.status?.applied.index ?? 0;
  }

  /**
   * True if the server's core leads this term as the only voter, so that its lease has no deadline.
   * @internal
   */
  hasEndlessLease(id: NodeId, term: Term): boolean {
    const status = this.#servers.get(id)?.run?.status;
    if (status?.term !== term || status.leadership?.leaseValid !== true) return false;
    return isOnlyVoter(status.effective.configuration, id);
  }

  /** Call this once the faults have ended. Checks that every member has applied the same log up to index `through`. */
  everyMemberHasApplied(through: LogIndex): void {
    for (const id of membersOf(this.log.configurations.newest.configuration)) {
      const { run } = this.#server(id);
      const status = run?.status;
      must(
        status !== null && status !== undefined && status.applied.index >= through,
        "every server applies the same log",
        () => `${id} applied ${String(status?.applied.index)} of ${through}`,
      );
      const base = run?.log.base ?? ORIGIN;
      snapshotsAreOfWhatIsCommitted(this.log, id, base);
      for (let index = base.index + 1; index <= through; index += 1) {
        const [own, committed] = [run?.log.at(index), this.log.committed[index - 1]];
        must(
          own !== undefined && committed !== undefined && isSame(own, committed),
          "every server applies the same log",
          () => `${id} holds ${nameOf(own)}, but ${nameOf(committed)} is committed`,
        );
      }
    }
  }

  #server(id: NodeId): ServerRecord {
    const server = this.#servers.get(id);
    if (server === undefined) throw new Error(`${id} was not added to the invariants`);
    return server;
  }

  #run(id: NodeId): RunRecord {
    const { run } = this.#server(id);
    const finding = (): string => `${id} takes a turn or publishes an event although its run is over`;
    must(run !== null, "no node acts after the end of its run", finding);
    return run;
  }
}

/** Thrown when a cluster breaks a property of Raft or of this library. */
export class InvariantViolation extends RaftError {
  override readonly name = "InvariantViolation";
  override readonly code = "RAFT_INVARIANT_VIOLATED";

  constructor(
    /** The name of the property, with its section in the paper or the thesis. */
    readonly property: string,
    /** Names the server, and the values that contradict each other. */
    readonly finding: string,
  ) {
    super(`${property}: ${finding}`);
  }
}

/**
 * Asserts that a property holds.
 * @param finding builds the description of the violation; called only if `holds` is false.
 * @throws {InvariantViolation} if `holds` is false.
 */
export function must(holds: boolean, property: string, finding: () => string): asserts holds {
  if (!holds) throw new InvariantViolation(property, finding());
}

/** The durable state of a server, such as `MemoryDisk.image`. */
export interface DiskImage {
  readonly incarnation: Incarnation;
  readonly hardState: HardState;
  readonly compacted: LogId;
  /** The log after `compacted`. */
  readonly entries: EntryList;
  readonly lastLog: LogId;
  readonly snapshot: { readonly meta: SnapshotMeta } | null;
}

/** The checks' record of one run of a server, from its start to its stop or crash. */
export interface RunRecord {
  readonly runId: string;
  readonly metrics: () => RaftMetrics;
  readonly delivery: NonNullable<ObservedRun["delivery"]>;
  /** For `late` delivery: the turns whose events are on their way, with the number of these, and the state after them. */
  readonly unpublished: Queue<{ left: number; readonly status: CoreStatus; readonly endsWithApplied: boolean }>;
  /** Metrics that are computed from the published events alone, independently of the node's own metrics. */
  readonly fold: MetricsFold;
  /**
   * Pairs of configurations that `foldEqualsState` has found equal, so that it need not compare them again. The key is
   * the object in the metrics, and the value is the object in the core.
   */
  readonly equalConfigurations: Map<unknown, unknown>;
  /** The node's state, rebuilt from the events that it has published. */
  readonly told: ReportedState;
  readonly pairs: EventPairs;
  /** The sequence number of the last event. */
  seq: number;
  /** The `seq` of the most recently emitted metrics. */
  metricsSeq: number;
  turns: number;
  /** The state of the core after the last turn; null before the first turn. */
  status: CoreStatus | null;
  /** A copy of the node's log. It starts with the entries on disk, and is updated with every write. */
  log: ShadowLog;
  /** The latest configuration in the server's log, committed or not, according to the server's events. */
  inForce: Configuration;
  /** True between LeadershipAcquired and LeadershipLost. */
  isLeading: boolean;
  /** Set when the process is paused, and cleared at the node's next turn. The lease check skips a suspended node. */
  isSuspended: boolean;
  hasEnded: boolean;
  /** The membership changes and leadership transfers that the core has not answered yet. */
  readonly unanswered: Set<string>;
  /** The index of the last entry that was passed to the state machine, in a batch or in a snapshot. */
  appliedIndex: LogIndex;
}

/** Tracks a server across restarts, to check that it never forgets a term or a vote that it has sent to a peer. */
export class ServerRecord {
  run: RunRecord | null = null;
  /** The highest term in any message that this server has sent. Pre-votes don't count. */
  sentTerm: Term = 0;
  /** The last entry that the state machine had when the server stopped; 0 unless it stopped cleanly. */
  shownIndex: LogIndex = 0;
  /** The term and vote that were last seen on the disk. */
  hardState: HardState = { term: 0, votedFor: null };

  constructor(
    readonly id: NodeId,
    readonly image: DiskImage,
    /** The candidate that this server voted for in each term. A vote request counts as a vote for the server itself. */
    readonly votes = new Map<Term, NodeId>(),
  ) {}

  /** The entry at an index; undefined if the log on the disk does not have the entry. */
  durable(index: LogIndex): Entry | undefined {
    return this.image.entries.at(index);
  }
}

/**
 * A copy of a node's log, updated with each of the node's writes. It holds the entries after `base`; a snapshot covers
 * the rest.
 */
export class ShadowLog {
  readonly #entries: Entry[];

  constructor(
    /** The index and term of the entry that precedes the first entry of this log. */
    public base: LogId,
    entries: Iterable<Entry>,
  ) {
    this.#entries = [...entries];
  }

  get last(): LogId {
    return this.#entries.at(-1) ?? this.base;
  }

  /** The entry at an index; undefined if the log does not have the entry. */
  at(index: LogIndex): Entry | undefined {
    return this.#entries[index - this.base.index - 1];
  }

  /** Removes the entries after `index`. If `index` is below `base`, removes nothing and returns false. */
  truncateAfter(index: LogIndex): boolean {
    if (index < this.base.index) return false;
    this.#entries.length = Math.min(this.#entries.length, index - this.base.index);
    return true;
  }

  append(entry: Entry): void {
    this.#entries.push(entry);
  }

  /** Empties the log, because a snapshot that ends at `base` has replaced it. */
  restart(base: LogId): void {
    this.base = base;
    this.#entries.length = 0;
  }
}
