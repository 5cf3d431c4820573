/**
 * Reports the metrics and the proposals of a node through `@opentelemetry/api`, which you install yourself.
 *
 * @module rxraft/opentelemetry
 */
import {
  type Attributes,
  type BatchObservableCallback,
  type Context,
  createNoopMeter,
  type Meter,
  type MeterProvider,
  metrics,
  ROOT_CONTEXT,
  type Span,
  SpanKind,
  SpanStatusCode,
  trace,
  TraceFlags,
  type Tracer,
  type TracerProvider,
  ValueType,
} from "@opentelemetry/api";
import { Subscription } from "rxjs";
import { nodeOf, type NodeOrStore, refuseUnknownOptions, refuseWithout } from "../../base/check.js";
import { ConfigError, RaftError, textOf } from "../../base/errors.js";
import type { EventOf, RaftEvent } from "../../core/events.js";
import { Queue } from "../../core/queue.js";
import type { RaftMetrics } from "../../events/metrics.js";
import type { RaftNode } from "../../node/raft-node.js";
import {
  BUCKET_SECONDS,
  isLive,
  labelsOf,
  type Measured,
  type MeasuredNode,
  measuredNode,
  type Reading,
  READINGS,
  type ReadNode,
  recordDurations,
  samplesOf,
  type SeriesOwner,
} from "./instruments.js";

export type { MeasuredNode, ReadNode };

export interface RecordMetricsOptions {
  /** Default: the global provider. It is looked up only once, so start your SDK before you call `recordMetrics`. */
  readonly meterProvider?: MeterProvider;
  /** More attributes for every data point. Default: none. */
  readonly attributes?: Attributes;
}

/**
 * Reports a node's metrics, with the attribute `rxraft.node.id`. Gauges and counters are read at each collection.
 * Histograms start recording with this call. A stopped or failed node reports `rxraft.running` as 0 until you
 * unsubscribe, or record a new node with the same id and attributes. A remote store reports its calls, its connection,
 * its own locks and its jobs, with its name as `rxraft.node.id`.
 *
 * @returns a subscription that ends the reports when you unsubscribe.
 * @throws {ConfigError} if an option is unknown, or if the provider already has a live node with the same id and
 * attributes.
 */
export function recordMetrics(source: Measured, options: RecordMetricsOptions = {}): Subscription {
  const node = measuredNode(source);
  refuseUnknownOptions(options, ["meterProvider", "attributes"]);
  const provider = options.meterProvider ?? metrics;
  refuseWithout("getMeter", "meterProvider", provider, "a MeterProvider of OpenTelemetry");
  const meter = provider.getMeter("rxraft");
  const attributes = { ...options.attributes, "rxraft.node.id": node.id };
  const owners = ownersIn(meter);
  const key = JSON.stringify(Object.entries(attributes).sort(([a], [b]) => (a < b ? -1 : 1)));
  const other = owners.get(key);
  if (other !== undefined && isLive(other)) {
    const allowed =
      "a node that the meter provider doesn't have yet, because two would mix their counts; unsubscribe first, give other `attributes`, or connect each client with a `name` of its own";
    throw new ConfigError([{ option: "node", value: node.id, allowed }]);
  }
  other?.subscription.unsubscribe();

  const subscription = observeReadings(meter, node, attributes);
  const recording = recordDurations(node, ({ name, unit, help }) => {
    const advice = { explicitBucketBoundaries: [...BUCKET_SECONDS] };
    const histogram = meter.createHistogram(`rxraft.${name}`, { description: help, unit, advice });
    return (seconds) => histogram.record(seconds, attributes, ROOT_CONTEXT);
  });
  owners.set(key, { node, recording, subscription });
  subscription.add(recording);
  subscription.add(() => owners.delete(key));
  return subscription;
}

/** The nodes of one meter, by their attributes. */
type Owners = Map<string, SeriesOwner & { readonly subscription: Subscription }>;

/** The meter itself stores its `Owners` under this key, so that all copies of this package find them. */
const OWNERS = Symbol.for("rxraft.seriesOwners");

function ownersIn(meter: Meter & { [OWNERS]?: Owners }): Owners {
  if (meter === createNoopMeter()) return new Map(); // without an SDK, nothing is counted
  return (meter[OWNERS] ??= new Map());
}

