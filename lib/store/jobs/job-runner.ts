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
import { type AsyncContext, bindContext, currentContext } from "../../base/async-context.js";
import { bindSubscriber, inSubscriberContext, subscribeIn } from "../../base/context-operators.js";
import { JobError } from "../../base/errors.js";
import { classify, isLazyWork, iterate, runLazyWork, teardownOf } from "./job-result.js";
import type { JobReporting, JobSettings } from "./job-settings.js";
import { isAbort, RunReport } from "./run-report.js";

/** A job that runs whenever this process leads, or holds a lock. It ends when its node or store stops or fails. */
export interface Job {
  /**
   * Ends the job in this process for good, and aborts its signal. Resolves once the current run has ended. Don't await it
   * inside the job, which would then wait for itself. Never rejects. A node keeps its leadership, but a lock is released.
   */
  stop(): Promise<void>;
}

/** The right to run a job: a leadership, or a lock. `G` describes one tenure of that right. */
export interface RightToRun<G> {
  /**
   * Emits a tenure when it begins, and null when it ends.
   * @param runEnded resolves once no run is at work.
   */
  tenures(runEnded: () => Promise<void>): Observable<G | null>;
  /** Looks at the right as it is now. If it has ended, `tenures` emits null before this call returns. */
  check(): void;
  /** Resolves once the right is given back, after the last subscriber of `tenures` has left. Never rejects. */
  ended(): Promise<void>;
}

/** If the next run or `stop` has waited this long for an aborted run to end, `onError` receives a `JobError`. */
const STUCK_MS = 10_000;

/** One subscription to a job, and the runs that it causes. */
interface Owner<T> {
  readonly subscription: Subscription;
  readonly context: AsyncContext;
  readonly runs: Observable<T>;
}

/**
 * Starts and ends the runs of one job. A run is one call of the job. A job is "async" if it works without a subscriber:
 * it returns a promise or a teardown, or an iterator that the runner reads.
 */
