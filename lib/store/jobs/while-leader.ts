import {
  BehaviorSubject,
  concat,
  defer,
  EMPTY,
  filter,
  noop,
  Observable,
  type ObservableInput,
  ReplaySubject,
  share,
  type Subscriber,
  Subscription,
  switchMap,
  takeUntil,
  type TeardownLogic,
} from "rxjs";
import { MAX_TIMER_MS } from "../../base/call.js";
import { type Checked, checked, collectProblems, nodeOf, type NodeOrStore, rule, whole } from "../../base/check.js";
import { type ConfigProblem, JobError, ProposalIndeterminateError } from "../../base/errors.js";
import { type Clock, systemClock } from "../../base/ports.js";
import { guardedJob } from "../../events/guard.js";
import { internalsOf } from "../../events/internals.js";
import { type ActiveLeadership, activeLeadership, checkLease } from "../../events/leadership.js";
import type { ObservedNode } from "../../events/operators.js";
import { classify, isSubscription, iterate } from "./job-result.js";

/** The argument of a job. */
export interface JobContext extends ActiveLeadership {
  /**
   * Aborts when this run must end: the leadership or the lease has ended, the run has failed, or the job is stopped.
   */
  readonly signal: AbortSignal;
}

export interface JobOptions {
  /**
   * Receives the errors that an async job throws, even after its signal has aborted. An error that only reports the
   * abort, such as `signal.reason`, is left out. If the job has no subscriber, `onError` also receives the node's fatal
   * error. Default: `console.error`.
   */
  readonly onError?: (error: unknown) => unknown;
  /** The pause after an error, ms. It doubles with each further error. Default 1 000. */
  readonly retryDelayMs?: number;
  /** The longest pause after an error, ms. Default 60 000, or `retryDelayMs` if that is longer. */
  readonly maxRetryDelayMs?: number;
  /** The source of time, for tests. Default `systemClock`. */
  readonly clock?: Clock;
}

/** A job that runs whenever this node leads. It ends when the node stops or fails. */
export interface Job {
  /**
   * Ends the job on this node for good, and aborts its signal. Resolves once the current run has ended. Don't await it
   * inside the job, which would then wait for itself. Never rejects. The node keeps its leadership.
   */
  stop(): Promise<void>;
}

/**
 * Runs a job on the leader only. The job starts once all of these hold:
 * - This node is the leader, and has committed an entry of its own term.
 * - Its lease is valid.
 * - Its state machine has applied all commands of earlier leaders.
 *
 * The job is told to end (`x` in the picture) as soon as the leadership or the lease ends. This happens before another
 * leader can be established, unless this process was paused or its clock is too slow. To be safe in these two cases,
 * external systems must check `fencingToken`.
 *
 *     leadership  ──┤ term 3 ├────────┤ term 7 ├──
 *     job           ├─a──b──x         ├─a──b──x
 *
 * The job starts again with each new leadership, and when a lease becomes valid again in the same term.
 *
 * - **A job that returns a promise** needs no subscriber. Its `signal` tells it to end. The next run on this node waits
 *   until the promise has settled. A rejection goes to `onError`, and the job starts again after a pause. If the promise
 *   resolves with a Subscription, the end of the run unsubscribes it.
 * - **A job that returns an Observable** needs a subscriber, and ends by unsubscription. If the job's Observable
 *   errors, so does the stream that `whileLeader` returns. Without a subscriber, `whileLeader` may still call `job`
 *   once, to see whether it returns a promise, but does not subscribe to the Observable.
 * - **A generator** runs like an Observable job if it has a subscriber, and otherwise like a job that returns a promise.
 * - **A job that returns a Subscription or a function** needs no subscriber. It ends by `unsubscribe`, or by a call of
 *   the function.
 * - Any other result, except nothing at all, ends the job for good with a `JobError`.
 *
 * @returns the values of the job. An Observable job runs separately for each subscriber. A job that returns a promise
 * is shared by all subscribers, and ends when the last subscriber leaves. The stream completes when the node or the job
 * is stopped, and errors if the node fails.
 * @throws {ConfigError} if an argument is wrong.
 * @example
 * whileLeader(node, async ({ signal, fencingToken }) => {
 *   for await (const order of queue.consume({ signal })) await ship(order, fencingToken);
 * });
 * @example
 * whileLeader(node, () => interval(1000)).subscribe({ next: console.log, error: console.error });
 * @see `onSchedule` for a job that runs at fixed times.
 */
export function whileLeader<T>(
  node: NodeOrStore<ObservedNode>,
  job: (context: JobContext) => ObservableInput<T> | TeardownLogic,
  options: JobOptions = {},
): Observable<T> & Job {
  const settings = checked(options, JOB_OPTIONS, jobProblems(node, job));
  const observed = nodeOf(node, "events");
  const runner = new JobRunner(observed, job, jobSettings("the job of whileLeader", settings));
  return Object.assign(guardedJob(runner.values, internalsOf(observed.metrics)?.failures), {
    stop: () => runner.stop(),
  });
}

/** If the next run or `stop` has waited this long for an aborted run to end, `onError` receives a `JobError`. */
const STUCK_MS = 10_000;

