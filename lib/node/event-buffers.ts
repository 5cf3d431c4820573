import {
  asapScheduler,
  defer,
  filter,
  Observable,
  type ObservableInput,
  type OperatorFunction,
  type SchedulerLike,
  Subject,
  subscribeOn,
  type Subscriber,
  type Subscription,
} from "rxjs";
import type { EventType, RaftEvent } from "../core/events.js";
import { ConfigError, OverloadedError, refuseNonNode, refuseUnknownOptions } from "../errors.js";
import { MetricsFold } from "./metrics-fold.js";
import type { RaftMetrics } from "./metrics.js";
import type { ObservedNode } from "./operators.js";

/** Takes the place of dropped events in a stream. Their `seq` numbers run from `from` through `to`. */
export interface EventsMissed {
  readonly type: "EventsMissed";
  readonly from: number;
  readonly to: number;
}

/** The node's metrics after the event with the number `seq`. The stream continues with the event `seq + 1`. */
export interface CurrentState {
  readonly type: "CurrentState";
  readonly seq: number;
  readonly metrics: RaftMetrics;
}

/** An item in the stream of `recent`, or in a batch of `bufferEvents`. Every item is plain JSON data with a `type`. */
export type StreamItem = RaftEvent | EventsMissed | CurrentState;

export interface BufferEventsOptions {
  /** The greatest number of items in the queue, at least 1. Items that `consume` has already received don't count. */
  readonly capacity: number;
  /**
   * Decides how to handle a new item if the queue is full. `dropOldest` and `dropNewest` drop an item and put an
   * `EventsMissed` in its place. `error` ends the stream with an `OverloadedError`.
   */
  readonly onOverflow: "dropOldest" | "dropNewest" | "error";
  /**
   * Schedules each call of `consume`. Default: `asapScheduler`, which calls `consume` in a microtask, after the node
   * has published the events of the current turn.
   */
  readonly scheduler?: SchedulerLike;
}

/**
 * Puts a bounded queue between the node and a slow consumer. `consume` receives all queued events as one batch and
 * returns an Observable or a promise. When this Observable or promise completes, `consume` receives the next batch, as
 * with `concatMap`. The operator emits the values of all returned Observables and promises.
 *
 *     events      ─1─2─3─4─5─6────────
 *     consume     ─[1]────[2 3 4]──[5 6]
 *
 * If the source completes or errors, the queued events are consumed before the stream ends. An error from `consume`
 * ends the stream at once.
 *
 * @example
 * node.events
 *   .pipe(bufferEvents((batch) => database.insertMany(batch), { capacity: 10_000, onOverflow: 'dropOldest' }))
 *   .subscribe({ error: console.error });
 */
export function bufferEvents<E extends StreamItem, R>(
  consume: (batch: readonly (E | EventsMissed)[]) => ObservableInput<R>,
  options: BufferEventsOptions,
): OperatorFunction<E, R> {
  refuseUnknownOptions(options, ["capacity", "onOverflow", "scheduler"]);
  const capacity = checkedCapacity(options.capacity);
  const { onOverflow, scheduler = asapScheduler } = options;
  const policies = ["dropOldest", "dropNewest", "error"];
  if (!policies.includes(onOverflow))
    throw new ConfigError([{ option: "onOverflow", value: onOverflow, allowed: policies.join(", ") }]);

  return (source) =>
    new Observable((subscriber) => {
      const queue = new EventQueue<E>(capacity, onOverflow === "dropNewest" ? "oldest" : "newest");
      const nextBatch = defer(() => consume(queue.takeAll())).pipe(subscribeOn(scheduler));
      let isConsuming = false;
      let end: (() => void) | null = null;

      const advance = (): void => {
        if (isConsuming) return;
        if (queue.isEmpty) return end?.();
        isConsuming = true;
        const batch = nextBatch.subscribe({
          next: (result) => subscriber.next(result),
          error: (error: unknown) => subscriber.error(error),
          complete: () => {
            isConsuming = false;
            advance();
          },
        });
        subscriber.add(batch);
      };
      const endWith = (last: () => void): void => {
        end = last;
        advance();
      };

      subscriber.add(
        source.subscribe({
          next: (item) => {
            if (onOverflow === "error" && queue.isFull)
              return subscriber.error(new OverloadedError("the buffer of bufferEvents", capacity));
            queue.push(item);
            advance();
          },
          error: (error: unknown) => endWith(() => subscriber.error(error)),
          complete: () => endWith(() => subscriber.complete()),
        }),
      );
    });
}

