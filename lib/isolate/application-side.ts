import { Observable, type Subscriber, Subscription } from "rxjs";
import type { LogIndex } from "../core/entry.js";
import type { RaftEvent, RaftEventBody } from "../core/events.js";
import { ConfigError, OverloadedError, TimeoutError } from "../errors.js";
import { Deadlines, PendingCall } from "../node/call.js";
import { EventPublisher, type EventPublisherOptions } from "../node/event-publisher.js";
import { MetricsStream } from "../node/metrics.js";
import type { CallOptions, CommittedOptions } from "../node/raft-node.js";
import { NO_QUERY } from "../node/reads.js";
import { SlotMap } from "../node/slot-map.js";
import { type CallSignal, type Codec, type Committed, type StateMachine, systemClock } from "../ports.js";
import type { ApplyRun, ByteStreams, EncodedValue, ErrorCodec, ToApplication, ToWorker } from "./messages.js";
import { entryCost } from "./worker-adapters.js";

/**
 * The kind of a call. If the node's thread ends without an answer, the kind determines the error of the call
 * (`unansweredError`).
 */
export type CallKind = "propose" | "read" | "changeMembership" | "transferLeadership" | "takeSnapshot";

/** A call of the application that waits for an answer from the node's thread. */
export class WorkerCall extends PendingCall<unknown> {
  /** Set by `WorkerCalls.add`. */
  id = 0;

  constructor(
    readonly kind: CallKind,
    readonly signal: CallSignal | undefined,
    /** The query of a read, or the encoded command of a proposal. Undefined for other calls. */
    readonly content: unknown,
    timeoutMs: number,
  ) {
    // Only reads need a deadline in this thread. For other calls, the start time is 0, because reading the clock costs
    // as much as the rest of this constructor.
    super(kind === "read" ? systemClock.now() : 0, timeoutMs);
  }
}

/** Returns the timeout of a call, or the node's default. @throws {ConfigError} when the timeout is not above 0 */
export function timeoutOf(
  { timeoutMs }: CallOptions,
  { requestTimeoutMs }: { readonly requestTimeoutMs: number },
): number {
  if (timeoutMs === undefined) return requestTimeoutMs;
  if (timeoutMs > 0) return timeoutMs;
  throw new ConfigError([{ option: "timeoutMs", value: timeoutMs, allowed: "a number above 0" }]);
}

/** The application's unanswered calls, by their ids. */
export class WorkerCalls {
  private readonly calls = new SlotMap<WorkerCall>();
  private readonly counts = { propose: 0, read: 0 };
  /** Reads that wait for an asynchronous query of the state machine. `expire` checks their deadlines. */
  private readonly answering = new Set<WorkerCall>();
  private readonly deadlines = new Deadlines(systemClock, (now) => this.expire(now));

  constructor(private readonly bounds: { readonly propose: number; readonly read: number }) {}

  /** @throws {OverloadedError} when too many calls of this kind wait */
  add(call: WorkerCall): WorkerCall {
    const { kind } = call;
    if (kind === "propose" || kind === "read") {
      if (this.counts[kind] >= this.bounds[kind])
        throw new OverloadedError(kind === "propose" ? "maxPendingProposals" : "maxPendingReads", this.bounds[kind]);
      this.counts[kind] += 1;
    }
    call.id = this.calls.add(call);
    call.whenDone(() => this.forget(call));
    return call;
  }

  get(id: number): WorkerCall | undefined {
    return this.calls.get(id);
  }

  /** Returns the encoded command of an unanswered proposal. */
  commandOf(id: number): Uint8Array {
    const call = this.calls.get(id);
    if (call?.kind !== "propose") throw new Error(`there is no proposal with id ${id}`);
    return call.content as Uint8Array;
  }

  /** Settles a read with the state machine's answer or error, unless the deadline of the read passes first. */
  answerLater(call: WorkerCall, answer: Promise<unknown>): void {
    if (call.isDone) return;
    this.answering.add(call);
    this.deadlines.watch(call.deadline);
    answer.then(
      (value) => call.resolve(value),
      (error: unknown) => call.reject(error),
    );
  }

