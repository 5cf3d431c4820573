import { concat, isObservable, Observable, Subscription } from "rxjs";
import { type Applied, type CallOptions, MAX_TIMER_MS } from "../../base/call.js";
import { anything, checked, nodeOf, type NodeOrStore, whole } from "../../base/check.js";
import { ConfigError, JobError } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import { internalsOf } from "../../events/internals.js";
import { checkLease } from "../../events/leadership.js";
import type { ServerMetrics } from "../../events/metrics.js";
import { aborted, type ObservedNode } from "../../events/operators.js";
import { Retrier } from "../retry.js";
import {
  isScheduleName,
  MAX_NAME_LENGTH,
  type ScheduleCommand,
  type ScheduleProgress,
} from "../sessions/schedule-table.js";
import type { SessionResult } from "../sessions/session-command.js";
import { classify, completion, isSubscription, iterate } from "./job-result.js";
import { Slots } from "./slots.js";
import {
  isAbort,
  type Job,
  JOB_OPTIONS,
  type JobContext,
  type JobOptions,
  jobProblems,
  JobRunner,
  type JobSettings,
  jobSettings,
} from "./while-leader.js";

/** The node of a replicated store, or a node whose state machine was created with `withSessions`. */
export interface ScheduleNode extends ObservedNode {
  readonly propose: (command: ScheduleCommand, options?: CallOptions) => Promise<Applied<SessionResult<unknown>>>;
  /** Tells a schedule of a new leader. Default: `metrics`. */
  readonly serverMetrics?: Observable<ServerMetrics>;
  /**
   * The names of this node's schedules, if the node keeps them itself; null if its state machine has no sessions.
   * @internal
   */
  readonly scheduleNames?: Set<string> | null;
}

/** The argument of a scheduled job. */
export interface SlotContext extends JobContext {
  /**
   * The planned time of this run, called its slot. It is the same in every attempt, so it can serve as an idempotency
   * key.
   */
  readonly slot: Date;
  /** The number of this attempt at the slot, from 1. Attempts on other nodes count too. */
  readonly attempt: number;
}

export interface ScheduleOptions extends JobOptions {
  /** The schedule's key in the replicated state, 1 to 200 characters. Default: the expression. */
  readonly name?: string;
  /** The IANA time zone of the expression, such as `Europe/Berlin`. Default `UTC`, not the machine's zone. */
  readonly timeZone?: string;
  /** A slot is given up after this many failed or interrupted attempts. With 1, no slot starts twice. Default 5. */
  readonly maxAttempts?: number;
  /**
   * How late a slot may start, in ms. A slot that is later than this is skipped if the time of the next slot has also
   * come. May be Infinity. Default 60 000.
   */
  readonly catchUpMs?: number;
  /**
   * If a new leader finds an unfinished slot, it gives the former leader this many ms to finish the slot. If the slot
   * is still unfinished then, the new leader runs it again. Default 5 000.
   */
  readonly handoverMs?: number;
}

const OPTIONS = {
  ...JOB_OPTIONS,
  name: anything(undefined), // `onSchedule` checks these two, together with the expression
  timeZone: anything(undefined),
  maxAttempts: whole({ min: 1, max: Infinity }, 5),
  catchUpMs: whole({ min: 0, max: Infinity }, 60_000),
  handoverMs: whole({ min: 0, max: MAX_TIMER_MS }, 5_000),
};

/**
 * Runs a job on a cron schedule. Call this function on every node; only the leader runs the job. Each scheduled time is
 * called a slot. The leader records the start of a slot in the replicated state, runs the job, and records that the
 * slot is finished. Slots run in order, one at a time. A finished slot never runs again.
 *
 * A slot runs again if its job throws, or if the leader fails before recording the slot as finished. If the job returns
 * normally, the slot counts as finished, even if the signal has aborted. To leave the slot unfinished, the job must
 * throw, for example by calling `signal.throwIfAborted()`. `onError` receives the errors of the job, and a `JobError`
 * when slots are skipped or given up, when a run has kept the next slot waiting for a minute, or when the time zone is
 * ambiguous or the expression has no time in the future.
 *
 * A run lasts until the promise, Observable, generator or Subscription that the job returns has ended. If the job returns
 * a function, the slot is finished at once, and the function is called before the next run or when the leadership ends.
 *
 * @param expression five fields from minute to weekday, optionally preceded by a field for seconds.
 * @throws {ConfigError} if an argument is wrong, the state machine has no sessions, or the name is in use on this node.
 * @example
 * onSchedule(store, '0 3 * * *', ({ slot, signal }) => sendReport(slot, signal), { name: 'report' });
 */
