import { type OperatorFunction, pipe, scan, skipWhile } from "rxjs";
import type { LogId, NodeId } from "../core/entry.js";
import type { RaftEvent, RaftEventBody } from "../core/events.js";
import { RULE_OF } from "./metrics-rules.js";
import {
  initialMetrics,
  type LatencySummary,
  type PeerMetrics,
  type RaftCounters,
  type RaftLatencies,
  type RaftMetrics,
} from "./metrics.js";
import { unlessSame } from "./problems/fold.js";

/**
 * Computes a node's metrics from its events. `apply` adds one event to a mutable draft. `snapshot` creates the frozen
 * metrics, and is called only when the metrics are read. For a pure function that does both steps, see `reduceMetrics`.
 */
export class MetricsFold {
  private readonly draft: MetricsDraft;
  private latest: RaftMetrics;
  private isDirty = false;

  /** @param from the metrics to begin with. They are not modified. */
  constructor(from: RaftMetrics) {
    this.draft = draftOf(from);
    this.latest = from;
  }

  /** The metrics as they are now, without the cost of `snapshot`. The next event changes this object. */
  get current(): Readonly<MetricsDraft> {
    return this.draft;
  }

  /**
   * Updates the metrics with one event. An event of an unknown kind, from a newer version of rxraft, changes only
   * `seq`.
   * @param atMs the event's monotonic time.
   */
  apply(event: RaftEventBody, atMs: number, seq: number, wallTime: number): void {
    const { draft } = this;
    draft.seq = seq;
    this.isDirty = true;
    const rule = RULE_OF.get(event.type);
    if (rule === undefined) return;
    // A node's term never decreases (§5.1). But an event can carry an old term: the shell may create an event just
    // before a turn that advances the term. That event is then published after the turn's `TermAdvanced`.
    if (event.term > draft.term) draft.term = event.term;
    rule(draft, event, atMs, wallTime);
  }

  /**
   * Returns the current metrics, deeply frozen. Returns the same object until the next `apply`. A new object shares its
   * unchanged parts with the previous one.
   */
  snapshot(): RaftMetrics {
    if (this.isDirty) {
      this.latest = seal(this.draft, this.latest);
      this.isDirty = false;
    }
    return this.latest;
  }
}

type Mutable<T> = { -readonly [K in keyof T]: T[K] };

/**
 * The mutable form of `RaftMetrics`. The rules in `metrics-rules.ts` change it, and `seal` creates the frozen metrics
 * from it.
 *
 * A busy node changes some fields in every turn: log ids, peers, counters and latencies. The rules overwrite these
 * fields in place, to avoid allocating memory. Other fields change rarely: leadership, membership and unreachable
 * peers. Their values are frozen, and the rules replace the whole value.
 */
export interface MetricsDraft extends Omit<
  Mutable<RaftMetrics>,
  "replication" | "counters" | "latencies" | "pendingProposals"
> {
  readonly peers: Map<NodeId, Mutable<PeerMetrics>>;
  readonly counters: Mutable<RaftCounters>;
  readonly latencies: { readonly [K in keyof RaftLatencies]: Mutable<LatencySummary> };
}

/** Copies field by field, for speed. With `...metrics`, `reduceMetrics` spent about half of its time on this copy. */
function draftOf(metrics: RaftMetrics): MetricsDraft {
  const { replication, counters, latencies } = metrics;
  return {
    seq: metrics.seq,
    nodeId: metrics.nodeId,
    runId: metrics.runId,
    runningState: metrics.runningState,
    fatalError: metrics.fatalError,
    problems: metrics.problems,
    role: metrics.role,
    term: metrics.term,
    votedFor: metrics.votedFor,
    persistedTerm: metrics.persistedTerm,
    leaderId: metrics.leaderId,
    electionsPaused: metrics.electionsPaused,
    isOutdated: metrics.isOutdated,
    isRemoved: metrics.isRemoved,
    isStorageFull: metrics.isStorageFull,
    storage: metrics.storage,
    unfitReason: metrics.unfitReason,
    hasLostFiles: metrics.hasLostFiles,
    comparison: metrics.comparison,
    leadership: metrics.leadership,
    lastLog: metrics.lastLog,
    persisted: metrics.persisted,
    committed: metrics.committed,
    applied: metrics.applied,
    snapshot: metrics.snapshot,
    compacted: metrics.compacted,
    membership: metrics.membership,
    versions: metrics.versions,
    unreachable: metrics.unreachable,
    certificateExpiryTime: metrics.certificateExpiryTime,
    exposedAddress: metrics.exposedAddress,
    sqliteConflict: metrics.sqliteConflict,
    foreignPeers: metrics.foreignPeers,
    lastQuorumAckAt: metrics.lastQuorumAckAt,
    application: metrics.application,
    eventLoopStallMaxMs: metrics.eventLoopStallMaxMs,
    peers: new Map(Object.entries(replication).map(([id, peer]) => [id, { ...peer }])),
    counters: { ...counters },
    latencies: {
      append: { ...latencies.append },
      commit: { ...latencies.commit },
      apply: { ...latencies.apply },
      forward: { ...latencies.forward },
    },
  };
}

