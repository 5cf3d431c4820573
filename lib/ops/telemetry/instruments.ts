import type { Subscription } from "rxjs";
import { isRemoteStore, nodeOf, type NodeOrStore } from "../../base/check.js";
import type { StorageUsage } from "../../base/ports.js";
import type { CallKind, CallOutcome, PipeStatus } from "../../core/application-events.js";
import { membersOf } from "../../core/configuration.js";
import type { Comparison, EventOf, EventType, RaftEvent, Role } from "../../core/events.js";
import { hashOf } from "../../core/identity.js";
import type { ApplicationMetrics } from "../../events/application-metrics.js";
import type { ObservableValue, PeerMetrics, RaftCounters, RaftMetrics } from "../../events/metrics.js";
import type { ObservedNode } from "../../events/operators.js";
import { type CallTotals, NO_OWN_METRICS, type OwnMetrics } from "../../events/own-metrics.js";
import type { RaftNode } from "../../node/raft-node.js";
import { hasEnded } from "../../events/problems/fold.js";
import { CODES, RULES, stopsCalls } from "../../events/problems/rules.js";

/** The parts of a node that the metrics need. You can pass any `RaftNode`. */
export type MeasuredNode = Pick<RaftNode<unknown, unknown, unknown, unknown>, "id" | "events" | "metrics">;

/** What the instruments read. `measuredNode` also makes one of a remote store. */
export type ReadNode = Pick<MeasuredNode, "id"> & ObservedNode;

/** A node, the store of a member, or a remote store. */
export type Measured =
  | NodeOrStore<ReadNode>
  | (Pick<ObservedNode, "events"> & { readonly metrics: ObservableValue<{ readonly application: OwnMetrics }> });

export type Instrument = Reading | Histogram;

interface Named {
  /** The OpenTelemetry name, without the prefix `rxraft.`. `prometheusName` converts it. */
  readonly name: string;
  /** The unit in UCUM notation: `s` for seconds, `By` for bytes, `1` for a share, or a count such as `{entry}`. Empty for flags, terms and indexes. */
  readonly unit: string;
  readonly help: string;
}

/**
 * A gauge or counter. Its value is read from the node's metrics at each scrape, so it costs nothing between scrapes.
 */
export interface Reading extends Named {
  readonly type: "gauge" | "counter";
  /**
   * The name of the label, if a node has several series of this instrument. For example, the label `peer` gives one
   * series per peer.
   */
  readonly label?: string;
  /** Further labels, whose values follow from that of `label`. */
  readonly derivedLabels?: Readonly<Record<string, (labelValue: string) => string>>;
  readonly read: (metrics: RaftMetrics) => readonly Sample[];
  /** True if a remote store has it too. `read` then uses only what its metrics have. */
  readonly isOwn?: boolean;
  /** True for a position, a size or a time: its last value stays true as the latest measurement, and 0 would be false. */
  readonly isMeasurement?: boolean;
  /** True if it tells of other members or of the cluster's data, of which a node that has ended knows nothing. */
  readonly isAboutCluster?: boolean;
}

type Sample = readonly [value: number, labelValue?: string];

/** A histogram of durations. Each event of type `kind` contributes a measurement. */
export interface Histogram extends Named {
  readonly type: "histogram";
  readonly kind: EventType;
  readonly measure: (event: RaftEvent) => Measurement;
}

/** A duration, and the number of operations that took this long. */
type Measurement = readonly [ms: number, count: number];

const ROLES: readonly Role[] = ["leader", "follower", "preCandidate", "candidate", "learner"];
const OUTCOMES: readonly CallOutcome[] = ["done", "refused", "failed", "unknown"];

