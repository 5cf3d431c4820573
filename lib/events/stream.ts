import { BehaviorSubject, concat, defer, map, Observable, type Observer, of, scan, skipWhile } from "rxjs";
import { withoutContext } from "../base/async-context.js";
import type { Clock } from "../base/ports.js";
import { Broadcast, CurrentBroadcast } from "../base/subjects.js";
import type { EventType, RaftEvent, RaftEventBody } from "../core/events.js";
import { CallCounter } from "./call-counter.js";
import { ListenerFailures } from "./failures.js";
import { CurrentValue, guarded } from "./guard.js";
import type { MetricsFold } from "./metrics-fold.js";
import type { LiveValue, RaftMetrics } from "./metrics.js";
import { Outbox, type Report } from "./outbox.js";
import { type Pace, UNPACED } from "./pace.js";
import { observerOf, type Reporter } from "./reporter.js";
import { type EventSource, stamp, type stamped } from "./stamp.js";

/** What a node did in one step: it took all inputs that had arrived, and these events resulted. */
export interface Turn {
  readonly events: readonly RaftEventBody[];
  /** The time of the turn, in monotonic ms. */
  readonly at: number;
  /** The time of the turn, in ms since 1970. */
  readonly wallTime: number;
}

/** Computes metrics from events. A node has a `MetricsFold`, and a remote store a small one. */
export interface Fold<M = unknown> {
  readonly current: Pick<RaftMetrics, "seq" | "term" | "runningState">;
  apply(event: RaftEventBody, atMs: number, seq: number, wallTime: number): void;
  snapshot(): M;
}

export interface EventStreamOptions extends EventSource {
  readonly clock: Pick<Clock, "now" | "wallTime" | "schedule">;
  /**
   * If turns come from another thread: returns a time that those under way are not older than, or Infinity if there are
   * none. Own events take no later time, so that `at` never goes back.
   */
  readonly lateTurnsSince?: (() => number) | undefined;
  readonly reporter?: Reporter | undefined;
  readonly onUnhandledError?: ((error: unknown) => void) | undefined;
  /** Default: listeners get each turn at once, however long they take. */
  readonly pace?: Pace;
  /** A node passes this faster way to build its events. The bundle of a page does without it. */
  readonly stamped?: typeof stamped;
}

/**
 * Everything that can be seen of a node, or of a remote store, derives from its turns:
 *
 *     turns ─┬─ scan ──► BehaviorSubject ──► metrics
 *            └─ stamp ─► Subject ──────────► the reporter, then the subscribers of `events`
 *
 * The upper branch is subscribed first, so the metrics include an event before any listener receives it. The fold is
 * mutable, because an immutable one makes a proposal 2.6 times as expensive. Frozen metrics and event objects are built
 * only for a reader.
 */
export class EventStream<F extends Fold = MetricsFold> {
  readonly events: Observable<RaftEvent>;
  readonly metrics: LiveValue<ReturnType<F["snapshot"]>>;
  /** Each turn, before its events are stamped. For the node's own parts, which only subscribe. */
  readonly turns = new Broadcast<Turn>();
  /** The fold of all events so far. */
  readonly fold: F;
  /** Emits `fold` after each turn, at once. For the node's own parts. */
  readonly folds: Observable<F>;
  /** Emits after each turn, once the listeners that don't lag have had it. For the node's own parts. */
  readonly published = new Broadcast<void>();
  /** Like `folds`, but at the listeners' pace. Even after the end, a subscriber first gets the last value. */
  readonly shown: Observable<F>;
  /** True while there is a reporter or a subscriber of `events`. */
  readonly isHeard = new BehaviorSubject(false);
  /** Emits before the turn with `NodeStopped`, for the last words of the node's own parts. */
  readonly closing = new Broadcast<void>();
  /** Emits nothing, and ends before the other streams, which ends the calls. A subscriber costs nothing in a turn. */
  readonly ended = new Broadcast<never>();
  readonly failures: ListenerFailures;
  /** Takes the events that this process has about itself. */
  readonly outbox: Outbox;
  readonly calls: CallCounter;
  /** True while the listeners have a turn. */
  isPublishing = false;

  private lastAt = 0;
  private isClosing = false;
  /** `NodeStopped`, while it waits for the calls that the stop ends. */
  private heldBack: Turn["events"] = [];
  private hasEnded = false;
  /** The calls of `opening` that have not succeeded. While there is one, the reporter is not told of the end. */
  private openings = 0;
  /** The reporter, if the end has been kept from it. */
  private untold: Observer<RaftEvent> | null = null;

  constructor(
    fold: F,
    private readonly options: EventStreamOptions,
  ) {
    const { reporter, onUnhandledError, pace = UNPACED } = options;
    const folds = new CurrentBroadcast(fold);
    const events = new Broadcast<RaftEvent>();

    this.turns.pipe(scan(foldTurn, fold)).subscribe(folds);
    this.turns.pipe(stamp(options, fold, events), pace.each()).subscribe(events);

    this.fold = fold;
    this.folds = folds;
    this.shown = defer(() => (this.hasEnded ? concat(of(fold), folds) : folds.pipe(pace.latest())));
    const hasFailed = (): boolean => fold.current.runningState === "failed";
    this.failures = new ListenerFailures(onUnhandledError, () => this.reportFailures(), hasFailed);
    this.outbox = new Outbox(options.clock, (reports) => this.tell(reports), this);
    this.calls = new CallCounter(options.clock, () => this.isOpen && this.tell(this.calls.take()));
    const snapshot = (): ReturnType<F["snapshot"]> => fold.snapshot() as ReturnType<F["snapshot"]>;
    this.metrics = new CurrentValue(this.shown.pipe(map(snapshot)), snapshot, this.failures);
    this.events = guarded(this.listenTo(events, pace), this.failures);

    const observer = observerOf(reporter);
    if (observer !== null) this.subscribeReporter(observer);
  }