/** Adds one measured time to a summary. */
export function addLatency(summary: Mutable<LatencySummary>, ms: number): void {
  summary.count += 1;
  summary.sumMs += ms;
  summary.lastMs = ms;
  if (ms > summary.maxMs) summary.maxMs = ms;
}

/**
 * Returns the draft as deeply frozen metrics. Reuses the unchanged parts of `previous`, so that subscribers can compare
 * the parts by reference. Objects are written out field by field, because V8 takes 40 ns to freeze an object literal,
 * but 300–600 ns to freeze a copy made with `...`.
 */
function seal(draft: MetricsDraft, previous: RaftMetrics): RaftMetrics {
  const { counters } = draft;
  return Object.freeze({
    seq: draft.seq,
    nodeId: draft.nodeId,
    runId: draft.runId,
    runningState: draft.runningState,
    fatalError: draft.fatalError,
    problems: draft.problems === previous.problems ? draft.problems : unlessSame(draft.problems, previous.problems),
    role: draft.role,
    term: draft.term,
    votedFor: draft.votedFor,
    persistedTerm: draft.persistedTerm,
    leaderId: draft.leaderId,
    electionsPaused: draft.electionsPaused,
    isOutdated: draft.isOutdated,
    isRemoved: draft.isRemoved,
    isStorageFull: draft.isStorageFull,
    storage: draft.storage,
    unfitReason: draft.unfitReason,
    hasLostFiles: draft.hasLostFiles,
    comparison: draft.comparison,
    leadership: draft.leadership,
    lastLog: sealLogId(draft.lastLog, previous.lastLog),
    persisted: sealLogId(draft.persisted, previous.persisted),
    committed: sealLogId(draft.committed, previous.committed),
    applied: sealLogId(draft.applied, previous.applied),
    snapshot: sealLogId(draft.snapshot, previous.snapshot),
    compacted: sealLogId(draft.compacted, previous.compacted),
    membership: draft.membership,
    versions: draft.versions,
    replication: sealPeers(draft.peers, previous.replication),
    unreachable: draft.unreachable,
    certificateExpiryTime: draft.certificateExpiryTime,
    exposedAddress: draft.exposedAddress,
    sqliteConflict: draft.sqliteConflict,
    foreignPeers: draft.foreignPeers,
    lastQuorumAckAt: draft.lastQuorumAckAt,
    application: draft.application,
    counters: sealCounters(counters, previous.counters),
    latencies: sealLatencies(draft.latencies, previous.latencies),
    pendingProposals: counters.proposalsAccepted - counters.proposalsCommitted - counters.proposalsDropped,
    eventLoopStallMaxMs: draft.eventLoopStallMaxMs,
  });
}

function sealLogId(id: LogId, previous: LogId): LogId {
  return id.index === previous.index && id.term === previous.term
    ? previous
    : Object.freeze({ index: id.index, term: id.term });
}

function sealPeers(
  peers: ReadonlyMap<NodeId, PeerMetrics>,
  previous: RaftMetrics["replication"],
): RaftMetrics["replication"] {
  const sealed: Record<NodeId, PeerMetrics> = {};
  let changed = false;
  let previousCount = 0;
  for (const _ in previous) previousCount += 1;
  for (const [id, peer] of peers) {
    const before = previous[id];
    const same = before !== undefined && samePeer(peer, before);
    sealed[id] = same ? before : sealPeer(peer);
    if (!same) changed = true;
  }
  return changed || previousCount !== peers.size ? Object.freeze(sealed) : previous;
}

function sealPeer(peer: PeerMetrics): PeerMetrics {
  const { state, matched, next, inFlight, lastContactAt, rttMs } = peer;
  return Object.freeze({ state, matched, next, inFlight, lastContactAt, rttMs });
}

function samePeer(a: PeerMetrics, b: PeerMetrics): boolean {
  return (
    a.matched === b.matched &&
    a.next === b.next &&
    a.inFlight === b.inFlight &&
    a.lastContactAt === b.lastContactAt &&
    a.rttMs === b.rttMs &&
    a.state === b.state
  );
}