/** The gauges and counters of `/metrics`, `rxraft/prometheus` and `rxraft/opentelemetry`. */
export const READINGS: readonly Reading[] = [
  gauge("running", "", "1 while the node runs.", (m) => m.runningState === "running"),
  {
    ...gaugeBy("code", "problems", "{problem}", "The node's current problems with this code.", byCode),
    derivedLabels: { severity: (code) => RULES[code as keyof typeof RULES].severity },
  },
  gauge("calls_stopped", "", "1 while a problem keeps the node from answering calls.", (m) =>
    m.problems.some((problem) => problem.subject === m.nodeId && stopsCalls(problem)),
  ),
  measurement("run_id", "", "A number that changes with each start of the node.", (m) => hashOf(m.runId)),
  gauge("outdated", "", "1 if the node needs a newer version of the state machine.", (m) => m.isOutdated),
  version("own", "The highest version that the node reads."),
  version("agreed", "The version that the cluster has agreed on."),
  gauge("storage_full", "", "1 while the disk is full.", (m) => m.isStorageFull),
  gauge("unfit", "", "1 while the node is unfit to lead and to serve.", (m) => m.unfitReason !== null),
  gauge(
    "port_exposed",
    "",
    "1 while the Raft port is open to other machines without a secret or certificates.",
    (m) => m.exposedAddress !== null && !hasEnded(m),
  ),
  measurement(
    "certificate.expiry_timestamp",
    "s",
    "When the first certificate of the Raft port expires, in Unix time; 0 without certificates.",
    (m) => (m.certificateExpiryTime ?? 0) / 1000,
  ),
  compared(
    "differs",
    "",
    "1 while members have different states, or a restart has changed a member's state.",
    (c) => c.verdict === "differ",
  ),
  compared("outvoted", "", "1 while this member has diverged from the majority.", (c, id) => c.outvoted.includes(id)),
  asMeasurement(
    compared(
      "equal_index",
      "",
      "The last entry at which all members were equal; 0 if none is known.",
      (c) => c.equalIndex,
    ),
  ),
  compared(
    "unchecked_members",
    "{node}",
    "Members that the latest check has not covered.",
    (c) => Object.keys(c.unchecked).length,
  ),
  gauge("has_leader", "", "1 if the node knows a leader.", (m) => m.leaderId !== null && !hasEnded(m)),
  gauge("is_leader", "", "1 if the node is the leader.", (m) => m.leadership !== null && !hasEnded(m)),
  gaugeBy("role", "role", "", "1 for the node's role, 0 for the other roles.", (m) =>
    ROLES.map((role) => [Number(m.role === role && !hasEnded(m)), role]),
  ),
  measurement("term", "", "The current term. Each election raises it.", (m) => m.term),
  measurement("voters", "{node}", "Members that vote.", (m) => m.membership.effective.voters.length),
  measurement("learners", "{node}", "Members that don't vote.", (m) => m.membership.effective.learners.length),
  measurement("log.last_index", "", "The last entry in the log.", (m) => m.lastLog.index),
  measurement("log.persisted_index", "", "The last entry on the node's disk.", (m) => m.persisted.index),
  measurement("log.commit_index", "", "The last entry known to be committed.", (m) => m.committed.index),
  measurement("log.applied_index", "", "The last entry that the state machine has applied.", (m) => m.applied.index),
  measurement("log.snapshot_index", "", "The last entry in the latest snapshot.", (m) => m.snapshot.index),
  measurement("log.entries", "{entry}", "Entries that the log keeps.", (m) => m.lastLog.index - m.compacted.index),
  size("log.size", "The files of the log.", "logBytes"),
  size("snapshot.size", "The latest snapshot, and a new one while it is saved.", "snapshotBytes"),
  size("state.size", "The encoded state, as of the latest snapshot.", "stateBytes"),
  size("database.size", "The SQLite database.", "databaseBytes"),
  size("disk.free", "The free space of the disk.", "freeBytes"),
  size("disk.margin", "The space that the disk can spare; negative while it is low.", "marginBytes"),
  measurement(
    "backup.last_timestamp",
    "s",
    "When the node gave out its latest whole backup, in Unix time; 0 if it has given none since its start.",
    (m) => (m.application.lastBackupTime ?? 0) / 1000,
  ),
  gauge("proposals.pending", "{proposal}", "Accepted proposals without a result yet.", (m) => m.pendingProposals),
  gaugeOfEach("peer", "unreachable", "", "1 if the connection to the peer has failed.", (m) =>
    membersOf(m.membership.effective)
      .filter((id) => id !== m.nodeId)
      .map((id) => [Number(Object.hasOwn(m.unreachable, id)), id]),
  ),
  gaugeOfEach(
    "peer",
    "lag_entries",
    "{entry}",
    "Entries that the peer lacks. On the leader only, and only for peers that have answered.",
    (m) =>
      // A new leader does not know a peer's log until the peer has answered.
      byPeer(m, ({ matched, lastContactAt }) =>
        matched === 0 && lastContactAt === null ? null : m.lastLog.index - matched,
      ),
  ),
  asMeasurement(
    gaugeOfEach("peer", "round_trip", "s", "The latest round trip of a heartbeat. On the leader only.", (m) =>
      byPeer(m, ({ rttMs }) => (rttMs === null ? null : rttMs / 1000)),
    ),
  ),
  ...counters({
    electionsStarted: ["elections.started", "{election}", "Elections that the node has started."],
    electionsWon: ["elections.won", "{election}", "Elections that the node has won."],
    electionsLost: ["elections.lost", "{election}", "Elections that the node has lost."],
    proposalsAccepted: ["proposals.accepted", "{proposal}", "Proposals of this node that entered the leader's log."],
    proposalsForwarded: ["proposals.forwarded", "{proposal}", "Proposals that the node has sent to the leader."],
    proposalsRejected: [
      "proposals.rejected",
      "{proposal}",
      "Queued proposals that the node neither appended nor forwarded.",
    ],
    proposalsDropped: ["proposals.dropped", "{proposal}", "Accepted proposals that ended without a result."],
    proposalsCommitted: ["proposals.committed", "{proposal}", "Proposals of this node that got their result."],
    readsServed: ["reads.served", "{read}", "Reads that the node has answered."],
    sessionsOpened: ["sessions.opened", "{session}", "Client sessions that were opened."],
    sessionsExpired: ["sessions.expired", "{session}", "Client sessions that were idle for too long, or evicted."],
    snapshotsSent: ["snapshots.sent", "{snapshot}", "Snapshots that peers have received from this node."],
    snapshotsReceived: ["snapshots.received", "{snapshot}", "Snapshots that the node has received from a leader."],
    messagesRejected: ["messages.rejected", "{message}", "Messages and connections that the node has refused."],
    messagesDropped: ["messages.dropped", "{message}", "Messages that did not fit into a queue."],
    subscriberErrors: ["subscriber.errors", "{error}", "Exceptions that the reporter and the subscribers have thrown."],
    entriesTruncated: ["log.truncated_entries", "{entry}", "Uncommitted entries that a leader has replaced."],
    storageStalls: ["storage.stalls", "{stall}", "Disk writes that stalled."],
  }),
  ofApplication("gauge", "table.locks", "{lock}", "Locks that somebody holds.", "locks"),
  ofApplication("gauge", "table.claims", "{claim}", "Holders of locks, and callers that wait for one.", "claims"),
  ofApplication("gauge", "table.schedules", "{schedule}", "Schedules that the cluster knows.", "schedules"),
  ofApplication("gauge", "table.sessions", "{session}", "Open sessions of members and clients.", "sessions"),
  ofApplication("gauge", "table.keys", "{key}", "Remembered keys of dispatch.", "keys"),
  ofApplication("gauge", "table.timers", "{timer}", "Timers and wills that have not fired yet.", "timers"),
  ofApplication(
    "gauge",
    "table.fullness",
    "1",
    "The largest share of a limit that claims, schedules, sessions, keys or timers use, from 0 to 1.",
    "fullness",
  ),
  ofApplication("counter", "locks.granted", "{lock}", "Locks that callers have acquired.", "locksGranted"),
  ofApplication("counter", "locks.expired", "{lock}", "Locks whose holder has stopped renewing them.", "locksExpired"),
  ofApplication("counter", "actions.refused", "{action}", "Dispatched actions that were refused.", "actionsRefused"),
  ofApplication("counter", "writes.shed", "{write}", "Writes that were refused because of an overload.", "writesShed"),
  ofApplication("counter", "timers.fired", "{timer}", "Timers and wills that have fired.", "timersFired"),
  ofApplication(
    "counter",
    "timers.failed",
    "{timer}",
    "Fired timers and wills whose action was refused.",
    "timersFailed",
  ),
  ofApplication(
    "gauge",
    "slots.overdue",
    "{slot}",
    "Slots that have not started a minute after their time.",
    "overdueSlots",
  ),
  gaugeOfEach("pipe", "waiting", "", "1 while the pipe waits for its start.", ({ application }) =>
    (application.pipes ?? []).map(({ name, startIndex }) => [Number(startIndex === null), name]),
  ),
  ofPipes("backlog.transitions", "{transition}", "Transitions that the pipe has still to deliver.", (p) => p.backlog),
  ofPipes("backlog.size", "By", "The size of the backlog.", (p) => p.backlogBytes),
  asMeasurement(
    ofPipes(
      "backlog.limit",
      "By",
      "The size beyond which the oldest transitions are dropped.",
      (p) => p.maxBacklogBytes,
    ),
  ),
  ofPipes(
    "backlog.age",
    "s",
    "The age of the oldest action in the backlog; 0 if there is none.",
    (p) => p.ageMs / 1000,
  ),
  // No counter: it is replicated state, which goes back while a member replays its log.
  ofPipes(
    "missed_transitions",
    "{transition}",
    "Transitions that were dropped since the pipe's start.",
    (p) => p.missed,
  ),
  ofApplication("gauge", "streams", "{stream}", "Remote stores that follow the state of this member.", "streams"),
  {
    type: "counter",
    name: "requests.denied",
    unit: "{request}",
    help: "Requests and calls that the handlers of this member have denied.",
    label: "reason",
    read: ({ application }) => Object.entries(application.requestsDenied).map(([reason, count]) => [count, reason]),
  },
  ofApplication("gauge", "store.live", "", "1 while the store of this process is live.", "connection"),
  ofApplication("gauge", "locks.held", "{lock}", "Locks that this store holds.", "locksHeld"),
  ofApplication("counter", "locks.lost", "{lock}", "Locks that this store has lost.", "locksLost"),
  ofApplication("counter", "jobs.started", "{run}", "Runs of jobs that have started in this process.", "jobsStarted"),
  ofApplication("counter", "jobs.finished", "{run}", "Runs that have finished.", "jobsFinished"),
  ofApplication("counter", "jobs.failed", "{run}", "Runs that have thrown.", "jobsFailed"),
  ...ofCalls("write"),
  ...ofCalls("read"),
];