/**
 * Keeps the last `capacity` events for late subscribers. A subscriber first receives a `CurrentState` that holds the
 * metrics as they were just before the oldest kept event. Then it receives the kept events, then each new event,
 * without gaps or duplicates. The stream completes when the node stops, and errors if the node fails. Even after the
 * node has ended, new subscribers receive the kept events.
 *
 * Recording begins when `recent` is called, and stops when the last subscriber leaves. A later subscriber restarts the
 * recording from the node's current metrics. To record while clients come and go, keep a subscription of your own.
 *
 * @example
 * const history = recent(node, 1000);
 * history.subscribe({
 *   next: (item) => (item.type === 'CurrentState' ? draw(item.metrics) : update(item)),
 *   error: console.error,
 * });
 * response.writeEvents(history.since(lastEventId)); // resumes a stream of server-sent events
 */
export function recent(node: ObservedNode, capacity: number, options: RecentOptions = {}): RecentEvents {
  refuseNonNode(node, "events");
  const limits = ["maxBytes", "maxSummaryBytes"] as const;
  refuseUnknownOptions(options, limits);
  for (const name of limits) if (options[name] !== undefined) checkedCapacity(options[name], name);
  return new RecentEvents(new EventHistory(node, checkedCapacity(capacity), options.maxBytes, options.maxSummaryBytes));
}

export interface RecentOptions {
  /**
   * A limit on the estimated total size of the kept events. The oldest are dropped to stay within it. Default: no
   * limit.
   */
  readonly maxBytes?: number;
  /**
   * If set, important old events, such as elections, are not dropped but move to a second buffer, the summary (see
   * `summarizedSince`). The value limits the summary's estimated size. Default: no summary.
   */
  readonly maxSummaryBytes?: number;
}

/** The stream that `recent` returns: the kept events of a node, then each new event. */
export class RecentEvents extends Observable<StreamItem> {
  constructor(private readonly history: EventHistory) {
    super((subscriber) => history.serve(subscriber, null));
  }

  /**
   * Emits every event numbered above `seq`. If some of these events are no longer kept, an `EventsMissed` and a
   * `CurrentState` take their place. Take both `seq` and `runId` from the last event that you have seen, because a node
   * numbers its events anew after a restart. If the node now has another `runId`, or its events have not reached `seq`
   * yet, the stream begins with a `CurrentState`, just like a plain subscription.
   */
  since(seq: number, runId?: string): Observable<StreamItem> {
    return new Observable((subscriber) =>
      this.history.serve(subscriber, this.history.isReached(seq, runId) ? seq : null),
    );
  }

  /**
   * Like `since`, but also replays the summary: a selection of older events that is kept if `maxSummaryBytes` is set.
   * It has the events about elections, membership, snapshots and faults. Frequent events, such as `MessageRejected`,
   * are sampled once a second. Each gap between the replayed events is filled with an `EventsMissed` and a
   * `CurrentState`, so metrics computed from the stream stay exact.
   * @param seq the last event already seen, or null to begin with the oldest `CurrentState`.
   */
  summarizedSince(seq: number | null, runId?: string): Observable<StreamItem> {
    return new Observable((subscriber) =>
      this.history.serve(subscriber, seq !== null && this.history.isReached(seq, runId) ? seq : null, true),
    );
  }

  /** Completes the stream and unsubscribes from the node. */
  close(): void {
    this.history.close();
  }
}