/** One subscription to a job, and the runs that it causes. */
interface Owner<T> {
  readonly subscription: Subscription;
  readonly runs: Observable<T>;
}

/**
 * Starts and ends the runs of one job. A run is one call of the job. A job is "async" if it works without a subscriber:
 * it returns a promise or a teardown, or an iterator that the runner reads.
 */
export class JobRunner<T> implements Job {
  readonly values: Observable<T>;
  private readonly stopped = new ReplaySubject<void>(1);
  /** True once `values` has had a subscriber. */
  private wasSubscribed = false;
  /**
   * The runner's own subscription, which runs the job if `values` has no subscriber. It ends when `values` gets a
   * subscriber or the job returns an Observable.
   */
  private readonly ownSubscription = new Subscription();
  /** The runs that all subscribers share. Null until the job has turned out to be async. */
  private readonly asyncRuns = new BehaviorSubject<Observable<T> | null>(null);
  /** Resolves when the promise of the current run has settled. Null if no promise is pending. */
  private running: Promise<void> | null = null;

  constructor(
    private readonly node: ObservedNode,
    private readonly job: (context: JobContext) => ObservableInput<T> | TeardownLogic,
    private readonly settings: JobSettings,
  ) {
    this.values = new Observable((subscriber) => {
      this.wasSubscribed = true;
      this.runsFor(subscriber).subscribe(subscriber);
      this.ownSubscription.unsubscribe();
    });
    // An async job must run even without a subscriber, and the only way to tell whether a job is async is to call it.
    // So start the job in a microtask, unless the caller has subscribed by then.
    void Promise.resolve().then(() => {
      if (this.wasSubscribed) return;
      this.ownSubscription.add(this.runsFor(this.ownSubscription).subscribe({ error: settings.report }));
    });
  }

  async stop(): Promise<void> {
    this.stopped.next();
    if (this.running === null) return;
    const warning = this.warnIfStuck("can't stop", new Subscription());
    await this.running;
    warning.unsubscribe();
  }

  /**
   * Returns the values of the job for one subscription. Each subscription starts its own runs until the job turns out
   * to be async. From then on, all subscriptions share one stream of runs (`asyncRuns`): the stream in which this
   * happened.
   */
  private runsFor(subscription: Subscription): Observable<T> {
    const runs: Observable<T> = activeLeadership(this.node).pipe(
      switchMap((leadership) =>
        leadership === null
          ? EMPTY
          : new Observable<T>((subscriber) => this.start({ subscription, runs }, leadership, subscriber)),
      ),
      takeUntil(this.stopped),
      share(),
    );
    const replacement = (): Observable<T> | null => (this.asyncRuns.value === runs ? null : this.asyncRuns.value);
    const replaced = this.asyncRuns.pipe(filter(() => replacement() !== null));
    return concat(
      runs.pipe(takeUntil(replaced)),
      defer(() => replacement() ?? EMPTY),
    );
  }

  /** Runs the job as soon as the previous run has ended. `subscriber` closes when the leadership ends. */
  private start(owner: Owner<T>, leadership: ActiveLeadership, subscriber: Subscriber<T>): void {
    if (this.running === null) return this.run(owner, leadership, subscriber, 0);
    const warning = this.warnIfStuck("can't start", subscriber);
    void this.running.then(() => {
      warning.unsubscribe();
      this.run(owner, leadership, subscriber, 0);
    });
  }

  /** @param failures the number of runs that have failed in a row. */
  private run(owner: Owner<T>, leadership: ActiveLeadership, subscriber: Subscriber<T>, failures: number): void {
    checkLease(this.node);
    if (subscriber.closed) return;
    const { clock, report, retryDelayMs, maxRetryDelayMs } = this.settings;
    const controller = new AbortController();
    const abort = new Subscription(() => controller.abort());
    subscriber.add(abort);
    const startedAt = clock.now();
    const retry = (error: unknown): void => {
      if (!isAbort(error, controller.signal)) report(error);
      abort.unsubscribe();
      const inARow = clock.now() - startedAt > maxRetryDelayMs ? 1 : failures + 1;
      this.after(retryDelayMs(inARow), subscriber, () => this.run(owner, leadership, subscriber, inARow));
    };
    // The next run waits for an async teardown.
    const endOnAbort = (end: () => unknown): void =>
      abort.add(() => this.runAsync(owner, new Promise((resolve) => resolve(end())), noop, report));

    try {
      const result = classify<T>(this.job({ ...leadership, signal: controller.signal }));
      const emit = (value: T): void => subscriber.next(value);
      if (result.kind === "nothing") return; // the job just watches its signal
      if (result.kind === "unknown") return this.refuseResult(subscriber);
      const finish = (value: T): void => {
        if (isSubscription(value)) endOnAbort(() => value.unsubscribe());
        emit(value);
      };
      if (result.kind === "promise") return this.runAsync(owner, result.promise, finish, retry);
      if (result.kind === "iterator" && (!this.wasSubscribed || this.asyncRuns.value !== null))
        return this.runAsync(owner, iterate(result.iterable, controller.signal, emit), noop, retry);
      if (result.kind === "teardown") {
        this.shareRuns(owner);
        return endOnAbort(result.end);
      }
      this.ownSubscription.unsubscribe();
      // End this run as soon as the subscription that started it ends. Otherwise two runs could overlap: if the job's
      // Observable errors, a downstream `retry()` resubscribes at once, before the `share` in `runsFor` has ended the
      // failed run.
      if (this.asyncRuns.value === null) owner.subscription.add(subscriber);
      // The leadership may have ended during the call of the job.
      if (this.wasSubscribed && !subscriber.closed) result.values.subscribe(subscriber);
    } catch (error) {
      if (this.wasSubscribed && !subscriber.closed) subscriber.error(error);
      else retry(error);
    }
  }

