import { map, type Observable, Subscription } from "rxjs";
import { Deadlines, PendingCall } from "../base/call.js";
import { MACHINE_PACE_BYTES, paced } from "../base/chunks.js";
import { OverloadedError, StorageError, TimeoutError } from "../base/errors.js";
import {
  type CallSignal,
  type Codec,
  type Committed,
  isPromise,
  type StateMachine,
  systemClock,
} from "../base/ports.js";
import { SlotMap } from "../base/slot-map.js";
import type { Entry, LogIndex } from "../core/entry.js";
import type { RaftEvent, RaftEventBody } from "../core/events.js";
import { limitError } from "../engine/calls/proposals.js";
import { missingQueryError, NO_QUERY } from "../engine/calls/reads.js";
import type { NodeLimits } from "../engine/options.js";
import { EventPublisher, type EventPublisherOptions, MetricsStream } from "../events/stream.js";
import type { AppliedLog } from "../node/committed-entries.js";
import type { ByteStreams } from "./byte-streams.js";
import type { EncodedError, ErrorCodec } from "./error-codec.js";
import type { ApplyRun, ToApplication, ToWorker } from "./messages.js";

/**
 * The kind of a call. If the node's thread ends without an answer, the kind determines which error the call rejects
 * with (`unansweredError`).
 */
export type CallKind = "propose" | "read" | "changeMembership" | "transferLeadership" | "takeSnapshot";

/** A call of the application that waits for an answer from the node's thread. */
export class WorkerCall extends PendingCall<unknown> {
  /** Set by `WorkerCalls.add`. */
  id = 0;

  constructor(
    readonly kind: CallKind,
    readonly signal: CallSignal | undefined,
    /** The query of a read, or the command of a proposal. Undefined for other calls. */
    readonly content: unknown,
    timeoutMs: number,
    /** The length of the encoded command. */
    readonly bytes = 0,
  ) {
    // The node's thread enforces the time limits. This thread needs a deadline only for reads, because it runs their
    // queries. Other calls get a dummy start time of 0: reading the clock would double the cost of this constructor.
    super(kind === "read" ? systemClock.now() : 0, timeoutMs);
  }
}

/** The application's unanswered calls, by their ids. */
export class WorkerCalls {
  private readonly calls = new SlotMap<WorkerCall>();
  private readonly counts = { propose: 0, read: 0 };
  private commandBytes = 0;
  /** Reads that wait for an asynchronous query of the state machine. `expire` checks their deadlines. */
  private readonly answering = new Set<WorkerCall>();
  private readonly deadlines = new Deadlines(systemClock, (now) => this.expire(now));

  constructor(private readonly limits: NodeLimits) {}

  /** @throws {OverloadedError | CommandTooLargeError} if the call exceeds a limit */
  add(call: WorkerCall): WorkerCall {
    const { counts, limits } = this;
    if (call.kind === "propose") {
      const error = limitError(limits, call.bytes, counts.propose, this.commandBytes);
      if (error !== null) throw error;
      counts.propose += 1;
      this.commandBytes += call.bytes;
    } else if (call.kind === "read") {
      if (counts.read >= limits.maxPendingReads) throw new OverloadedError("maxPendingReads", limits.maxPendingReads);
      counts.read += 1;
    }
    call.id = this.calls.add(call);
    call.whenDone(() => this.forget(call));
    return call;
  }

  get(id: number): WorkerCall | undefined {
    return this.calls.get(id);
  }

  /** Returns the command of an unanswered proposal. */
  commandOf(id: number): unknown {
    const call = this.calls.get(id);
    if (call?.kind !== "propose") throw new Error(`there is no proposal with id ${id}`);
    return call.content;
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
    this.commandBytes -= call.bytes;
    if (call.kind === "propose" || call.kind === "read") this.counts[call.kind] -= 1;
  }

  private expire(now: number): number {
    let next = Infinity;
    for (const call of this.answering) {
      if (call.deadline > now) next = Math.min(next, call.deadline);
      else
        call.reject(
          new TimeoutError(call.kind, call.timeoutMs, { diagnosis: "the state machine's `query` is too slow" }),
        );
    }
    return next;
  }
}

type Answer = Extract<ToApplication, { type: "readable" | "answered" | "refused" }>;

/**
 * Settles the application's calls with the answers of the node. Successful proposals don't pass through here:
 * `MachineHost` resolves them.
 */