  /** Rejects all calls after the node has ended. */
  end(errorFor: (kind: CallKind) => unknown): void {
    this.deadlines.close();
    for (const call of this.calls.values()) call.reject(errorFor(call.kind));
  }

  private forget(call: WorkerCall): void {
    this.calls.delete(call.id);
    if (call.kind === "read") this.answering.delete(call);
    if (call.kind === "propose" || call.kind === "read") this.counts[call.kind] -= 1;
  }

  private expire(now: number): number {
    let next = Infinity;
    for (const call of this.answering) {
      if (call.deadline > now) next = Math.min(next, call.deadline);
      else call.reject(new TimeoutError(call.kind, call.timeoutMs));
    }
    return next;
  }
}

type Answer = Extract<ToApplication, { type: "proposed" | "forwarded" | "readable" | "answered" | "refused" }>;

/** Settles the application's calls with the answers of the node and the results of the state machine. */
export class Answers<C, R, Q, A> {
  /** The last time at which the state machine was known to be up to date, in monotonic milliseconds. */
  freshAt = -Infinity;

  constructor(
    private readonly calls: WorkerCalls,
    private readonly host: MachineHost<C, R, Q, A>,
    private readonly errors: ErrorCodec,
    private readonly valueCodec: Codec<unknown>,
  ) {}

  handle(answer: Answer): void {
    if (answer.type === "proposed") return this.resolveRun(answer);
    if (answer.type === "readable") this.freshAt = Math.max(this.freshAt, answer.freshAt);
    const call = this.calls.get(answer.id);
    if (call === undefined) return;
    try {
      switch (answer.type) {
        case "forwarded": {
          const { index, term, value } = answer;
          return call.resolve({ index, term, value: this.valueCodec.decode(value) });
        }
        case "readable": {
          if (call.content === NO_QUERY) return call.resolve(undefined);
          const given = this.host.query(call.content as Q);
          return given instanceof Promise ? this.calls.answerLater(call, given) : call.resolve(given);
        }
        case "answered":
          return call.resolve(answer.value);
        case "refused":
          return call.reject(this.errors.decode(answer.error, call.signal?.reason));
        default:
          return answer satisfies never;
      }
    } catch (error) {
      call.reject(error); // the query threw, or the leader's result can't be decoded
    }
  }

  private resolveRun({ id, count, index, term }: Extract<Answer, { type: "proposed" }>): void {
    for (let i = 0; i < count; i += 1)
      this.calls.get(id + i)?.resolve({ index: index + i, term, value: this.host.resultAt(index + i) });
  }
}

interface MachineHostOptions<C, R, Q, A> {
  readonly machine: StateMachine<C, R, Q, A>;
  readonly commandCodec: Codec<C>;
  readonly valueCodec: Codec<unknown>;
  /** Holds the encoded commands of the application's proposals. The node refers to these commands by their ids. */
  readonly calls: WorkerCalls;
  readonly post: (message: ToWorker) => void;
  readonly errors: ErrorCodec;
  readonly streams: ByteStreams;
}

/** A batch of commands with its results. */
interface AppliedBatch<R> {
  readonly entries: readonly Committed<unknown>[];
  readonly results: readonly R[];
}

/** Runs the application's state machine in the application's thread, on behalf of the node. */
export class MachineHost<C, R, Q, A> {
  /**
   * The last two batches, newest first. Older results are not needed: before the node sends batch n, it has answered
   * all proposals of batch n − 2.
   */
  private recent: readonly AppliedBatch<R>[] = [];
  private readonly subscription = new Subscription();

  constructor(private readonly options: MachineHostOptions<C, R, Q, A>) {
    const { machine, post } = options;
    this.subscription.add(machine.notices?.subscribe((notice) => post({ type: "notice", notice })));
  }

