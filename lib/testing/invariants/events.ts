import { isObject } from "../../base/fields.js";
import type { ApplicationEventBodies } from "../../core/application-events.js";
import type { LogIndex, NodeId, Term } from "../../core/entry.js";
import type { RaftEvent, RaftEventBody, ReplicationState, Role } from "../../core/events.js";
import type { CoreStatus } from "../../core/state.js";
import { APPLICATION_RULES } from "../../events/application-metrics.js";
import type { RaftMetrics } from "../../events/metrics.js";
import { WARNING_RULES } from "../../events/warnings.js";
import { must, type RunRecord } from "../invariants.js";

/**
 * Checks that a node's state can be reconstructed from its events. Compares the core's state with two sets of metrics:
 * the node's own, and a set computed ("folded") independently from the published events.
 */
export function foldEqualsState(id: NodeId, run: RunRecord, status: CoreStatus): void {
  const property = "folding the events gives the state";
  const own = run.metrics();
  const known = run.equalConfigurations;
  // Clear the cache now and then. It remembers that two objects were equal, and would not notice if one was mutated.
  if (run.turns % 64 === 0) known.clear();
  const difference =
    differenceOf(statusOf(own), status, known) ?? differenceOf(statusOf(run.fold.snapshot()), status, known);
  must(difference === null, property, () => `${id}${String(difference)}`);
  must(own.seq === run.seq, property, () => `${id}: metrics are at event ${own.seq}, but should be at ${run.seq}`);
  if (run.turns % 64 !== 0) return;
  const [told, folded] = [JSON.stringify(own), JSON.stringify(run.fold.snapshot())];
  must(told === folded, property, () => `${id}: metrics are ${told}, an independent fold is ${folded}`);
}

/** Notes a turn whose events are on their way to the application's thread, for `lateFoldEqualsState`. */
export function expectLateTurn(run: RunRecord, events: readonly RaftEventBody[], status: CoreStatus): void {
  const left = events.filter(isFromNodeThread).length;
  if (left > 0) run.unpublished.push({ left, status, endsWithApplied: events.at(-1)?.type === "EntriesApplied" });
}

/** The application's thread may publish events of these kinds itself. The compiler reports a missing application event. */
const APPLICATION_THREAD_EVENTS: Record<keyof ApplicationEventBodies | "SubscriberFailed" | "EntriesApplied", unknown> =
  {
    ...APPLICATION_RULES,
    ...WARNING_RULES,
    ProblemsReported: true,
    SubscriberFailed: true,
    EntriesApplied: true,
  };

function isFromNodeThread({ type }: Pick<RaftEventBody, "type">): boolean {
  return !Object.hasOwn(APPLICATION_THREAD_EVENTS, type);
}

/**
 * Like `foldEqualsState`, for events that come late: after the last event of a turn, the fold must equal the state that
 * the core had after that turn. Merged events have lost their turns, so only the log at the end is compared.
 *
 * The application's thread knows first what it has applied. So `applied` may be ahead of the core's, but never ahead of
 * the commit index.
 */
export function lateFoldEqualsState(id: NodeId, run: RunRecord, event: RaftEvent): void {
  const compare = (told: unknown, actual: unknown): void => {
    const difference = differenceOf(told, actual, run.equalConfigurations);
    must(difference === null, "folding the events gives the state", () => `${id}${String(difference)}`);
  };
  const { applied, committed } = run.fold.current;
  const caughtUp = (status: CoreStatus): CoreStatus =>
    applied.index > status.applied.index ? { ...status, applied } : status;
  must(
    applied.index <= committed.index,
    "only committed entries are applied",
    () => `${id}: the events say ${applied.index} is applied and ${committed.index} is committed`,
  );
  const turn = run.unpublished.first;
  if (turn !== undefined && isFromNodeThread(event) && --turn.left === 0) {
    run.unpublished.shift();
    compare(statusOf(run.fold.snapshot()), turn.endsWithApplied ? { ...turn.status, applied } : caughtUp(turn.status));
  }
  if (event.type !== "NodeStopped" || event.reason !== "requested" || run.status === null) return;
  compare(run.fold.snapshot(), run.metrics());
  for (const field of ["lastLog", "persisted", "committed", "applied"] as const)
    compare({ [field]: run.fold.current[field] }, { [field]: caughtUp(run.status)[field] });
}