export function onSchedule(
  source: NodeOrStore<ScheduleNode>,
  expression: string,
  job: (context: SlotContext) => unknown,
  options: ScheduleOptions = {},
): Job {
  const { name = expression, timeZone = "UTC" } = options ?? {}; // `checked` refuses null
  const slots = new Slots(expression, timeZone);
  const problems = jobProblems(source, job);
  if (!isScheduleName(name))
    problems.push({ option: "name", value: name, allowed: `1 to ${MAX_NAME_LENGTH} characters` });
  const given = checked(options, OPTIONS, problems);
  const node = nodeOf(source, "events");
  const releaseName = reserveName(node, name);
  const settings = { ...given, ...jobSettings(`the schedule "${name}"`, given), name };
  const schedule = new Schedule(node, slots, job, settings);
  const runner = new JobRunner(node, (context) => schedule.lead(context), settings);
  // Reported after this call has returned, so that `onError` can stop the job.
  for (const doubt of slots.doubts(settings.clock.wallTime()))
    queueMicrotask(() => settings.report(new JobError("doubtful", `the schedule "${name}" ${doubt}`)));
  let stopped: Promise<void> | undefined;
  return { stop: () => (stopped ??= runner.stop().then(releaseName)) };
}

/** The names of a node's schedules are kept on the node, where every copy of the package finds them. */
const NAMES = Symbol.for("rxraft.scheduleNames");

/**
 * Reserves a name on this node, and returns a function that releases it. Names must be unique, or two schedules would
 * share one progress record and both run each slot.
 */
function reserveName(node: ScheduleNode & { [NAMES]?: Set<string> }, name: string): () => void {
  const names =
    internalsOf(node.metrics)?.hasSessions === true ? (node[NAMES] ??= new Set()) : (node.scheduleNames ?? null);
  if (names === null) throw noSessionsError(node);
  if (names.has(name))
    throw new ConfigError([{ option: "name", value: name, allowed: "a name that no other schedule of this node has" }]);
  names.add(name);
  return () => void names.delete(name);
}

function noSessionsError(node: ScheduleNode): ConfigError {
  const allowed = "a store, or a node whose state machine was created with withSessions";
  return new ConfigError([{ option: "node", value: node.metrics.value.nodeId, allowed }]);
}

type Settings = JobSettings & Required<Pick<ScheduleOptions, "name" | "maxAttempts" | "catchUpMs" | "handoverMs">>;

/** A waiting schedule reads the wall clock this often, because the clock may be adjusted during the wait. */
const CLOCK_CHECK_MS = 10_000;
/** If the last finished slot is more than this far in the future, the schedule reports that a clock is wrong. */
const MAX_CLOCK_DIFFERENCE_MS = 60_000;
/** The first pause before a new leader looks again whether the former leader has finished its slot. */
const LOOK_AGAIN_MS = 100;
/** The time limit of the first attempt to record a command. */
const ATTEMPT_MS = 5_000;
/** A node that has lost its leadership gives up recording a slot as finished after trying for this long. */
const FINISH_MS = 5_000;
/** If a run has kept the next slot waiting for this long, `onError` receives a `JobError`. */
const OVERRUN_MS = 60_000;