  handle(message: Extract<ToApplication, { type: "apply" | "machine" | "check" }>): void {
    switch (message.type) {
      case "apply":
        return this.apply(message.runs, message.wantsValues);
      case "machine":
        return this.operate(message.request, message.operation);
      case "check":
        return this.check(message.request, message.payload);
      default:
        return message satisfies never;
    }
  }

  /** Returns the result of the command at `index`, which must be in one of the last two batches. */
  resultAt(index: LogIndex): R {
    for (const { entries, results } of this.recent) {
      const at = placeOf(index, entries);
      if (at !== -1) return results[at] as R; // the node has checked that each command has a result
    }
    throw new Error(`the result of the command at index ${index} is no longer kept`);
  }

  query(query: Q): A | Promise<A> {
    const { machine } = this.options;
    if (machine.query === undefined)
      throw new TypeError("this state machine can't answer queries: it has no query method");
    return machine.query(query);
  }

  close(): void {
    this.subscription.unsubscribe();
  }

  private apply(runs: readonly ApplyRun[], wantsValues: boolean): void {
    try {
      const entries: Committed<C>[] = [];
      for (const run of runs) this.read(run, entries);
      const results = this.options.machine.apply(entries);
      if (!(results instanceof Promise)) return this.finish(entries, results, wantsValues);
      results.then((late) => this.finish(entries, late, wantsValues)).catch((error: unknown) => this.failed(0, error));
    } catch (error) {
      this.failed(0, error);
    }
  }

  private read(run: ApplyRun, entries: Committed<C>[]): void {
    const { commandCodec, calls } = this.options;
    const { index, term } = run;
    if ("command" in run) {
      entries.push({ index, term, command: commandCodec.decode(run.command) });
      return;
    }
    for (let i = 0; i < run.count; i += 1)
      entries.push({ index: index + i, term, command: commandCodec.decode(calls.commandOf(run.id + i)) });
  }

  private finish(entries: readonly Committed<C>[], results: readonly R[], wantsValues: boolean): void {
    this.recent = [{ entries, results }, ...this.recent.slice(0, 1)];
    const values = wantsValues ? results.map((result) => this.encode(result)) : null;
    this.options.post({ type: "applied", count: results.length, values });
  }

  /** Encodes a result for another node. If this fails, returns the reason as a text. */
  private encode(result: R): EncodedValue {
    try {
      return this.options.valueCodec.encode(result);
    } catch (error) {
      return error instanceof Error ? error.message : String(error);
    }
  }

  private operate(request: number, operation: "reset" | "snapshot" | "restore"): void {
    const { machine, streams, errors, post } = this.options;
    if (operation === "snapshot") {
      try {
        void streams.send(request, machine.snapshot()); // `send` never rejects: it sends the error to the node
      } catch (error) {
        post({ type: "streamEnded", stream: request, error: errors.encode(error) });
      }
      return;
    }
    const begin = async (): Promise<void> =>
      operation === "reset" ? machine.reset() : machine.restore(streams.receive(request));
    begin().then(
      () => post({ type: "machineDone", request, error: null }),
      (error: unknown) => this.failed(request, error),
    );
  }

  private failed(request: number, error: unknown): void {
    this.options.post({ type: "machineDone", request, error: this.options.errors.encode(error) });
  }

  private check(request: number, payload: Uint8Array): void {
    let problem: string | null = null;
    try {
      this.options.commandCodec.decode(payload);
    } catch (error) {
      problem = error instanceof Error ? error.message : String(error);
    }
    this.options.post({ type: "checked", request, error: problem });
  }
}

/** Returns the position of the entry with this index, or -1. Needs a binary search only if the indexes have gaps. */
function placeOf(index: LogIndex, entries: readonly Committed<unknown>[]): number {
  const guess = index - (entries[0]?.index ?? 0);
  if (entries[guess]?.index === index) return guess;
  let low = 0;
  let high = entries.length - 1;
  while (low <= high) {
    const middle = (low + high) >> 1;
    const found = entries[middle]?.index ?? 0;
    if (found === index) return middle;
    if (found < index) low = middle + 1;
    else high = middle - 1;
  }
  return -1;
}

