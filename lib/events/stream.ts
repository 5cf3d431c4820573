import {
  BehaviorSubject,
  config,
  distinctUntilChanged,
  map,
  Observable,
  type Subscriber,
  type TeardownLogic,
  throwError,
} from "rxjs";
import { messageOf } from "../base/errors.js";
import { type Clock, nullReporter, type RaftReporter } from "../base/ports.js";
import { Broadcast, endSubject } from "../base/subjects.js";
import type { NodeId } from "../core/entry.js";
import type { RaftEvent, RaftEventBody } from "../core/events.js";
import { MetricsFold } from "./metrics-fold.js";
import {
  type DataMetrics,
  initialMetrics,
  type ObservableValue,
  type RaftMetrics,
  type ReplicationMetrics,
  type ServerMetrics,
} from "./metrics.js";

/** Identifies the node that publishes the events. `runId` is different after each restart of the node. */
export interface EventSource {
  readonly nodeId: NodeId;
  readonly runId: string;
}

export interface EventPublisherOptions extends EventSource {
  /** Receives every event. Default: `nullReporter`. */
  readonly reporter?: RaftReporter | undefined;
  /** Called with the first exception that the reporter throws. Later exceptions are only counted. */
  readonly onUnhandledError: (error: unknown) => void;
}

/**
 * Receives each turn's events as one array, without `seq`, ids and times. This is cheaper than subscribing to `events`.
 * A node in a worker thread uses a sink to pass its events to the application's thread.
 */
export interface EventSink {
  /** @param atMs the turn's monotonic time. */
  publish(events: readonly RaftEventBody[], atMs: number): void;
  /** Called after the last events if the node has failed. */
  error(fault: unknown): void;
}

/**
 * Publishes a node's events, and the metrics that are computed from them. The turn loop calls `publish` once in each
 * turn.
 */
export class NodeEvents {
  readonly events: Observable<RaftEvent>;
  readonly metrics: MetricsStream;
  private readonly publisher: EventPublisher;

  constructor(
    options: EventPublisherOptions,
    private readonly clock: Pick<Clock, "wallTime">,
    private readonly sink?: EventSink,
  ) {
    this.publisher = new EventPublisher(options);
    this.events = this.publisher.events;
    this.metrics = new MetricsStream(options.nodeId, options.runId);
  }

  /**
   * Publishes the events of a turn. Updates the metrics first, so that every event handler sees current metrics.
   * @param atMs the turn's monotonic time.
   * @returns a `SubscriberFailed` event that the next turn must publish, or null; see `EventPublisher.takeFailure`.
   */
  publish(events: readonly RaftEventBody[], atMs: number): RaftEventBody | null {
    if (events.length === 0) return null;
    this.metrics.apply(events, atMs, this.publisher.nextSeq);
    this.metrics.emitTurn();
    this.sink?.publish(events, atMs);
    this.publisher.publish(events, atMs, this.publisher.isObserved ? this.clock.wallTime() : 0);
    // Check `hasFailure` first: reading `metrics.value` builds a frozen object, which is too slow for every turn.
    return this.publisher.hasFailure ? this.publisher.takeFailure(this.metrics.value.term) : null;
  }

  /** Completes the streams, because the node has stopped. */
  complete(): void {
    this.metrics.complete();
    this.publisher.complete();
  }

  /** Errors the streams, because the node has failed. */
  error(fault: unknown): void {
    this.metrics.error(fault);
    this.publisher.error(fault);
    this.sink?.error(fault);
  }
}

/**
 * Adds the common fields (`seq`, ids and times) to each event, then passes the event to the reporter and to the
 * subscribers of `events`, in order. If nobody is listening, the publisher only counts the events.
 *
 * An exception in one listener (the reporter or a subscriber) does not affect the others:
 * - If the reporter throws, the exception is counted and the reporter stays registered.
 * - If a subscriber's callback throws, RxJS catches the exception, so it is not counted. RxJS passes it to
 *   `config.onUnhandledError` if that is set, and otherwise rethrows it from a timer.
 * - If `subscribe` was given an RxJS `Subscriber` instance, RxJS does not catch its exceptions. They are counted like
 *   the reporter's.
 *
 * A subscriber that is added during an event receives only later events. A subscriber that unsubscribes during an event
 * receives no later event.
 */
export class EventPublisher {
  /** A hot Observable. Completes after `NodeStopped`, and errors only if the node fails. */
  readonly events: Observable<RaftEvent>;

  private readonly live = new Broadcast<RaftEvent>((error, event) => this.listenerFailed(error, event));
  private readonly reporter: RaftReporter | null;
  private isPublishing = false;
  private seq = 0;
  private failures = 0;
  /** Failures that no `SubscriberFailed` event has counted yet. */
  private unreportedFailures = 0;
  /** The error message for the next `SubscriberFailed` event; null if no such event is due. */
  private failure: string | null = null;