  /** False before `NodeStarted`, and after the end. */
  get isOpen(): boolean {
    return this.fold.current.runningState === "running" && !this.hasEnded;
  }

  /**
   * Runs a call that opens the node or the store. If it fails, the reporter never gets the end of the events, so that the
   * next attempt can use the same Subject. The caller has the error.
   */
  async opening(open: () => Promise<void>): Promise<void> {
    this.openings += 1;
    await open();
    this.openings -= 1;
    if (this.openings === 0 && this.untold !== null) this.subscribeReporter(this.untold); // it gets the end at once
  }

  publish(turn: Turn): void {
    const { events } = turn;
    if (events.length === 0) return;
    // The other thread may have been in the midst of this turn when an own event took its time.
    if (turn.at < this.lastAt && this.options.lateTurnsSince !== undefined) turn = this.turnAt(this.lastAt, events);
    this.lastAt = turn.at;
    const last = events[events.length - 1];
    if (last?.type === "NodeStopped") this.publishLast(turn, last);
    else this.next(turn);
    this.published.next();
    this.failures.noteTurn();
  }

  /** Publishes events of the application at once, as a turn of their own. Call it between turns, or use the `outbox`. */
  tell(reports: readonly Report<EventType>[]): void {
    if (this.isOpen) withoutContext(() => this.publish(this.ownTurn(this.withTerm(reports))));
  }

  /**
   * Ends all streams after the last turn: at once, unless calls are pending. `fault` is null if the node has stopped, and
   * its error if it has failed.
   */
  end(fault: Error | null): void {
    const { calls } = this;
    const finish = (): void => {
      const events = [...this.withTerm(calls.take()), ...this.heldBack];
      if (events.length > 0) this.next(this.ownTurn(events));
      this.hasEnded = true;
      endWith(fault, this.turns);
    };
    calls.close();
    endWith(fault, this.ended);
    if (calls.pending === 0) withoutContext(finish);
    else withoutContext(() => void calls.whenDrained().then(finish));
  }

  private subscribeReporter(reporter: Observer<RaftEvent>): void {
    const end = (tell: () => void): void => (this.openings === 0 ? tell() : void (this.untold = reporter));
    withoutContext(() =>
      this.events.subscribe({
        next: reporter.next,
        error: (fault: unknown) => end(() => reporter.error(fault)),
        complete: () => end(() => reporter.complete()),
      }),
    );
  }

  /**
   * One more listener. If older listeners lag behind, the new one skips their backlog, so that its first event follows
   * `metrics.value`. A listener that is added inside a handler goes on from the event that is being handled.
   */
  private listenTo(events: Broadcast<RaftEvent>, pace: Pace): Observable<RaftEvent> {
    return new Observable((subscriber) => {
      const known = pace.isLagging ? this.fold.current.seq : 0;
      const subscription = (known === 0 ? events : events.pipe(skipWhile(({ seq }) => seq <= known))).subscribe(
        subscriber,
      );
      this.isHeard.next(events.observed);
      subscription.add(() => this.isHeard.next(events.observed));
    });
  }

  private ownTurn(events: Turn["events"]): Turn {
    const { clock, lateTurnsSince } = this.options;
    // When the node closes, its last turn has its time already.
    const at = this.isClosing ? this.lastAt : Math.min(clock.now(), lateTurnsSince?.() ?? Infinity);
    return this.turnAt((this.lastAt = Math.max(this.lastAt, at)), events);
  }

  /** Both times name the same moment. A dashboard would take any other pair for a jump of the clock. */
  private turnAt(at: number, events: Turn["events"]): Turn {
    const { clock } = this.options;
    return { events, at, wallTime: clock.wallTime() - Math.round(clock.now() - at) };
  }

  /**
   * A pending call ends only once the node's parts have seen the end, and its `CallsEnded` must precede `NodeStopped`.
   * So with such calls, the fold takes `NodeStopped` now, but the event gets its `seq` and its listeners in `end`.
   */
  private publishLast(turn: Turn, stopped: RaftEventBody): void {
    this.isClosing = true;
    this.outbox.flush();
    this.closing.next();
    this.calls.close();
    const events = [...turn.events.slice(0, -1), ...this.withTerm(this.calls.take())];
    if (this.calls.pending === 0) return this.next({ ...turn, events: [...events, stopped] });
    this.heldBack = [stopped];
    if (events.length > 0) this.next({ ...turn, events });
    this.fold.apply(stopped, turn.at, this.fold.current.seq, turn.wallTime);
  }

  private withTerm(reports: readonly Report<EventType>[]): RaftEventBody[] {
    const { term } = this.fold.current;
    return reports.map((report) => ({ term, ...report }));
  }

  private next(turn: Turn): void {
    this.isPublishing = true;
    this.turns.next(turn);
    this.isPublishing = false;
  }

  private reportFailures(): void {
    if (this.isOpen) withoutContext(() => this.next(this.ownTurn([this.failures.take(this.fold.current.term)])));
  }
}

function endWith(fault: Error | null, subject: Pick<Observer<never>, "complete" | "error">): void {
  if (fault === null) subject.complete();
  else subject.error(fault);
}

function foldTurn<F extends Fold>(fold: F, { events, at, wallTime }: Turn): F {
  for (const event of events) fold.apply(event, at, fold.current.seq + 1, wallTime);
  return fold;
}