export const HISTOGRAMS: readonly Histogram[] = [
  histogram(
    "proposal.duration",
    "Time from a proposal to its result. Proposals that finish together are all recorded with the time of the slowest.",
    "ProposalsCommitted",
    (e) => [e.commitMs, e.count],
  ),
  histogram(
    "proposal.forward.duration",
    "Time for which a forwarded proposal waited for the leader's answer.",
    "ProposalForwarded",
    (e) => [e.ms, 1],
  ),
  histogram("storage.write.duration", "Time to make a batch durable.", "EntriesPersisted", (e) => [e.ioMs, 1]),
  histogram("apply.duration", "Time to apply a batch.", "EntriesApplied", (e) => [e.applyMs, 1]),
  histogram("snapshot.save.duration", "Time to save a snapshot.", "SnapshotSaved", (e) => [e.ms, 1]),
  histogram("election.duration", "Time to win an election.", "ElectionWon", (e) => [e.durationMs, 1]),
  histogram(
    "event_loop.stall.duration",
    "Time for which the node's thread was blocked or paused.",
    "EventLoopStalled",
    (e) => [e.stalledMs, 1],
  ),
];

/** The upper bounds of the histogram buckets. They cover everything from a fast disk write to a large snapshot. */
export const BUCKET_SECONDS: readonly number[] = [
  0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60,
];