/** Each time a subscriber has taken this many bytes, this thread tells the node's thread, which may then send more. */
const ACKNOWLEDGE_BYTES = 128 << 10;

interface LogSubscriber<C> {
  readonly subscriber: Subscriber<Committed<C>>;
  unacknowledgedBytes: number;
}

/** The subscriptions of `committed()`. `LogFeeds` in the node's thread sends their entries. */
export class LogSubscriptions<C> {
  private readonly subscribers = new Map<number, LogSubscriber<C>>();
  private nextId = 1;

  constructor(
    private readonly codec: Codec<C>,
    private readonly errors: ErrorCodec,
    private readonly post: (message: ToWorker) => void,
  ) {}

  subscribe({ from = 1, signal }: CommittedOptions): Observable<Committed<C>> {
    return new Observable((subscriber) => {
      const abort = (): void => subscriber.complete();
      if (signal?.aborted === true) return abort();
      const id = this.nextId++;
      this.subscribers.set(id, { subscriber, unacknowledgedBytes: 0 });
      this.post({ type: "subscribeLog", id, from });
      signal?.addEventListener("abort", abort, { once: true });
      subscriber.add(() => {
        signal?.removeEventListener("abort", abort);
        if (this.subscribers.delete(id)) this.post({ type: "unsubscribeLog", id });
      });
    });
  }

  handle(message: Extract<ToApplication, { type: "entry" | "logEnded" }>): void {
    const { id } = message;
    const found = this.subscribers.get(id);
    if (found === undefined) return;
    const { subscriber } = found;
    if (message.type === "logEnded") {
      this.subscribers.delete(id);
      if (message.error === null) subscriber.complete();
      else subscriber.error(this.errors.decode(message.error));
      return;
    }
    const { index, term, payload } = message;
    try {
      subscriber.next({ index, term, command: this.codec.decode(payload) });
    } catch (error) {
      return subscriber.error(error); // the command can't be decoded
    }
    found.unacknowledgedBytes += entryCost(payload);
    if (found.unacknowledgedBytes < ACKNOWLEDGE_BYTES || !this.subscribers.has(id)) return;
    this.post({ type: "entriesTaken", id, bytes: found.unacknowledgedBytes });
    found.unacknowledgedBytes = 0;
  }

  /**
   * Ends all subscriptions after the node's thread has ended. `fault` is null if the node was stopped without an error.
   */
  end(fault: unknown): void {
    for (const { subscriber } of [...this.subscribers.values()]) {
      if (fault === null) subscriber.complete();
      else subscriber.error(fault);
    }
  }
}

/**
 * Publishes the node's events in the application's thread and computes the metrics from these events. Events get their
 * sequence numbers in this thread, so that the thread can add events of its own.
 */
export class EventRelay {
  readonly events: Observable<RaftEvent>;
  readonly metrics: MetricsStream;
  private readonly publisher: EventPublisher;

  constructor(options: EventPublisherOptions) {
    this.publisher = new EventPublisher(options);
    this.metrics = new MetricsStream(options.nodeId, options.runId);
    this.events = this.publisher.events;
  }

  /** Publishes the events of one turn. If the reporter throws, publishes a `SubscriberFailed` event, too. */
  publish(events: readonly RaftEventBody[], at: number, wallTime: number): void {
    this.metrics.apply(events, at, this.publisher.nextSeq);
    this.metrics.emitTurn();
    this.publisher.publish(events, at, wallTime);
    const failure = this.publisher.takeFailure(this.metrics.value.term);
    if (failure !== null) this.publish([failure], at, wallTime);
  }

  /** Publishes events that arose in the application's thread. */
  publishOwn(events: readonly RaftEventBody[]): void {
    this.publish(events, systemClock.now(), systemClock.wallTime());
  }

  complete(): void {
    this.metrics.complete();
    this.publisher.complete();
  }

  error(fault: unknown): void {
    this.metrics.error(fault);
    this.publisher.error(fault);
  }
}