function sealCounters(counters: RaftCounters, previous: RaftCounters): RaftCounters {
  let name: keyof RaftCounters;
  for (name in counters) if (counters[name] !== previous[name]) return copyOfCounters(counters);
  return previous;
}

function copyOfCounters(counters: RaftCounters): RaftCounters {
  return Object.freeze({
    electionsStarted: counters.electionsStarted,
    electionsWon: counters.electionsWon,
    electionsLost: counters.electionsLost,
    proposalsAccepted: counters.proposalsAccepted,
    proposalsForwarded: counters.proposalsForwarded,
    proposalsRejected: counters.proposalsRejected,
    proposalsDropped: counters.proposalsDropped,
    proposalsCommitted: counters.proposalsCommitted,
    readsServed: counters.readsServed,
    sessionsOpened: counters.sessionsOpened,
    sessionsExpired: counters.sessionsExpired,
    snapshotsSent: counters.snapshotsSent,
    snapshotsReceived: counters.snapshotsReceived,
    messagesRejected: counters.messagesRejected,
    messagesDropped: counters.messagesDropped,
    subscriberErrors: counters.subscriberErrors,
    entriesTruncated: counters.entriesTruncated,
    storageStalls: counters.storageStalls,
  });
}

function sealLatencies(latencies: RaftLatencies, previous: RaftLatencies): RaftLatencies {
  const append = sealLatency(latencies.append, previous.append);
  const commit = sealLatency(latencies.commit, previous.commit);
  const apply = sealLatency(latencies.apply, previous.apply);
  const forward = sealLatency(latencies.forward, previous.forward);
  const same =
    append === previous.append &&
    commit === previous.commit &&
    apply === previous.apply &&
    forward === previous.forward;
  return same ? previous : Object.freeze({ append, commit, apply, forward });
}

function sealLatency(summary: LatencySummary, previous: LatencySummary): LatencySummary {
  const { count, sumMs, maxMs, lastMs } = summary;
  return count === previous.count ? previous : Object.freeze({ count, sumMs, maxMs, lastMs });
}

/**
 * Returns a deeply frozen copy of plain data, or `value` itself if it is already deeply frozen. This is slow, so use it
 * for rare events only.
 */
export function deepFrozen<T>(value: T): T {
  if (typeof value !== "object" || value === null || isDeepFrozen(value)) return value;
  const copy = Array.isArray(value)
    ? value.map((item: unknown) => deepFrozen(item))
    : Object.fromEntries(Object.entries(value).map(([key, item]: [string, unknown]) => [key, deepFrozen(item)]));
  return Object.freeze(copy) as T;
}

function isDeepFrozen(value: unknown): boolean {
  return (
    typeof value !== "object" || value === null || (Object.isFrozen(value) && Object.values(value).every(isDeepFrozen))
  );
}

/**
 * Returns the metrics after one more event. This is a pure function. The result is deeply frozen and shares its
 * unchanged parts with `metrics`. If the event is from another node or another run of the node, the metrics start again
 * from `initialMetrics`. An event of an unknown kind, from a newer version of rxraft, changes only `seq`.
 *
 * @example
 * const events = lines.map((line) => JSON.parse(line) as RaftEvent);
 * const metrics = events.reduce(reduceMetrics, initialMetrics());
 */
export function reduceMetrics(metrics: RaftMetrics, event: RaftEvent): RaftMetrics {
  const isSameRun = metrics.runId === event.runId && metrics.nodeId === event.nodeId;
  const fold = new MetricsFold(isSameRun ? metrics : initialMetrics(event.nodeId, event.runId));
  fold.apply(event, event.at, event.seq, event.wallTime);
  return fold.snapshot();
}

/** The events of `testEvent`, and the metrics of each `FakeNode`. They name the same run, but have no common past. */
export const madeUp = /* @__PURE__ */ new WeakSet<object>();

/**
 * Emits the metrics after each event of a live or recorded stream: `scan(reduceMetrics)`.
 *
 * @param seed the metrics to begin with. Events that it already includes are skipped, because `metrics` emits a value
 * before `events` emits the events that have led to it.
 * @example
 * recorded.pipe(toMetrics(), last()).subscribe({
 *   next: (metrics) => console.log(metrics.committed.index),
 *   error: console.error,
 * });
 */
export function toMetrics(seed: RaftMetrics = initialMetrics()): OperatorFunction<RaftEvent, RaftMetrics> {
  const isInSeed = (event: RaftEvent): boolean => {
    if (madeUp.has(seed) && madeUp.has(event)) return false;
    return event.nodeId === seed.nodeId && event.runId === seed.runId && event.seq <= seed.seq;
  };
  return pipe(skipWhile(isInSeed), scan(reduceMetrics, seed));
}