/** One schedule on one node. */
class Schedule {
  private readonly createdAt: number;
  private readonly retrier: Retrier;
  /** The last slot whose job has returned on this node. The cluster may not have recorded it as finished yet. */
  private completedSlot: number | null = null;
  /** Ends the work of the last run, if the job has returned a function for this. */
  private teardown: (() => unknown) | null = null;
  /** Resolves when the last call of a teardown has ended. */
  private tornDown: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly node: ScheduleNode,
    private readonly slots: Slots,
    private readonly job: (context: SlotContext) => unknown,
    private readonly settings: Settings,
  ) {
    const { metrics, serverMetrics = metrics } = node;
    this.retrier = new Retrier({ metrics, serverMetrics }, settings.clock, ATTEMPT_MS);
    this.createdAt = Math.floor(settings.clock.wallTime());
  }

  /** Runs slots while this node leads, until the signal aborts. */
  async lead(context: JobContext): Promise<void> {
    // The work must end with the lease, but `runSlots` may go on recording the end of a slot for seconds.
    context.signal.addEventListener("abort", () => void this.tearDown());
    try {
      await this.runSlots(context);
    } finally {
      await this.tearDown();
    }
  }

  private async runSlots(context: JobContext): Promise<void> {
    const { signal } = context;
    let progress = await this.takeOver(signal);
    while (!signal.aborted) {
      const { slot, attempt } = progress; // `attempt` is 0 if no slot is unfinished
      if (attempt === 0) progress = await this.run(await this.nextSlot(slot, signal), 1, context);
      else if (slot === this.completedSlot) progress = await this.finish(slot, signal);
      else if (attempt < this.settings.maxAttempts) progress = await this.run(slot, attempt + 1, context);
      else {
        this.report(
          "gaveUp",
          `gives up the slot ${iso(slot)}: attempt ${attempt} has failed or was interrupted; check whether its work is done`,
        );
        progress = await this.finish(slot, signal);
      }
    }
  }

  /**
   * Reads the schedule's progress from the replicated state. If a slot is unfinished, gives the former leader
   * `handoverMs` to finish it.
   */
  private async takeOver(signal: AbortSignal): Promise<ScheduleProgress> {
    const { clock, name, handoverMs } = this.settings;
    const deadline = clock.now() + handoverMs;
    for (let pauseMs = LOOK_AGAIN_MS; ; pauseMs *= 2) {
      const progress = await this.record({ type: "openSchedule", name, slot: this.createdAt }, signal);
      if (progress.attempt === 0 || progress.slot === this.completedSlot || clock.now() >= deadline) return progress;
      await this.pause(Math.min(pauseMs, deadline - clock.now()), signal);
    }
  }

  /** Waits until a slot after `finished` is due, and returns that slot. */
  private async nextSlot(finished: number, signal: AbortSignal): Promise<number> {
    const { clock, catchUpMs } = this.settings;
    if (finished > clock.wallTime() + MAX_CLOCK_DIFFERENCE_MS)
      this.report(
        "clock",
        `waits, because its recorded progress is at ${iso(finished)}, which is in the future; correct the clocks, or give the schedule a new name`,
      );
    const first = this.slots.after(finished);
    while (clock.wallTime() < first) await this.pause(Math.min(first - clock.wallTime(), CLOCK_CHECK_MS), signal);
    const slot = this.slots.due(first, Math.floor(clock.wallTime()), catchUpMs);
    if (slot > first)
      this.report(
        "skipped",
        `skips from ${iso(first)} to ${iso(slot)}, because the earlier slots are more than ${catchUpMs} ms late; raise catchUpMs to run such slots`,
      );
    return slot;
  }

  /** Makes one attempt at a slot. */
  private async run(slot: number, attempt: number, context: JobContext): Promise<ScheduleProgress> {
    const { name, maxAttempts, report, retryDelayMs } = this.settings;
    const { signal, term } = context;
    await this.tearDown();
    const progress = await this.record({ type: "startSlot", name, slot, attempt, term }, signal);
    checkLease(this.node); // another job may have blocked the thread since the slot was recorded
    if (signal.aborted || progress.slot !== slot || progress.attempt !== attempt || progress.term !== term)
      return progress;
    try {
      await this.callJob({ ...context, slot: new Date(slot), attempt });
    } catch (error) {
      if (!isAbort(error, signal)) report(error);
      if (attempt < maxAttempts) await this.pause(retryDelayMs(attempt), signal);
      return progress;
    }
    this.completedSlot = slot;
    return await this.finish(slot, signal);
  }

  /**
   * Calls the job with a new signal for each attempt. `context.signal` lasts as long as the leadership, so abort
   * listeners that the job adds would pile up on it.
   */
  private async callJob(context: SlotContext): Promise<void> {
    const controller = new AbortController();
    const warning = this.warnIfOverrunning(context.slot.getTime());
    const abort = (): void => {
      warning.unsubscribe();
      controller.abort(context.signal.reason);
    };
    context.signal.addEventListener("abort", abort);
    try {
      await this.endOf(this.job({ ...context, signal: controller.signal }), controller.signal);
    } catch (error) {
      abort();
      throw error;
    } finally {
      warning.unsubscribe();
      context.signal.removeEventListener("abort", abort);
    }
  }

  /** Waits for the work that the job has returned. A result that stands for no work, such as a number, is ignored. */
  private async endOf(returned: unknown, signal: AbortSignal): Promise<void> {
    const result = classify(returned);
    if (result.kind === "promise") {
      const value = await result.promise;
      if (isObservable(value) || isSubscription(value)) await this.endOf(value, signal);
    } else if (result.kind === "observable") await completion(result.values, signal);
    else if (result.kind === "iterator") await iterate(result.iterable, signal);
    else if (result.kind === "teardown") {
      const { end, onEnded } = result;
      if (onEnded !== null)
        await completion(new Observable((subscriber) => onEnded(() => subscriber.complete())), signal).finally(end);
      // A function that needs arguments is no teardown, but the return value of a chainable call.
      else if (end.length === 0) this.teardown = end;
      if (signal.aborted) void this.tearDown();
    }
  }

  /** Never rejects. */
  private tearDown(): Promise<unknown> {
    const { teardown } = this;
    this.teardown = null;
    if (teardown !== null) this.tornDown = new Promise((resolve) => resolve(teardown())).catch(this.settings.report);
    return this.tornDown;
  }

  /** The run is not aborted: only the job knows whether its work can be abandoned. */
  private warnIfOverrunning(slot: number): Subscription {
    const now = this.settings.clock.wallTime();
    const delayMs = Math.ceil(Math.min(this.slots.after(now) - now + OVERRUN_MS, MAX_TIMER_MS));
    const text = `is stuck: the run for ${iso(slot)} has not ended after ${delayMs} ms, and later slots wait for it; give the job's calls a time limit`;
    return new Subscription(this.settings.clock.schedule(delayMs, () => this.report("stuck", text)));
  }

  /**
   * Records the end of a slot. Keeps trying for a while even if the signal aborts, so that the next leader does not
   * repeat the slot.
   */
  private async finish(slot: number, signal: AbortSignal): Promise<ScheduleProgress> {
    const { name } = this.settings;
    const givingUp = new AbortController();
    const watch = concat(this.delay(FINISH_MS), aborted(signal)).subscribe({ error: () => givingUp.abort() });
    try {
      return await this.record({ type: "finishSlot", name, slot }, givingUp.signal);
    } catch (error) {
      if (!givingUp.signal.aborted && this.node.metrics.value.runningState === "running") throw error;
      const message = `the schedule "${name}" could not record the end of the slot ${iso(slot)}, so the slot may run again: the node has stopped or can't reach a leader`;
      throw new JobError("unrecorded", message);
    } finally {
      watch.unsubscribe();
    }
  }

  /** Proposes a command until it is applied, or the signal aborts. */
  private async record(command: ScheduleCommand, signal: AbortSignal): Promise<ScheduleProgress> {
    const limits: Limits = { operation: "schedule", deadline: Infinity, timeoutMs: Infinity, signal };
    const { result } = await this.retrier.retry((attempt) => this.node.propose(command, attempt), limits);
    if (result.value?.type !== "schedule") throw noSessionsError(this.node);
    return result.value;
  }

  /** @throws the signal's reason. */
  private pause(delayMs: number, signal: AbortSignal): Promise<void> {
    return completion(this.delay(delayMs), signal);
  }

  /** Completes after `delayMs`. */
  private delay(delayMs: number): Observable<never> {
    return new Observable((subscriber) => this.settings.clock.schedule(delayMs, () => subscriber.complete()));
  }

  private report(reason: JobError["reason"], text: string): void {
    this.settings.report(new JobError(reason, `the schedule "${this.settings.name}" ${text}`));
  }
}

function iso(time: number): string {
  return new Date(time).toISOString();
}