  constructor(private readonly options: EventPublisherOptions) {
    const reporter = options.reporter ?? nullReporter;
    this.reporter = reporter === nullReporter ? null : reporter;
    this.events = this.live.asObservable();
  }

  /** The `seq` of the next event. */
  get nextSeq(): number {
    return this.seq + 1;
  }

  /** True if `takeFailure` would return an event. */
  get hasFailure(): boolean {
    return this.failure !== null;
  }

  /** True if there is a reporter or a subscriber. */
  get isObserved(): boolean {
    return this.reporter !== null || this.live.observed;
  }

  /**
   * Publishes a turn's events.
   * @param atMs the turn's monotonic time.
   * @param wallTime milliseconds since 1970.
   * @throws {Error} if a listener calls this method during an event.
   */
  publish(bodies: readonly RaftEventBody[], atMs: number, wallTime: number): void {
    if (this.isPublishing)
      throw new Error("a listener called `publish` during an event; only the turn loop may publish events");
    if (!this.isObserved) {
      this.seq += bodies.length;
      return;
    }
    this.isPublishing = true;
    try {
      for (const body of bodies) {
        this.seq += 1;
        this.deliver(stamped(body, this.options, this.seq, atMs, wallTime));
      }
    } finally {
      this.isPublishing = false;
    }
  }

  /**
   * Returns a `SubscriberFailed` event that counts the exceptions since the last event of this kind. Returns null if no
   * event is needed. If the reporter throws while it handles a `SubscriberFailed` event, the exception is counted but
   * causes no new event. Without this rule, a reporter that always throws would cause an endless series of events.
   */
  takeFailure(term: number): RaftEventBody | null {
    if (this.failure === null) return null;
    const event: RaftEventBody = {
      type: "SubscriberFailed",
      term,
      error: this.failure,
      count: this.unreportedFailures,
    };
    this.failure = null;
    this.unreportedFailures = 0;
    return event;
  }

  /** Completes `events`. Called after `NodeStopped` was published. */
  complete(): void {
    endSubject(this.live, (each) => each.complete());
  }

  /** Errors `events`. `fault` is the error that made the node fail. */
  error(fault: unknown): void {
    endSubject(this.live, (each) => each.error(fault));
  }

  private deliver(event: RaftEvent): void {
    if (this.reporter !== null) {
      try {
        this.reporter.report(event);
      } catch (error) {
        this.listenerFailed(error, event);
      }
    }
    this.live.next(event);
  }

  private listenerFailed(error: unknown, event: RaftEvent): void {
    this.failures += 1;
    this.unreportedFailures += 1;
    if (event.type !== "SubscriberFailed") this.failure = messageOf(error);
    if (this.failures > 1) return;
    try {
      this.options.onUnhandledError(error);
    } catch {
      // Ignored, because a `SubscriberFailed` event still reports the listener's exception.
    }
  }
}

/**
 * Builds the published event from the common fields and `body`. Building these objects is the main cost of observing a
 * busy node, so the fields of the most frequent kinds of event are copied one by one. That takes 27 ns, compared with
 * 74 ns for `...body`. The compiler catches any field that is left out.
 */
export function stamped(
  body: RaftEventBody,
  { runId, nodeId }: EventSource,
  seq: number,
  at: number,
  wallTime: number,
): RaftEvent {
  switch (body.type) {
    case "ReplicationProgressed": {
      const { type, term, peer, matched, next, inFlight } = body;
      return { seq, runId, nodeId, at, wallTime, type, term, peer, matched, next, inFlight };
    }
    case "LatestLog": {
      const { type, term, logId, first, count, bytes, checksum, origin } = body;
      return { seq, runId, nodeId, at, wallTime, type, term, logId, first, count, bytes, checksum, origin };
    }
    case "CommitAdvanced": {
      const { type, term, from, to } = body;
      return { seq, runId, nodeId, at, wallTime, type, term, from, to };
    }
    case "EntriesPersisted": {
      const { type, term, through, ioMs } = body;
      return { seq, runId, nodeId, at, wallTime, type, term, through, ioMs };
    }
    case "EntriesApplied": {
      const { type, term, from, to, applyMs } = body;
      return { seq, runId, nodeId, at, wallTime, type, term, from, to, applyMs };
    }
    case "ProposalsAccepted": {
      const { type, term, count, first } = body;
      return { seq, runId, nodeId, at, wallTime, type, term, count, first };
    }
    case "ProposalsCommitted": {
      const { type, term, count, commitMs } = body;
      return { seq, runId, nodeId, at, wallTime, type, term, count, commitMs };
    }
    default:
      // The spread must come last. If it came first, this line would take 600 ns.
      return { seq, runId, nodeId, at, wallTime, ...body };
  }
}

/** Passes a reporter's exception to RxJS's `config.onUnhandledError` or, without such a handler, prints it. */
export function reportUnhandled(error: unknown): void {
  if (config.onUnhandledError !== null) config.onUnhandledError(error);
  // eslint-disable-next-line no-console -- the last place for an exception that nobody handles
  else console.error("rxraft: a reporter threw (metrics.counters.subscriberErrors counts all exceptions):", error);
}