export class JobRunner<T, G extends { readonly fencingToken: number }> implements Job {
  readonly values: Observable<T>;
  /** All runs begin and end in the async context in which the job was created. */
  private readonly context = currentContext();
  private readonly tenures: Observable<G | null>;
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
    private readonly right: RightToRun<G>,
    private readonly job: (context: G & { readonly signal: AbortSignal }) => ObservableInput<T> | TeardownLogic,
    private readonly settings: JobSettings,
    /** Names the runs in events. Missing for a schedule, which reports its slots instead. */
    private readonly reporting: JobReporting = { name: "", outbox: undefined },
  ) {
    this.tenures = right.tenures(() => this.whenIdle()).pipe(inSubscriberContext, subscribeIn(this.context));
    this.values = new Observable((subscriber) => {
      this.wasSubscribed = true;
      // The values of a job's Observable may be the actions of visitors, so they keep the context of their emitter.
      this.runsFor(subscriber).subscribe(bindSubscriber(subscriber, () => this.asyncRuns.value !== null));
      this.ownSubscription.unsubscribe();
    });
    // An async job must run even without a subscriber, and the only way to tell whether a job is async is to call it.
    // So start the job in a microtask, unless the caller has subscribed by then.
    void Promise.resolve().then(() => {
      if (this.wasSubscribed) return;
      // The error is that of a run, or of the node. Both have their events.
      this.ownSubscription.add(this.runsFor(this.ownSubscription).subscribe({ error: settings.callOnError }));
    });
  }

  async stop(): Promise<void> {
    this.context.runInAsyncScope(() => this.stopped.next());
    if (this.running !== null) {
      const warning = this.warnIfStuck("can't stop", new Subscription());
      await this.whenIdle();
      warning.unsubscribe();
    }
    await this.right.ended();
  }

  /** A run that ends may leave an async teardown, which becomes `running` in turn. */
  private async whenIdle(): Promise<void> {
    do await this.running;
    while (this.running !== null);
  }

  /**
   * Returns the values of the job for one subscription. Each subscription starts its own runs until the job turns out
   * to be async. From then on, all subscriptions share one stream of runs (`asyncRuns`): the stream in which this
   * happened.
   */
  private runsFor(subscription: Subscription): Observable<T> {
    const context = currentContext();
    const runs: Observable<T> = this.tenures.pipe(
      switchMap((tenure) =>
        tenure === null
          ? EMPTY
          : new Observable<T>((subscriber) => this.start({ subscription, context, runs }, tenure, subscriber)),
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

  /** Runs the job as soon as the previous run has ended. `subscriber` closes when the tenure ends. */
  private start(owner: Owner<T>, tenure: G, subscriber: Subscriber<T>): void {
    subscriber.add(() => this.reporting.health?.endProblem());
    if (this.running === null) return this.run(owner, tenure, subscriber, 0);
    const warning = this.warnIfStuck("can't start", subscriber);
    void this.whenIdle().then(() => {
      warning.unsubscribe();
      this.run(owner, tenure, subscriber, 0);
    });
  }

  /** @param failures the number of runs that have failed in a row. */
  private run(owner: Owner<T>, tenure: G, subscriber: Subscriber<T>, failures: number): void {
    this.right.check();
    if (subscriber.closed) return;
    const { clock, retryDelayMs, maxRetryDelayMs, streak } = this.settings;
    const controller = new AbortController();
    const abort = new Subscription(bindContext(() => controller.abort()));
    subscriber.add(abort);
    const startedAt = clock.now();
    const { name, outbox, health } = this.reporting;
    health?.beginProbation(clock);
    const ids = { name, slot: null, attempt: (streak?.failures ?? failures) + 1, token: tenure.fencingToken };
    const run = new RunReport(outbox, clock, ids, controller.signal);
    const report = (error: unknown): void => {
      if (isAbort(error, controller.signal)) return;
      // `JobEnded` has the error, unless the runs have no events.
      if (outbox === undefined) this.settings.report(error);
      else this.settings.callOnError(error);
    };
    const retry = (error: unknown): void => {
      run.fail(error);
      report(error);
      abort.unsubscribe();
      if (subscriber.closed) return;
      health?.noteFailure();
      const inARow = streak?.noteFailure() ?? (clock.now() - startedAt > maxRetryDelayMs ? 1 : failures + 1);
      this.after(retryDelayMs(inARow), subscriber, () => this.run(owner, tenure, subscriber, inARow));
    };
    const succeed = (): void => {
      run.end();
      health?.noteSuccess();
    };
    // The next run waits for an async teardown.
    const endOnAbort = (end: () => unknown): void =>
      abort.add(
        bindContext(() => this.runAsync(owner, run.endsWith(new Promise((resolve) => resolve(end()))), noop, report)),
      );

    try {
      const result = classify<T>(this.job({ ...tenure, signal: controller.signal }));
      const emit = (value: T): void => subscriber.next(value);
      if (result.kind !== "observable" && result.kind !== "values") run.start(); // these wait for a subscriber
      if (result.kind === "nothing") return abort.add(() => run.end()); // the job just watches its signal
      if (result.kind === "unknown") return this.refuseResult(subscriber, run);
      const finish = (value: T): void => {
        if (isLazyWork(value)) {
          // The work may emit at once, and a subscriber may react with `stop`. By then it must count as `running`.
          const work = Promise.resolve().then(() => runLazyWork(value, controller.signal, (each) => emit(each as T)));
          return this.runAsync(owner, work, succeed, retry);
        }
        const teardown = teardownOf(value);
        if (teardown === null) succeed();
        else endOnAbort(teardown);
        emit(value);
      };
      if (result.kind === "promise") return this.runAsync(owner, result.promise, finish, retry);
      if (result.kind === "iterator" && (!this.wasSubscribed || this.asyncRuns.value !== null))
        return this.runAsync(owner, iterate(result.iterable, controller.signal, emit), succeed, retry);
      if (result.kind === "teardown") {
        this.shareRuns(owner);
        return endOnAbort(result.end);
      }
      this.ownSubscription.unsubscribe();
      // End this run as soon as the subscription that started it ends. Otherwise two runs could overlap: if the job's
      // Observable errors, a downstream `retry()` resubscribes at once, before the `share` in `runsFor` has ended the
      // failed run.
      if (this.asyncRuns.value === null) owner.subscription.add(subscriber);
      // The tenure may have ended during the call of the job.
      if (this.wasSubscribed && !subscriber.closed)
        result.values.pipe(run.following(), subscribeIn(owner.context)).subscribe(subscriber);
      else if (result.kind === "iterator") run.end("aborted");
    } catch (error) {
      run.fail(error);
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
  private refuseResult(subscriber: Subscriber<T>, run: RunReport): void {
    const message =
      "the job has returned a value that can't end its work, so it does not run again; return a promise, an Observable, a Subscription, a function that ends the work, or nothing";
    const error = new JobError("badResult", message);
    run.fail(error);
    if (subscriber.closed) this.settings.callOnError(error);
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
        this.context.runInAsyncScope(callback);
      }),
    );
    lifetime.add(timer);
    return timer;
  }
}