/** Checks that after each start of a node, the sequence numbers of its events count from 1 without a gap. */
export function eventsAreGapless(id: NodeId, run: RunRecord, event: RaftEvent): void {
  const property = "events are gapless";
  must(event.seq === run.seq + 1, property, () => `${id}: ${event.type} has seq ${event.seq} after ${run.seq}`);
  must(
    event.runId === run.runId && event.nodeId === id,
    property,
    () => `${id} ${run.runId} publishes an event of ${event.nodeId} ${event.runId}`,
  );
  must(!run.hasEnded, property, () => `${id}: ${event.type} after NodeStopped`);
  run.seq = event.seq;
}

/** Checks that the metrics already reflect an event by the time subscribers receive it. */
export function metricsAreCurrent(id: NodeId, run: RunRecord, event: RaftEvent): void {
  const { seq } = run.metrics();
  must(
    seq >= event.seq,
    "metrics are current inside every handler",
    () => `${id}: metrics are at event ${seq} while ${event.type}, ${event.seq}, is handled`,
  );
}

/** Checks that a running node's metrics include a proposal by the time it resolves. */
export function metricsIncludeProposal(id: NodeId, { runningState, applied }: RaftMetrics, index: LogIndex): void {
  must(
    runningState !== "running" || applied.index >= index,
    "metrics include a proposal that has resolved",
    () => `${id}: the proposal at ${index} has resolved, but the metrics have applied only ${applied.index}`,
  );
}

/**
 * Checks that subscribers never see metrics that reflect only some of a turn's events. A node must emit its metrics
 * once per turn (one batch of inputs), and then publish that turn's events. The metrics of a turn must have the `seq`
 * of the turn's last event. That event is not published yet, so the check waits until the next metrics arrive.
 */
export function metricsAreWhole(id: NodeId, run: RunRecord, { seq }: RaftMetrics): void {
  must(
    run.metricsSeq === run.seq,
    "metrics are never torn",
    () =>
      `${id}: when the metrics of event ${seq} arrived, the previous metrics were at event ${run.metricsSeq}, but the last published event was ${run.seq}`,
  );
  run.metricsSeq = seq;
}

/** LeadershipAcquired and LeadershipLost alternate. A leader that stops publishes LeadershipLost first. */
export function leadershipsArePaired(id: NodeId, run: RunRecord, { type }: RaftEvent): void {
  if (type !== "LeadershipAcquired" && type !== "LeadershipLost" && type !== "NodeStopped") return;
  must(
    run.isLeading === (type === "LeadershipLost"),
    "leaderships are acquired and lost in pairs",
    () => `${id}: ${type} while ${run.isLeading ? "leading" : "not leading"}`,
  );
  run.isLeading = type === "LeadershipAcquired";
}

/** Converts metrics to the type of the core's state, to compare the two. */
function statusOf(metrics: RaftMetrics): CoreStatus {
  const { leadership, membership, lastQuorumAckAt } = metrics;
  return {
    id: metrics.nodeId,
    role: metrics.role,
    term: metrics.term,
    persistedTerm: metrics.persistedTerm,
    persistedVote: metrics.votedFor,
    leaderId: metrics.leaderId,
    electionsPaused: metrics.electionsPaused,
    unreachable: metrics.unreachable,
    leadership: leadership && {
      sinceAt: leadership.sinceAt,
      noopIndex: leadership.noopIndex,
      established: leadership.established,
      leaseValid: leadership.leaseValid,
      lastQuorumAckAt,
    },
    lastLog: metrics.lastLog,
    persisted: metrics.persisted,
    committed: metrics.committed,
    applied: metrics.applied,
    snapshot: metrics.snapshot,
    compacted: metrics.compacted,
    effective: { index: membership.effectiveIndex, configuration: membership.effective },
    committedConfiguration: { index: membership.committedIndex, configuration: membership.committed },
    peers: metrics.replication,
  };
}

/**
 * Describes the first field in which the two values differ, such as `.lastLog.index: the events say 4, the state is 5`.
 * Returns null if the values are equal.
 * @param known caches pairs of equal configurations, which saves 10 % of a simulation's running time.
 */
function differenceOf(told: unknown, actual: unknown, known: Map<unknown, unknown>): string | null {
  if (!isObject(told) || !isObject(actual))
    return `: the events say ${JSON.stringify(told)}, the state is ${JSON.stringify(actual)}`;
  let fields = 0;
  for (const key in actual) {
    fields += 1;
    const toldValue = told[key];
    const actualValue = actual[key];
    if (toldValue === actualValue || (key === "configuration" && known.get(toldValue) === actualValue)) continue;
    const difference = differenceOf(toldValue, actualValue, known);
    if (difference !== null) return `.${key}${difference}`;
    if (key === "configuration") known.set(toldValue, actualValue);
  }
  for (const _ in told) fields -= 1;
  const extra = fields === 0 ? undefined : Object.keys(told).find((key) => !(key in actual));
  return extra === undefined ? null : `.${extra}${String(differenceOf(told[extra], undefined, known))}`;
}