export class Answers<C, R, Q, A> {
  /** The last time at which the state machine was known to be up to date, in monotonic milliseconds. */
  private freshAt = -Infinity;
  /** `freshAt` as wall-clock time. Unlike the monotonic clock, the wall clock runs while the computer is suspended. */
  private freshWallTime = -Infinity;

  constructor(
    private readonly calls: WorkerCalls,
    private readonly host: MachineHost<C, R, Q, A>,
    private readonly errors: ErrorCodec,
  ) {}

  get stalenessMs(): number {
    return Math.max(systemClock.now() - this.freshAt, systemClock.wallTime() - this.freshWallTime);
  }

  handle(answer: Answer): void {
    if (answer.type === "refused") return this.refuse(answer.ids, answer.error);
    if (answer.type === "readable" && answer.freshAt > this.freshAt) {
      this.freshAt = answer.freshAt;
      this.freshWallTime = systemClock.wallTime() - (systemClock.now() - answer.freshAt);
    }
    const call = this.calls.get(answer.id);
    if (call === undefined) return;
    try {
      switch (answer.type) {
        case "readable": {
          if (call.content === NO_QUERY) return call.resolve(undefined);
          const given = this.host.query(call.content as Q);
          return isPromise(given) ? this.calls.answerLater(call, given) : call.resolve(given);
        }
        case "answered":
          return call.resolve(answer.value);
        default:
          return answer satisfies never;
      }
    } catch (error) {
      call.reject(error); // the query threw
    }
  }

  /**
   * Rejects the calls with the decoded error. Creating an error costs more than a whole call, so calls share error
   * objects. An error may contain the abort reason of the call's signal, so there is one object for each reason.
   */
  private refuse(ids: readonly number[], encoded: EncodedError): void {
    const byReason = new Map<unknown, unknown>();
    for (const id of ids) {
      const call = this.calls.get(id);
      const reason: unknown = call?.signal?.reason;
      if (!byReason.has(reason)) byReason.set(reason, this.errors.decode(encoded, reason));
      call?.reject(byReason.get(reason));
    }
  }
}

interface MachineHostOptions<C, R, Q, A> {
  readonly machine: StateMachine<C, R, Q, A>;
  readonly commandCodec: Codec<C>;
  /** Holds the commands of the application's proposals. An `apply` message names these commands by their call ids. */
  readonly calls: WorkerCalls;
  readonly post: (message: ToWorker) => void;
  readonly errors: ErrorCodec;
  readonly streams: ByteStreams;
}

/** Runs the application's state machine in the application's thread, on behalf of the node. */
export class MachineHost<C, R, Q, A> {
  private readonly subscription = new Subscription();

  constructor(private readonly options: MachineHostOptions<C, R, Q, A>) {
    const { machine, post } = options;
    this.subscription.add(machine.notices?.subscribe((notice) => post({ type: "notice", notice })));
  }

  handle(message: Extract<ToApplication, { type: "apply" | "machine" }>): void {
    switch (message.type) {
      case "apply":
        return this.apply(message.runs);
      case "machine":
        return this.operate(message.request, message.operation);
      default:
        return message satisfies never;
    }
  }

  query(query: Q): A | Promise<A> {
    const { machine } = this.options;
    if (machine.query === undefined) throw missingQueryError();
    return machine.query(query);
  }

  close(): void {
    this.subscription.unsubscribe();
  }