/**
 * A node's metrics as streams. In each turn, `apply` updates the metrics with the turn's events. Then `emitTurn` emits
 * the metrics, before the events themselves are published. Without subscribers, the frozen metrics are created only
 * when `value` is read.
 */
export class MetricsStream {
  /** Emits the current metrics on subscription, then the new metrics at most once in each turn. */
  readonly metrics: ObservableValue<RaftMetrics>;
  readonly serverMetrics: Observable<ServerMetrics>;
  readonly dataMetrics: Observable<DataMetrics>;
  readonly replicationMetrics: Observable<ReplicationMetrics>;

  private readonly fold: MetricsFold;
  /** The source of `metrics`. Its value is updated only while it has subscribers. */
  private readonly subject: BehaviorSubject<RaftMetrics>;
  private hasEnded = false;

  constructor(nodeId: NodeId, runId: string) {
    const initial = initialMetrics(nodeId, runId);
    this.fold = new MetricsFold(initial);
    this.subject = new BehaviorSubject(initial);
    this.metrics = new CurrentValue(
      () => this.value,
      (subscriber) => {
        // After the stream has ended, a new subscriber must still receive the last metrics. They are emitted here,
        // because a BehaviorSubject that has ended emits no value.
        if (this.hasEnded) subscriber.next(this.value);
        else if (!this.subject.observed) this.subject.next(this.value);
        return this.subject.subscribe(subscriber);
      },
    );
    this.serverMetrics = distinctFields(this.metrics, SERVER_FIELDS);
    this.dataMetrics = distinctFields(this.metrics, DATA_FIELDS);
    this.replicationMetrics = distinctFields(this.metrics, REPLICATION_FIELDS);
  }

  /** The current metrics. They can also be read after the node has ended. */
  get value(): RaftMetrics {
    return this.fold.snapshot();
  }

  /**
   * Updates the metrics with the events of a turn. Emits nothing.
   * @param atMs the turn's monotonic time.
   * @param firstSeq the `seq` of the first event; the others follow without a gap.
   */
  apply(events: readonly RaftEventBody[], atMs: number, firstSeq: number): void {
    let seq = firstSeq;
    for (const event of events) this.fold.apply(event, atMs, seq++);
  }

  /** Emits the metrics if they have changed since the last emission. */
  emitTurn(): void {
    if (!this.subject.observed) return;
    const value = this.fold.snapshot();
    if (value === this.subject.value) return;
    try {
      this.subject.next(value);
    } catch (error) {
      // RxJS catches exceptions from ordinary handlers, but not from a custom `Subscriber` object. Such an exception
      // must not abort the turn, so hand it to RxJS to report as an unhandled error.
      throwError(() => error).subscribe();
    }
  }

  /**
   * Completes the streams, because the node has stopped. Later subscribers receive the last metrics, then the
   * completion.
   */
  complete(): void {
    this.hasEnded = true;
    endSubject(this.subject, (each) => each.complete());
  }

  /** Errors the streams, because the node has failed. Later subscribers receive the last metrics, then the error. */
  error(fault: unknown): void {
    this.hasEnded = true;
    endSubject(this.subject, (each) => each.error(fault));
  }
}

const SERVER_FIELDS = [
  "nodeId",
  "runningState",
  "role",
  "term",
  "votedFor",
  "leaderId",
  "leadership",
  "membership",
] as const satisfies readonly (keyof ServerMetrics)[];

const DATA_FIELDS = [
  "lastLog",
  "persisted",
  "committed",
  "applied",
  "snapshot",
  "compacted",
  "pendingProposals",
] as const satisfies readonly (keyof DataMetrics)[];

const REPLICATION_FIELDS = [
  "replication",
  "unreachable",
  "lastQuorumAckAt",
] as const satisfies readonly (keyof ReplicationMetrics)[];

/**
 * Emits the given fields whenever one of them changes. Compares by reference, because successive metrics share their
 * unchanged parts.
 */
function distinctFields<K extends keyof RaftMetrics>(
  metrics: Observable<RaftMetrics>,
  fields: readonly K[],
): Observable<Pick<RaftMetrics, K>> {
  return metrics.pipe(
    distinctUntilChanged((a, b) => fields.every((field) => a[field] === b[field])),
    map((value) =>
      Object.freeze(Object.fromEntries(fields.map((field) => [field, value[field]])) as Pick<RaftMetrics, K>),
    ),
  );
}

/** An Observable whose current value can be read. `pipe` returns an ordinary Observable. */
export class CurrentValue<T> extends Observable<T> implements ObservableValue<T> {
  /** @param read returns the current value. Must also work after the stream has ended. */
  constructor(
    private readonly read: () => T,
    connect: (subscriber: Subscriber<T>) => TeardownLogic,
  ) {
    super(connect);
  }

  get value(): T {
    return this.read();
  }
}