/** Reports the gauges and counters at each collection, until you unsubscribe. */
function observeReadings(meter: Meter, node: ReadNode, attributes: Attributes): Subscription {
  const readings = new Map(
    READINGS.map((reading) => {
      const { type, name, unit, help } = reading;
      const settings = {
        description: help,
        unit,
        valueType: unit === "s" || unit === "1" ? ValueType.DOUBLE : ValueType.INT,
      };
      const create = type === "gauge" ? "createObservableGauge" : "createObservableCounter";
      return [meter[create](`rxraft.${name}`, settings), observerOf(reading, attributes)];
    }),
  );
  let last: RaftMetrics | null = null;
  let hasEnded = false;
  // The first collection after the unsubscription ends the series, and is the last one.
  const collect: BatchObservableCallback = (result) => {
    if (hasEnded) return; // a second reader collects at the same moment, and a new node may have the series by now
    hasEnded = last !== null;
    const now = last ?? node.metrics.value;
    for (const [instrument, observe] of readings)
      for (const [value, series] of observe(now, hasEnded)) result.observe(instrument, value, series);
    // The SDK is iterating over its callbacks, and would skip the next one if this one left at once.
    if (hasEnded) queueMicrotask(() => meter.removeBatchObservableCallback(collect, [...readings.keys()]));
  };
  meter.addBatchObservableCallback(collect, [...readings.keys()]);
  return new Subscription(() => (last = node.metrics.value));
}

/**
 * Returns a function that reads the data points of one instrument. `isLast` is true at the end of the recording.
 *
 * An SDK with cumulative temporality repeats the last value of a series for ever, so a former leader would still lead.
 * A flag or an amount that disappears is therefore reported one last time, as 0. NaN would be more exact, but OTLP's
 * JSON has it as null, for which a collector refuses the whole export.
 */
function observerOf(
  reading: Reading,
  attributes: Attributes,
): (now: RaftMetrics, isLast: boolean) => [number, Attributes][] {
  const endsWithZero = reading.type === "gauge" && reading.isMeasurement !== true;
  let known: (string | undefined)[] = [];
  return (now, isLast) => {
    const samples = isLast && endsWithZero ? [] : samplesOf(reading, now);
    const current = samples.map(([, key]) => key);
    const vanished = known.filter((key) => endsWithZero && !current.includes(key)).map((key) => [0, key] as const);
    known = current;
    return [...samples, ...vanished].map(([value, key]) => [
      value,
      { ...attributes, ...labelsOf(reading, key, "rxraft.") },
    ]);
  };
}

export interface TraceProposalsOptions {
  /** Default: the global provider. */
  readonly tracerProvider?: TracerProvider;
  /** More attributes for every span. Default: none. */
  readonly attributes?: Attributes;
}

/** The parts of a node that tracing needs. You can pass any `RaftNode`. */
export type TracedNode<C, R> = Pick<RaftNode<C, R>, "id" | "events" | "metrics" | "propose" | "internals">;

/**
 * Creates a span for each proposal, including those made by sessions and `store.dispatch`. Call it on every node.
 *
 * ```
 * the caller's span     ├──────────────────────┤
 *   rxraft.propose        ├──────────────────┤     on the caller's node, until the result
 *     rxraft.replicate       ├──────────┤          on the leader, until the commit; only if forwarded
 * ```
 *
 * Untraced nodes have no overhead. When a session retries a command, each attempt gets its own span. Spans never
 * contain commands.
 *
 * @returns a subscription that ends the tracing when you unsubscribe.
 * @throws {ConfigError} if an option is unknown, or if the node is traced already.
 */