/** A remote store passes for a node whose id is its name. `samplesOf` and `recordDurations` leave out what it lacks. */
export function measuredNode(source: Measured): ReadNode {
  if (!isRemoteStore(source)) return nodeOf(source as NodeOrStore<ReadNode>, "events");
  const { events, metrics } = source as ObservedNode;
  return { id: metrics.value.nodeId, events, metrics };
}

/** The current values of a gauge or counter. */
export function samplesOf({ read, isOwn = false, isAboutCluster }: Reading, metrics: RaftMetrics): readonly Sample[] {
  if (isAboutCluster === true && hasEnded(metrics)) return [];
  return isOwn || isOfNode(metrics) ? read(metrics) : [];
}

function isOfNode(metrics: object): boolean {
  return "runningState" in metrics;
}

/**
 * Feeds the histograms from the node's events, until the node ends or the caller unsubscribes.
 * @param recorderOf called once for each histogram. Returns the function that records one duration.
 */
export function recordDurations(
  node: ReadNode,
  recorderOf: (histogram: Histogram) => (seconds: number) => void,
): Subscription {
  const histograms = isOfNode(node.metrics.value) ? HISTOGRAMS : [];
  const byKind = new Map(histograms.map((each) => [each.kind, { measure: each.measure, record: recorderOf(each) }]));
  return node.events.subscribe({
    next(event) {
      const target = byKind.get(event.type);
      if (target === undefined) return;
      const [ms, count] = target.measure(event);
      for (let done = 0; done < count; done += 1) target.record(ms / 1000);
    },
    error: () => undefined, // the gauge `running` reports that the node has failed
  });
}