/**
 * The newest events of a node, and the metrics before the oldest of these events:
 *
 *     metrics after event `keptAfter` │ kept: keptAfter + 1 … │ live
 *
 * If the ring buffer is full, a new event replaces the oldest one, and the metrics are updated with the replaced event.
 * So there is never a gap between the metrics and the kept events.
 */
class EventHistory {
  private readonly kept: Ring<RaftEvent>;
  private readonly summary: Summary | null;
  private state: MetricsFold;
  /** The `seq` of the last event that was folded into `state`. */
  private keptAfter: number;
  private readonly live = new Subject<RaftEvent>();
  private source: Subscription;
  private subscribers = 0;
  private isClosed = false;

  constructor(
    private readonly node: ObservedNode,
    capacity: number,
    private readonly maxBytes = Infinity,
    maxSummaryBytes?: number,
  ) {
    this.summary = maxSummaryBytes === undefined ? null : new Summary(maxSummaryBytes);
    const metrics = node.metrics.value;
    this.kept = new Ring<RaftEvent>(capacity, maxBytes === Infinity ? undefined : estimatedBytes);
    this.state = new MetricsFold(metrics);
    this.keptAfter = metrics.seq;
    this.source = this.record();
  }

  /**
   * Emits the events whose `seq` is above `position` (see `replay`). Restarts the recording if it has stopped, and
   * stops it when the last subscriber leaves.
   */
  serve(subscriber: Subscriber<StreamItem>, position: number | null, usesSummary = false): Subscription | undefined {
    if (this.source.closed && !this.isClosed) this.source = this.record();
    this.subscribers += 1;
    subscriber.add(() => {
      this.subscribers -= 1;
      if (this.subscribers === 0) this.source.unsubscribe();
    });
    return this.replay(subscriber, position, usesSummary ? this.summary : null);
  }

  /**
   * True if the node's event numbers have reached `seq`, and `runId` is the node's current run or undefined. Both
   * arguments may come from the network, so they may be invalid.
   */
  isReached(seq: number, runId: string | undefined): boolean {
    const metrics = this.node.metrics.value;
    return (
      Number.isSafeInteger(seq) && seq >= 0 && seq <= metrics.seq && (runId === undefined || runId === metrics.runId)
    );
  }

  /**
   * Emits every event numbered above `position`. If `position` is null, emits a `CurrentState`, then all kept events,
   * then each new event. Events that are published during the replay are included.
   */
  private replay(
    subscriber: Subscriber<StreamItem>,
    position: number | null,
    summary: Summary | null,
  ): Subscription | undefined {
    let seen = position;
    while (!subscriber.closed) {
      const older = summary?.firstAfter(seen ?? 0);
      if (older !== undefined && older.event.seq - 1 === seen) {
        subscriber.next(older.event);
        seen = older.event.seq;
        continue;
      }
      if (seen === null || seen < this.keptAfter) {
        const metrics = older?.before ?? this.state.snapshot();
        if (seen !== null) subscriber.next({ type: "EventsMissed", from: seen + 1, to: metrics.seq });
        subscriber.next({ type: "CurrentState", seq: metrics.seq, metrics });
        seen = metrics.seq;
        continue;
      }
      const event = this.kept.at(seen - this.keptAfter);
      if (event === undefined) return this.follow(subscriber, seen);
      subscriber.next(event);
      seen = event.seq;
    }
    return undefined;
  }

  close(): void {
    this.isClosed = true;
    this.source.unsubscribe();
    this.live.complete();
  }

  /**
   * Subscribes to the node. If the node has published events since the recording stopped, discards the kept events,
   * because a gap would follow them.
   */
  private record(): Subscription {
    const metrics = this.node.metrics.value;
    if (metrics.seq > this.keptAfter + this.kept.length) {
      this.kept.takeAll();
      this.state = new MetricsFold(metrics);
      this.keptAfter = metrics.seq;
    }
    return this.node.events.subscribe({
      next: (event) => this.keep(event),
      error: (error: unknown) => this.live.error(error),
      complete: () => this.live.complete(),
    });
  }

