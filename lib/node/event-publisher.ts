import { config, type Observable } from "rxjs";
import type { NodeId } from "../core/entry.js";
import type { RaftEvent, RaftEventBody } from "../core/events.js";
import { messageOf } from "../errors.js";
import { type Clock, nullReporter, type RaftReporter } from "../ports.js";
import { Broadcast, endSubject } from "../subjects.js";
import { MetricsStream } from "./metrics.js";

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