/** A node that writes the series of one set of labels. */
export interface SeriesOwner {
  readonly node: ReadNode;
  /** What `recordDurations` has returned. It closes when the events end. */
  readonly recording: Subscription;
}

/** False once the node has stopped or failed. Another node may then take its series over. */
export function isLive({ node, recording }: SeriesOwner): boolean {
  const metrics = node.metrics.value;
  if (!isOfNode(metrics)) return !recording.closed;
  return metrics.runningState === "initial" || metrics.runningState === "running";
}

/** The instrument's name by the conventions of Prometheus. */
export function prometheusName({ name, unit, type }: Instrument): string {
  const suffix = { s: "_seconds", By: "_bytes" }[unit] ?? "";
  return `rxraft_${name.replaceAll(".", "_")}${suffix}${type === "counter" ? "_total" : ""}`;
}

/** Returns the Prometheus labels and the current value for each series of a gauge or counter. */
export function prometheusSeries(reading: Reading, node: ReadNode): [Record<string, string>, number][] {
  return samplesOf(reading, node.metrics.value).map(([value, labelValue]) => [
    { node_id: node.id, ...labelsOf(reading, labelValue) },
    value,
  ]);
}

/** The labels that tell the series of one node apart. */
export function labelsOf({ label, derivedLabels = {} }: Reading, labelValue = "", prefix = ""): Record<string, string> {
  if (label === undefined) return {};
  const labels = { [prefix + label]: labelValue };
  for (const [name, valueOf] of Object.entries(derivedLabels)) labels[prefix + name] = valueOf(labelValue);
  return labels;
}

function gauge(name: string, unit: string, help: string, read: (metrics: RaftMetrics) => number | boolean): Reading {
  return { type: "gauge", name, unit, help, read: (metrics) => [[Number(read(metrics))]] };
}

function measurement(name: string, unit: string, help: string, read: (metrics: RaftMetrics) => number): Reading {
  return asMeasurement(gauge(name, unit, help, read));
}

function asMeasurement(reading: Reading): Reading {
  return { ...reading, isMeasurement: true };
}

/** A gauge without a value, unless the node has a data directory. */
function size(name: string, help: string, field: Extract<keyof StorageUsage, `${string}Bytes`>): Reading {
  const read: Reading["read"] = ({ storage }) => (storage?.[field] === undefined ? [] : [[storage[field]]]);
  return { type: "gauge", name, unit: "By", help, read, isMeasurement: true };
}

/** A gauge without a value, unless the node compares its state. */
function compared(
  name: string,
  unit: string,
  help: string,
  of: (comparison: Comparison, id: string) => number | boolean,
): Reading {
  const read: Reading["read"] = ({ comparison, nodeId }) => (comparison ? [[Number(of(comparison, nodeId))]] : []);
  return { type: "gauge", name: `comparison.${name}`, unit, help, read, isAboutCluster: true };
}