const PROPERTY = "every event follows from those before it";

/**
 * Rebuilds a node's state from its events, and checks each new event against that state. For example, `from` in a
 * RoleChanged event must be the current role. Unlike `foldEqualsState`, this check also finds events that are
 * duplicated or that change nothing.
 */
export class ReportedState {
  #role: Role = "follower";
  #term: Term = 0;
  #leaderId: NodeId | null = null;
  #lastLeaderId: NodeId | null = null;
  #last: LogIndex = 0;
  #committed: LogIndex = 0;
  #applied: LogIndex = 0;
  #compacted: LogIndex = 0;
  #isEstablished = false;
  #isLeaseValid = false;
  #round = 0;
  readonly #peers = new Map<NodeId, ReplicationState>();

  /** @throws {InvariantViolation} when the event contradicts earlier events. */
  take(id: NodeId, event: RaftEvent): void {
    const follows = (field: string, told: unknown, now: unknown): void => {
      must(
        told === now,
        PROPERTY,
        () =>
          `${id}: ${event.type}: ${field} must be ${String(told)} after the earlier events, but this event implies ${String(now)}: ${JSON.stringify(event)}`,
      );
    };
    switch (event.type) {
      case "NodeStarted":
        this.#role = event.role;
        this.#term = event.term;
        this.#last = event.lastLog.index;
        this.#committed = event.committed.index;
        this.#applied = event.applied.index;
        this.#compacted = event.compacted.index;
        break;
      case "RoleChanged":
        follows("role", this.#role, event.from);
        follows("to !== from", true, event.from !== event.to);
        this.#role = event.to;
        break;
      case "TermAdvanced":
        follows("term", this.#term, event.from);
        follows("to > from", true, event.to > event.from);
        this.#term = event.to;
        break;
      case "NewLeader":
        follows("last leader", this.#lastLeaderId, event.previousLeaderId);
        this.#leaderId = this.#lastLeaderId = event.leaderId;
        break;
      case "LeaderLost":
        follows("leader", this.#leaderId, event.previousLeaderId);
        this.#leaderId = null;
        break;
      case "LatestLog":
        follows("first index", this.#last + 1, event.first);
        follows("count", event.logId.index - event.first + 1, event.count);
        this.#last = event.logId.index;
        break;
      case "LogTruncated":
        follows("last index before the truncation", this.#last, event.after.index + event.removed);
        this.#last = event.after.index;
        break;
      case "CommitAdvanced":
        follows("commit index", this.#committed, event.from);
        follows("to.index > from", true, event.to.index > event.from);
        this.#committed = event.to.index;
        break;
      case "EntriesApplied":
        follows("first applied index", this.#applied + 1, event.from);
        this.#applied = event.to.index;
        break;
      case "LogCompacted":
        follows("through.index > compacted index", true, event.through.index > this.#compacted);
        this.#compacted = event.through.index;
        break;
      case "SnapshotInstalled":
        this.#last = event.lastLog.index;
        this.#committed = this.#applied = this.#compacted = event.last.index;
        break;
      default:
        this.#takeLeadership(event, follows);
    }
  }

  #takeLeadership(event: RaftEvent, follows: (field: string, told: unknown, now: unknown) => void): void {
    switch (event.type) {
      case "LeadershipAcquired":
        this.#isEstablished = false;
        this.#round = 0;
        break;
      case "LeadershipEstablished":
        follows("established", this.#isEstablished, false);
        this.#isEstablished = true;
        break;
      case "LeadershipLost":
        follows("lease", this.#isLeaseValid, false);
        follows("number of peers", this.#peers.size, 0);
        break;
      case "LeaseChanged":
        follows("lease", this.#isLeaseValid, !event.valid);
        this.#isLeaseValid = event.valid;
        break;
      case "QuorumAcknowledged":
        follows("round > last round", true, event.round > this.#round);
        this.#round = event.round;
        break;
      case "ReplicationStarted":
        follows("replication", this.#peers.has(event.peer), false);
        this.#peers.set(event.peer, "probe");
        break;
      case "ReplicationStopped":
        follows("replication", this.#peers.delete(event.peer), true);
        break;
      case "ReplicationStateChanged":
        follows("state !== last state", true, this.#peers.get(event.peer) !== event.state);
        this.#peers.set(event.peer, event.state);
        break;
      default:
    }
  }
}