  private apply(runs: readonly ApplyRun[]): void {
    try {
      const startedAt = systemClock.now();
      const entries: Committed<C>[] = [];
      for (const run of runs) this.read(run, entries);
      const results = this.options.machine.apply(entries);
      const blockedMs = systemClock.now() - startedAt;
      const finish = (values: readonly R[]): void => {
        this.options.post({ type: "applied", count: values.length, blockedMs });
        if (values.length === entries.length) this.answer(runs, values); // a wrong count makes the node fail
      };
      if (isPromise(results)) results.then(finish).catch((error: unknown) => this.failed(0, error));
      else finish(results);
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
      entries.push({ index: index + i, term, command: calls.commandOf(run.id + i) as C });
  }

  /** Resolves each local `propose` call with the result of its command. */
  private answer(runs: readonly ApplyRun[], results: readonly R[]): void {
    let at = 0;
    for (const run of runs) {
      if ("command" in run) at += 1;
      else
        for (let i = 0; i < run.count; i += 1, at += 1)
          this.options.calls.get(run.id + i)?.resolve({ index: run.index + i, term: run.term, value: results[at] });
    }
  }

  private operate(request: number, operation: "reset" | "snapshot" | "restore"): void {
    const { machine, streams, errors, post } = this.options;
    if (operation === "snapshot") {
      try {
        // `send` never rejects: it sends any error to the node.
        void streams.send(request, paced(machine.snapshot(), systemClock, MACHINE_PACE_BYTES));
      } catch (error) {
        post({ type: "streamEnded", stream: request, error: errors.encode(error) });
      }
      return;
    }
    const begin = async (): Promise<void> =>
      operation === "reset"
        ? machine.reset()
        : machine.restore(paced(streams.receive(request), systemClock, MACHINE_PACE_BYTES));
    begin().then(
      () => post({ type: "machineDone", request, error: null }),
      (error: unknown) => this.failed(request, error),
    );
  }

  private failed(request: number, error: unknown): void {
    this.options.post({ type: "machineDone", request, error: this.options.errors.encode(error) });
  }
}

interface LogRequest {
  readonly from: LogIndex;
  readonly maxBytes: number;
  readonly call: PendingCall<readonly Entry[]>;
}

/**
 * The node's log, for the subscribers of `committed()`. Only one read at a time is sent to the node's thread. If its
 * result includes the first entry of another waiting read, the result answers that read too. This keeps memory use and
 * traffic between the threads independent of the number of subscribers.
 */
export class RemoteLog implements AppliedLog {
  readonly progress: Observable<void>;
  /** The waiting reads. The first one was sent to the node's thread. */
  private requests: LogRequest[] = [];
  private answers = 0;

  constructor(
    private readonly metrics: MetricsStream["metrics"],
    private readonly errors: ErrorCodec,
    private readonly post: (message: ToWorker) => void,
  ) {
    this.progress = metrics.pipe(map(() => undefined));
  }

  get appliedIndex(): LogIndex {
    return this.metrics.value.applied.index;
  }

  readApplied(from: LogIndex, maxBytes: number): Promise<readonly Entry[]> {
    const call = new PendingCall<readonly Entry[]>(0, Infinity);
    if (this.requests.push({ from, maxBytes, call }) === 1) this.sendFirst();
    return call.promise;
  }

  handle(message: Extract<ToApplication, { type: "entries" | "readFailed" }>): void {
    if (message.type === "readFailed") this.requests[0]?.call.reject(this.errors.decode(message.error));
    else
      for (const { from, call } of this.requests) {
        const at = from - (message.entries[0]?.index ?? 0);
        if (message.entries[at] !== undefined) call.resolve(message.entries.slice(at));
      }
    const [asked] = this.requests;
    if (asked?.call.isDone === false)
      asked.call.reject(new StorageError("readEntries", `storage did not return entry ${asked.from}`));
    this.requests = this.requests.filter(({ call }) => !call.isDone);
    // After every second read, move the request with the highest index to the front. Without this priority, subscribers
    // that replay old entries could starve a subscriber that waits for the newest entries.
    if (++this.answers % 2 === 0 && this.requests.length > 1) {
      const furthest = this.requests.reduce((a, b) => (b.from > a.from ? b : a));
      this.requests = [furthest, ...this.requests.filter((request) => request !== furthest)];
    }
    this.sendFirst();
  }

  /** Resolves when no reads are pending. A stopping node waits for this, so that subscribers get the last entries. */
  async whenIdle(): Promise<void> {
    do {
      await Promise.allSettled(this.requests.map(({ call }) => call.promise));
      await new Promise<void>((resolve) => systemClock.yield(resolve));
    } while (this.requests.length > 0);
  }

  /** Rejects the waiting reads after the node's thread has ended. */
  end(error: unknown): void {
    for (const { call } of this.requests.splice(0)) call.reject(error);
  }

  /**
   * Sends the first waiting read. A lagging subscriber can catch up only if each read returns more entries than the
   * state machine applies in one batch. By default, a read and a batch have the same size limit, so this method doubles
   * the limit of the read.
   */
  private sendFirst(): void {
    const [first] = this.requests;
    if (first !== undefined) this.post({ type: "readLog", from: first.from, maxBytes: 2 * first.maxBytes });
  }
}

/**
 * Publishes the node's events in the application's thread and computes the metrics from these events. Events get their
 * sequence numbers here rather than in the node's thread, so that `publishOwn` can insert further events.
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