  private runAsync<V>(
    owner: Owner<T>,
    work: PromiseLike<V>,
    onValue: (value: V) => void,
    onError: (error: unknown) => void,
  ): void {
    this.running = Promise.resolve(work)
      .finally(() => (this.running = null))
      .then(onValue, onError);
    this.shareRuns(owner);
  }

  private shareRuns(owner: Owner<T>): void {
    if (this.asyncRuns.value === null) this.asyncRuns.next(owner.runs);
  }

  /** The job may have begun work that nothing can end, such as an interval. A second run would double this work. */
  private refuseResult(subscriber: Subscriber<T>): void {
    const message =
      "the job has returned a value that can't end its work, so it does not run again; return a promise, an Observable, a Subscription, a function that ends the work, or nothing";
    const error = new JobError("badResult", message);
    if (subscriber.closed) this.settings.report(error);
    else subscriber.error(error);
    this.stopped.next();
  }

  private warnIfStuck(problem: string, lifetime: Subscription): Subscription {
    return this.after(STUCK_MS, lifetime, () => {
      const message = `the job ${problem}, because its previous run has ignored the abort for ${STUCK_MS} ms; end the job when its signal aborts`;
      this.settings.report(new JobError("stuck", message));
    });
  }

  /** Calls `callback` after a delay, unless `lifetime` or the returned subscription ends first. */
  private after(delayMs: number, lifetime: Subscription, callback: () => void): Subscription {
    const timer: Subscription = new Subscription(
      this.settings.clock.schedule(delayMs, () => {
        timer.unsubscribe();
        callback();
      }),
    );
    lifetime.add(timer);
    return timer;
  }
}

/**
 * True if `error` only reports that `signal` has aborted. `fetch` throws `signal.reason` itself, while Node.js modules
 * throw an `AbortError` with that reason as its `cause`. An aborted `dispatch` or `propose` throws a
 * `ProposalIndeterminateError` if its command may be in the log.
 */
export function isAbort(error: unknown, signal: AbortSignal): boolean {
  if (!signal.aborted) return false;
  if (error instanceof ProposalIndeterminateError) return error.reason === "aborted" && error.cause === signal.reason;
  const { name, cause } = (error ?? {}) as Partial<Error>;
  return error === signal.reason || (name === "AbortError" && cause === signal.reason);
}

/** The options of a job, with their defaults. */
export interface JobSettings {
  readonly clock: Clock;
  readonly maxRetryDelayMs: number;
  /** Returns the pause after this number of failures in a row. */
  readonly retryDelayMs: (failures: number) => number;
  /** Passes an error to `onError`. Never throws. */
  readonly report: (error: unknown) => void;
}

/** @param title names the job in errors that are printed to the console. */
export function jobSettings(title: string, options: Checked<typeof JOB_OPTIONS>): JobSettings {
  // eslint-disable-next-line no-console -- an error must not vanish, and throwing it would end the process
  const print = (...errors: unknown[]): void => console.error(`rxraft: error in ${title}:`, ...errors);
  const { onError = print, clock, retryDelayMs } = options;
  const { maxRetryDelayMs = Math.max(60_000, retryDelayMs) } = options;
  return {
    clock,
    maxRetryDelayMs,
    retryDelayMs: (failures) => Math.min(retryDelayMs * 2 ** (failures - 1), maxRetryDelayMs),
    report(error) {
      new Promise((resolve) => resolve(onError(error))).catch((own: unknown) =>
        print(error, "onError failed too:", own),
      );
    },
  };
}

export const JOB_OPTIONS = {
  onError: rule<JobOptions["onError"]>("a function", (value) => typeof value === "function", undefined),
  retryDelayMs: whole({ min: 1, max: MAX_TIMER_MS }, 1_000),
  maxRetryDelayMs: whole({ min: 1, max: MAX_TIMER_MS }, undefined),
  clock: rule("a Clock, such as the clock of a test cluster", (value) => "schedule" in Object(value), systemClock),
};

/** Checks the arguments that `whileLeader` and `onSchedule` have in common. */
export function jobProblems(node: NodeOrStore<ObservedNode>, job: unknown): ConfigProblem[] {
  const problems: ConfigProblem[] = [];
  collectProblems(problems, () => nodeOf(node, "events"));
  if (typeof job !== "function") problems.push({ option: "job", value: job, allowed: "a function" });
  return problems;
}