  /**
   * Emits each new event whose `seq` is above `seen`. The node updates its metrics for a whole turn before it publishes
   * the turn's events. So if `seen` was taken from the metrics, events up to `seen` may still arrive, and are skipped.
   */
  private follow(subscriber: Subscriber<StreamItem>, seen: number): Subscription {
    return this.live.pipe(filter((event) => event.seq > seen)).subscribe(subscriber);
  }

  private keep(event: RaftEvent): void {
    // Skip events that the initial metrics already include. This happens if recording began in an event handler,
    // because the node updates its metrics for a whole turn before it publishes the turn's events.
    if (event.seq <= this.keptAfter + this.kept.length) return;
    const oldest = this.kept.push(event);
    this.fold(oldest);
    while (this.kept.bytes > this.maxBytes) this.fold(this.kept.shift());
    this.live.next(event);
  }

  private fold(dropped: RaftEvent | undefined): void {
    if (dropped === undefined) return;
    this.summary?.offer(dropped, this.state);
    this.state.apply(dropped, dropped.at, dropped.seq);
    this.keptAfter = dropped.seq;
  }
}

/** The kinds of event that heartbeats and client calls produce all the time. */
const ROUTINE_EVENTS: ReadonlySet<EventType> = new Set([
  "LatestLog",
  "EntriesPersisted",
  "CommitAdvanced",
  "EntriesApplied",
  "ReplicationProgressed",
  "PeerContacted",
  "QuorumAcknowledged",
  "ProposalsAccepted",
  "ProposalsCommitted",
  "ProposalForwarded",
  "TracedProposalAnswered",
  "ProposalRejected",
  "ReadServed",
  "SessionOpened",
  "SessionClosed",
  "SnapshotReceived",
  "MessagesDropped",
]);
/** Clients or unknown senders can flood a node with these events. The summary keeps one per kind per second. */
const FLOODING_EVENTS: ReadonlySet<EventType> = new Set([
  "MessageRejected",
  "SubscriberFailed",
  "SessionExpired",
  "ProposalsDropped",
  "MembershipRejected",
  "TransferRejected",
]);
const SAMPLE_EVERY_MS = 1000;
/** A lower bound on `estimatedBytes` of any event. */
const MIN_EVENT_BYTES = 128;

interface SummaryEntry {
  /** The metrics before the event. Always set in the oldest entry, and in the first entry after a gap. */
  readonly before: RaftMetrics | null;
  readonly event: RaftEvent;
}

/**
 * Keeps the important events after `EventHistory` has dropped them from its ring buffer. On a busy node, routine events
 * push an election out of that buffer within seconds.
 */
class Summary {
  private readonly entries: Ring<SummaryEntry>;
  private nextSampleAtMs = -Infinity;
  /** The kinds in `FLOODING_EVENTS` that already have an entry in the current sampling interval. */
  private readonly floods = new Set<EventType>();

  constructor(private readonly maxBytes: number) {
    this.entries = new Ring<SummaryEntry>(Math.ceil(maxBytes / MIN_EVENT_BYTES), estimatedBytes);
  }

  /** @param state the metrics just before `event`. */
  offer(event: RaftEvent, state: MetricsFold): void {
    const isSample = event.at >= this.nextSampleAtMs;
    if (!isSample && (ROUTINE_EVENTS.has(event.type) || this.floods.has(event.type))) return;
    if (isSample) {
      this.nextSampleAtMs = event.at + SAMPLE_EVERY_MS;
      this.floods.clear();
    }
    if (FLOODING_EVENTS.has(event.type)) this.floods.add(event.type);
    const { entries } = this;
    const followsGap = entries.at(entries.length - 1)?.event.seq !== event.seq - 1;
    entries.push({ before: isSample || followsGap ? state.snapshot() : null, event });
    while (entries.bytes > this.maxBytes || entries.at(0)?.before === null) entries.shift();
  }

