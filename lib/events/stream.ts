import { BehaviorSubject, concat, defer, map, Observable, of, scan, skipWhile } from "rxjs";
import type { Clock } from "../base/ports.js";
import { Broadcast } from "../base/subjects.js";
import type { RaftEvent, RaftEventBody } from "../core/events.js";
import { ListenerFailures } from "./failures.js";
import { CurrentValue, guarded } from "./guard.js";
import { MetricsFold } from "./metrics-fold.js";
import { initialMetrics, type LiveValue, type RaftMetrics } from "./metrics.js";
import { type Pace, UNPACED } from "./pace.js";
import { observerOf, type Reporter } from "./reporter.js";
import { type EventSource, stamp } from "./stamp.js";

/** What a node did in one step: it took all inputs that had arrived, and these events resulted. */
export interface Turn {
  readonly events: readonly RaftEventBody[];
  /** The time of the turn, in monotonic ms. */
  readonly at: number;
  /** The time of the turn, in ms since 1970. Default: now. */
  readonly wallTime?: number;
}

export interface EventStreamOptions extends EventSource {
  readonly clock: Pick<Clock, "wallTime">;
  readonly reporter?: Reporter | undefined;
  readonly onUnhandledError?: ((error: unknown) => void) | undefined;
  /** Default: listeners get each turn at once, however long they take. */
  readonly pace?: Pace;
}

/**
 * Everything that can be seen of a node derives from its turns:
 *
 *     turns ─┬─ scan ──► BehaviorSubject ──► metrics
 *            └─ stamp ─► Subject ──────────► the reporter, then the subscribers of `events`
 *
 * The upper branch is subscribed first, so the metrics include an event before any listener receives it. The fold is
 * mutable, because an immutable one makes a proposal 2.6 times as expensive. Frozen metrics and event objects are built
 * only for a reader.
 */
export class EventStream {
  readonly events: Observable<RaftEvent>;
  readonly metrics: LiveValue<RaftMetrics>;
  /** The fold of all events so far. */
  readonly fold: MetricsFold;
  /** Emits `fold` after each turn, at once. For the node's own parts. */
  readonly folds: Observable<MetricsFold>;
  /** Emits after each turn, once the listeners that don't lag have had it. For the node's own parts. */
  readonly published = new Broadcast<void>();
  /** Like `folds`, but at the listeners' pace. Even after the end, a subscriber first gets the last value. */
  readonly shown: Observable<MetricsFold>;
  /** True while there is a reporter or a subscriber of `events`. */
  readonly isHeard = new BehaviorSubject(false);
  readonly failures: ListenerFailures;

  private readonly turns = new Broadcast<Turn>();
  private lastAt = 0;
  private hasEnded = false;

  constructor(options: EventStreamOptions) {
    const { nodeId, runId, reporter, onUnhandledError, pace = UNPACED } = options;
    const fold = new MetricsFold(initialMetrics(nodeId, runId));
    const folds = new BehaviorSubject(fold);
    const events = new Broadcast<RaftEvent>();

    this.turns.pipe(scan(foldTurn, fold)).subscribe(folds);
    this.turns.pipe(stamp(options, fold, events), pace.each()).subscribe(events);

    this.fold = fold;
    this.folds = folds;
    this.shown = defer(() => (this.hasEnded ? concat(of(fold), folds) : folds.pipe(pace.latest())));
    this.failures = new ListenerFailures(onUnhandledError, () => this.reportFailures());
    this.metrics = new CurrentValue(this.shown.pipe(map(snapshotOf)), () => fold.snapshot(), this.failures);
    this.events = guarded(this.listenTo(events, pace), this.failures);

    const observer = observerOf(reporter);
    if (observer !== null) this.events.subscribe(observer);
  }

  publish(turn: Turn): void {
    if (turn.events.length === 0) return;
    this.lastAt = turn.at;
    this.turns.next(turn);
    this.published.next();
    this.failures.noteTurn();
  }

  /** Ends all streams after the last turn. `fault` is null if the node has stopped, and its error if it has failed. */
  end(fault: Error | null): void {
    this.hasEnded = true;
    if (fault === null) this.turns.complete();
    else this.turns.error(fault);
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

  private reportFailures(): void {
    const { runningState, term } = this.fold.current;
    if (runningState === "running") this.turns.next({ events: [this.failures.take(term)], at: this.lastAt });
  }
}

function foldTurn(fold: MetricsFold, { events, at }: Turn): MetricsFold {
  for (const event of events) fold.apply(event, at, fold.current.seq + 1);
  return fold;
}

function snapshotOf(fold: MetricsFold): RaftMetrics {
  return fold.snapshot();
}