export function traceProposals<C, R>(
  source: NodeOrStore<ReadNode & Pick<TracedNode<C, R>, "propose" | "internals">>,
  options: TraceProposalsOptions = {},
): Subscription {
  const node = nodeOf(source, "propose", "internals");
  refuseUnknownOptions(options, ["tracerProvider", "attributes"]);
  const { internals } = node;
  if (internals.tracer !== null)
    throw new ConfigError([{ option: "node", value: node.id, allowed: "a node that is not traced yet" }]);
  const provider = options.tracerProvider ?? trace;
  refuseWithout("getTracer", "tracerProvider", provider, "a TracerProvider of OpenTelemetry");
  const tracer = provider.getTracer("rxraft");
  const attributes = { ...options.attributes, "rxraft.node.id": node.id };
  internals.tracer = async (command, call, propose) => {
    if (call.traceparent === null) return propose(command, call);
    const { leaderId } = node.metrics.value;
    const span = tracer.startSpan("rxraft.propose", {
      kind: leaderId === node.id ? SpanKind.INTERNAL : SpanKind.CLIENT,
      attributes: leaderId === null ? attributes : { ...attributes, "rxraft.leader.id": leaderId },
    });
    try {
      const applied = await propose(command, { ...call, traceparent: traceparentOf(span) });
      span.setAttributes({ "rxraft.log.index": applied.index, "rxraft.term": applied.term });
      return applied;
    } catch (error) {
      markFailed(span, error instanceof RaftError ? error.code : "_OTHER", textOf(error));
      throw error;
    } finally {
      span.end();
    }
  };
  const spans = new LeaderSpans(tracer, attributes);
  const subscription = new Subscription(() => {
    internals.tracer = null;
    spans.close();
  });
  subscription.add(node.events.subscribe({ next: (event) => spans.follow(event), error: () => spans.close() }));
  return subscription;
}

/**
 * A span stays open until its entry is committed. To limit memory use, at most this many spans are open at once. Any
 * further span ends as soon as its entry is appended.
 */
const MAX_OPEN_SPANS = 10_000;

/**
 * Builds `rxraft.replicate` spans from the leader's events. Uses the events' timestamps rather than the clock, because
 * events arrive with a delay if the node runs in another thread.
 */
class LeaderSpans {
  /** The spans that wait for their commit, in log order. `offsetMs` converts the node's monotonic time to wall time. */
  private readonly open = new Queue<{ readonly span: Span; readonly index: number; readonly offsetMs: number }>();
  private commitIndex = 0;
  private lostTerm = 0;

  constructor(
    private readonly tracer: Tracer,
    private readonly attributes: Attributes,
  ) {}

  follow(event: RaftEvent): void {
    if (event.type === "TracedProposalAnswered") this.begin(event);
    else if (event.type === "CommitAdvanced") this.commitIndex = event.to.index;
    else if (event.type === "LeadershipLost") this.lostTerm = event.term;
    else return;
    const isLost = event.term <= this.lostTerm;
    for (let next = this.open.first; next !== undefined; next = this.open.first) {
      if (isLost) markFailed(next.span, "leadershipLost", "the leadership ended; the command may still be committed");
      else if (next.index > this.commitIndex) return;
      next.span.end(event.at + next.offsetMs);
      this.open.shift();
    }
  }

  close(): void {
    while (this.open.length > 0) this.open.shift()?.span.end();
  }

  private begin(event: EventOf<"TracedProposalAnswered">): void {
    const { from, traceparent, index, refusal, ms, term, at, wallTime } = event;
    const attributes = { ...this.attributes, "rxraft.peer": from, "rxraft.term": term };
    const settings = { kind: SpanKind.SERVER, startTime: wallTime - ms, attributes };
    const span = this.tracer.startSpan("rxraft.replicate", settings, contextOf(traceparent));
    if (refusal !== null) markFailed(span, refusal, "the node refused the command");
    if (index !== null) span.setAttribute("rxraft.log.index", index);
    if (index === null || this.open.length >= MAX_OPEN_SPANS) span.end(wallTime);
    else this.open.push({ span, index, offsetMs: wallTime - at });
  }
}

/**
 * Returns the W3C `traceparent` of a sampled span. Returns null if the span is not sampled, so that the leader does no
 * tracing work for it.
 */
function traceparentOf(span: Span): string | null {
  const { traceId, spanId, traceFlags } = span.spanContext();
  return (traceFlags & TraceFlags.SAMPLED) === 0 ? null : `00-${traceId}-${spanId}-01`;
}

function contextOf(traceparent: string): Context {
  const [, traceId = "", spanId = "", flags = ""] = traceparent.split("-");
  return trace.setSpanContext(ROOT_CONTEXT, { traceId, spanId, traceFlags: parseInt(flags, 16), isRemote: true });
}

function markFailed(span: Span, type: string, message: string): void {
  span.setAttribute("error.type", type).setStatus({ code: SpanStatusCode.ERROR, message });
}