  firstAfter(seq: number): SummaryEntry | undefined {
    let low = 0;
    let high = this.entries.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.entries.at(middle)?.event.seq ?? Infinity) > seq) high = middle;
      else low = middle + 1;
    }
    return this.entries.at(low);
  }
}

/** Estimates how much memory a plain value occupies. */
function estimatedBytes(value: unknown): number {
  if (typeof value === "string") return 16 + value.length;
  let bytes = 16;
  if (typeof value === "object")
    for (const name in value) bytes += estimatedBytes((value as Record<string, unknown>)[name]);
  return bytes;
}

/** A bounded queue. A single `EventsMissed` takes the place of all items that were dropped since the last `takeAll`. */
class EventQueue<E extends StreamItem> {
  private readonly items: Ring<E>;
  private missed: EventsMissed | null = null;

  constructor(
    capacity: number,
    private readonly keep: "newest" | "oldest",
  ) {
    this.items = new Ring(capacity);
  }

  get isEmpty(): boolean {
    return this.items.length === 0;
  }

  get isFull(): boolean {
    return this.items.isFull;
  }

  push(item: E): void {
    const dropped = this.keep === "oldest" && this.isFull ? item : this.items.push(item);
    if (dropped !== undefined)
      this.missed = { type: "EventsMissed", from: this.missed?.from ?? firstSeq(dropped), to: lastSeq(dropped) };
  }

  /** Removes and returns all items of the queue. */
  takeAll(): (E | EventsMissed)[] {
    const items: (E | EventsMissed)[] = this.items.takeAll();
    if (this.missed !== null) {
      if (this.keep === "newest") items.unshift(this.missed);
      else items.push(this.missed);
      this.missed = null;
    }
    return items;
  }
}

function firstSeq(item: StreamItem): number {
  return item.type === "EventsMissed" ? item.from : item.seq;
}

function lastSeq(item: StreamItem): number {
  return item.type === "EventsMissed" ? item.to : item.seq;
}

/**
 * A ring buffer that keeps the newest `capacity` items, oldest first. Every operation takes constant time, except
 * `takeAll`.
 */
export class Ring<T extends object> {
  length = 0;
  /** The total size of the items. */
  bytes = 0;
  private readonly items: (T | undefined)[] = [];
  private readonly sizes: number[] = [];
  /** The position of the oldest item in `items` and `sizes`. */
  private start = 0;

  constructor(
    readonly capacity: number,
    private readonly bytesOf: (item: T) => number = () => 0,
  ) {}

  get isFull(): boolean {
    return this.length === this.capacity;
  }

  /** Adds an item. If the ring is full, the new item replaces the oldest one, which is returned. */
  push(item: T): T | undefined {
    const oldest = this.isFull ? this.shift() : undefined;
    const position = (this.start + this.length) % this.capacity;
    const bytes = this.bytesOf(item);
    this.items[position] = item;
    this.sizes[position] = bytes;
    this.bytes += bytes;
    this.length += 1;
    return oldest;
  }

  /** Removes and returns the oldest item. */
  shift(): T | undefined {
    if (this.length === 0) return undefined;
    const oldest = this.items[this.start];
    this.items[this.start] = undefined;
    this.bytes -= this.sizes[this.start] ?? 0;
    this.start = (this.start + 1) % this.capacity;
    this.length -= 1;
    return oldest;
  }

  /** The item `offset` places after the oldest one. */
  at(offset: number): T | undefined {
    return offset < 0 || offset >= this.length ? undefined : this.items[(this.start + offset) % this.capacity];
  }

  /** Removes and returns all items, oldest first. */
  takeAll(): T[] {
    const all: T[] = [];
    for (let item = this.shift(); item !== undefined; item = this.shift()) all.push(item);
    this.start = 0;
    return all;
  }
}

/** @throws {ConfigError} if `capacity` is not an integer of at least 1. */
function checkedCapacity(capacity: number, option = "capacity"): number {
  if (Number.isSafeInteger(capacity) && capacity >= 1) return capacity;
  throw new ConfigError([{ option, value: capacity, allowed: "an integer of at least 1" }]);
}