function ofApplication(
  type: Reading["type"],
  name: string,
  unit: string,
  help: string,
  field: Exclude<keyof ApplicationMetrics, "requestsDenied" | "pipes" | "calls">,
): Reading {
  const read: Reading["read"] = ({ application }) => {
    const value = application[field];
    return value === undefined ? [] : [[typeof value === "number" ? value : Number(value === "live")]];
  };
  const isOwn = field in NO_OWN_METRICS;
  return { type, name, unit, help, read, isOwn, isAboutCluster: type === "gauge" && !isOwn && field !== "streams" };
}

/** These are no histograms, because the libraries would record each call of a busy process one by one. */
function ofCalls(kind: CallKind): Reading[] {
  const counter = (name: string, unit: string, help: string, of: (totals: CallTotals) => Sample[]): Reading => {
    const read: Reading["read"] = ({ application }) => of(application.calls[kind]);
    return { type: "counter", name: `calls.${kind}.${name}`, unit, help, read, isOwn: true };
  };
  const ended = counter("ended", "{call}", `The ${kind}s that this process has made.`, (totals) =>
    OUTCOMES.map((outcome) => [totals[outcome], outcome]),
  );
  const answered = counter("answered", "{call}", `The ${kind}s that were done or refused within a time.`, (totals) =>
    Object.entries(totals.answeredWithinMs).map(([ms, count]) => [count, String(Number(ms) / 1000)]),
  );
  return [
    { ...ended, label: "outcome" },
    { ...answered, label: "within_seconds" },
    counter("wait", "s", `The time for which the callers of ${kind}s have waited.`, ({ totalMs }) => [
      [totalMs / 1000],
    ]),
  ];
}

/** A gauge with a series for each pipe that has started. */
function ofPipes(name: string, unit: string, help: string, of: (pipe: PipeStatus) => number): Reading {
  return gaugeOfEach("pipe", name, unit, help, ({ application }) =>
    (application.pipes ?? []).filter(({ startIndex }) => startIndex !== null).map((pipe) => [of(pipe), pipe.name]),
  );
}

function gaugeOfEach(label: "peer" | "pipe", name: string, unit: string, help: string, read: Reading["read"]): Reading {
  return { ...gaugeBy(label, `${label}.${name}`, unit, help, read), isAboutCluster: true };
}

function gaugeBy(label: string, name: string, unit: string, help: string, read: Reading["read"]): Reading {
  return { type: "gauge", name, unit, help, label, read };
}

function byCode({ problems }: RaftMetrics): Sample[] {
  return CODES.filter((code) => !RULES[code].isJoined).map((code) => [
    problems.filter((problem) => problem.code === code).length,
    code,
  ]);
}

function version(which: "own" | "agreed", help: string): Reading {
  const read: Reading["read"] = (m) => (["machine", "format"] as const).map((kind) => [m.versions[which][kind], kind]);
  return { ...gaugeBy("kind", `${which}_version`, "", help, read), isMeasurement: true };
}

function byPeer({ replication }: RaftMetrics, read: (peer: PeerMetrics) => number | null): Sample[] {
  return Object.entries(replication).flatMap(([id, peer]): Sample[] => {
    const value = read(peer);
    return value === null ? [] : [[value, id]];
  });
}

/** Builds one counter for each field of `RaftCounters`. The compiler checks that `rows` has every field. */
function counters(rows: Record<keyof RaftCounters, [name: string, unit: string, help: string]>): Reading[] {
  return (Object.keys(rows) as (keyof RaftCounters)[]).map((field) => {
    const [name, unit, help] = rows[field];
    return {
      type: "counter",
      name,
      unit,
      help,
      read: (metrics) => [[metrics.counters[field]]],
      isOwn: field === "subscriberErrors",
    };
  });
}

function histogram<K extends EventType>(
  name: string,
  help: string,
  kind: K,
  measure: (event: EventOf<K>) => Measurement,
): Histogram {
  return { type: "histogram", name, unit: "s", help, kind, measure: measure as Histogram["measure"] };
}
