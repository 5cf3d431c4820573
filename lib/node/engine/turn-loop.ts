import { emptyContext } from "../../base/async-context.js";
import { steadyWallTime } from "../../base/calendar.js";
import type { Clock } from "../../base/ports.js";
import type { RaftEventBody } from "../../core/events.js";
import type { RaftCore } from "../../core/raft.js";
import type { CoreStatus } from "../../core/state.js";
import type { Input, TurnOutput } from "../../core/turn.js";
import type { Turn } from "../../events/stream.js";

/** A record of one turn. */
export interface ObservedTurn {
  readonly now: number;
  readonly inputs: readonly Input[];
  readonly output: TurnOutput;
  /**
   * The events that the turn published, in order: first the events of the core, then the events that the node added.
   */
  readonly events: readonly RaftEventBody[];
  /** The monotonic time of the next turn if no input arrives earlier. */
  readonly wakeAt: number;
  readonly status: () => CoreStatus;
}

/** Called at the end of every turn, so it must be quick. An exception stops the node. */
export type TurnObserver = (turn: ObservedTurn) => void;

/**
 * An input, or a function that creates the input when the turn begins. A batch of proposals is queued as a function,
 * because more proposals can join it until the turn begins.
 */
type QueuedInput = Input | (() => Input);

interface TurnLoopOptions {
  readonly core: RaftCore;
  readonly clock: Clock;
  /** Called at the end of every turn, with its events, if any. */
  readonly publish: (turn: Turn) => void;
  readonly observer: TurnObserver | undefined;
  /** If a timer is late by at least this many ms, the loop reports `EventLoopStalled`. */
  readonly stallThresholdMs: number;
  /** Carries out the core's output: starts writes, sends messages and settles calls. */
  readonly carryOut: (output: TurnOutput, now: number) => void;
  /** Stops the node. Called after an exception in a turn. */
  readonly fail: (operation: string, error: unknown) => void;
}

/**
 * While a node has work, it pauses after this many ms, so that I/O and timers can run. A pause costs about 1 µs. Each
 * node counts its own time, so several nodes in one thread can together block the thread for longer.
 */
export const MAX_BUSY_MS = 2;

/**
 * If the wall clock jumps ahead of the monotonic clock by this many ms, the loop assumes that the computer was
 * suspended. Smaller jumps are noise: the wall clock counts whole ms, and is not read at the same instant as the
 * monotonic clock.
 */
const MIN_SUSPENSION_MS = 5;

/** `SETTLED.then(f)` runs `f` in the next microtask, like `queueMicrotask`, at a third of the cost. */
const SETTLED = Promise.resolve();

/**
 * Queues the inputs of a node and processes them in turns. A turn passes all queued inputs to the core and carries out
 * the core's output. Then it publishes the turn's events. Inputs that arrive during a
 * turn wait for the next turn, so turns are never nested.
 */
export class TurnLoop {
  /** The monotonic time at which `noticeSuspension` last noticed a suspension. */
  suspendedAt = -Infinity;
  /** The smallest value of `wallTime() - now()` since `suspendedAt`. A suspension makes this difference jump up. */
  private wallOffsetMs = Infinity;
  private phase: "idle" | "scheduled" | "running" | "closed" = "idle";
  private queue: QueuedInput[] = [];
  private reports: RaftEventBody[] = [];
  /** True if the queue has an urgent input: one from `enqueue`, not from `enqueueLazily`. */
  private isTurnDue = false;
  /** True if `planLazyTurn` has planned a turn, which begins once pending I/O has run. */
  private isLazyTurnPlanned = false;
  /** A turn serves all callers, whoever has caused it. */
  private readonly context = emptyContext();
  private lastYieldAt: number;
  private timerAt = Infinity;
  private cancelTimer: () => void = () => undefined;

  constructor(private readonly options: TurnLoopOptions) {
    this.lastYieldAt = options.clock.now();
  }

  /** Queues an input for the next turn, which begins soon, but never synchronously. */
  enqueue(input: QueuedInput): void {
    this.queue.push(input);
    this.isTurnDue = true;
    this.schedule();
  }

  /**
   * Queues an input that is not urgent. The input does not start a turn at once, but joins the next turn that runs
   * anyway. If the input is still queued after pending I/O has run, it gets a turn of its own. When one caller proposes
   * commands one at a time, this saves a quarter of all turns.
   */
  enqueueLazily(input: Input): void {
    this.queue.push(input);
    this.planLazyTurn();
  }

  /** Queues an input that has no effect of its own, and so needs no turn. It precedes whatever causes the next one. */
  enqueueForNextTurn(input: QueuedInput): void {
    this.queue.push(input);
  }

  /**
   * Queues an event that does not come from the core. It is published at the end of the current turn, or of the next
   * turn if none is running.
   */
  report(event: RaftEventBody): void {
    this.reports.push(event);
    this.schedule();
  }

  /**
   * Publishes the queued reports now. A turn has the core's events first, so call this before an input whose event must
   * follow a report. It has no effect inside a turn.
   */
  publishReports(): void {
    if (this.reports.length > 0) this.run();
  }

  /**
   * Runs one turn, then further turns while there is work. Once `MAX_BUSY_MS` have passed since the last pause for I/O,
   * it schedules the remaining work for later.
   */
  run(now = this.options.clock.now()): void {
    if (this.phase === "running" || this.phase === "closed") return;
    this.context.runInAsyncScope(this.runTurns, undefined, now);
  }

  private readonly runTurns = (now: number): void => {
    this.phase = "running";
    try {
      do {
        this.turn(now);
        if (!this.hasWork()) break;
        now = this.options.clock.now();
      } while (now - this.lastYieldAt < MAX_BUSY_MS);
    } catch (error) {
      this.options.fail("turn", error);
    }
    if (this.isClosed()) return;
    this.phase = "idle";
    this.armTimer();
    if (this.hasWork()) this.schedule();
    else this.planLazyTurn();
  };

  /** Runs turns until the queue is empty, without a time limit. Called before the node stops. */
  finish(): void {
    while (this.phase !== "running" && (this.hasWork() || this.queue.length > 0)) this.run();
  }

  /** Ends the loop: no further turn runs, and queued inputs are dropped. */
  close(): void {
    this.phase = "closed";
    this.cancelTimer();
    this.queue = [];
  }

  /**
   * Removes and returns the events that `report` has queued. `Engine.end` calls this method to publish the last events,
   * because no turn runs after `close`.
   */
  takeReports(): readonly RaftEventBody[] {
    const reports = this.reports;
    this.reports = [];
    return reports;
  }

  /**
   * Checks whether the computer was suspended. If so, puts the input `suspended` at the front of the queue, so that a
   * leader shortens its lease before it serves a read. The monotonic clock may stand still during a suspension, so the
   * sign of a suspension is that the wall clock has jumped ahead of the monotonic clock. Setting the wall clock forward
   * looks the same, and also counts as a suspension.
   */
  noticeSuspension(now: number, wallTime = this.options.clock.wallTime(), isSecondLook = false): void {
    const { core, clock, stallThresholdMs } = this.options;
    const offsetMs = steadyWallTime(clock, wallTime) - now;
    const ms = offsetMs - this.wallOffsetMs;
    if (ms < 0) this.wallOffsetMs = offsetMs;
    if (ms < MIN_SUSPENSION_MS) return;
    // A busy machine may have held this thread between the two readings. A suspension also shows in a second pair.
    if (!isSecondLook) return this.noticeSuspension(clock.now(), clock.wallTime(), true);
    this.wallOffsetMs = offsetMs;
    this.suspendedAt = now;
    this.queue.unshift({ type: "suspended", ms });
    if (ms >= stallThresholdMs) this.report({ type: "EventLoopStalled", term: core.term, stalledMs: ms });
  }

  private turn(now: number): void {
    const { core, clock, publish, observer, carryOut } = this.options;
    const wallTime = clock.wallTime();
    this.noticeSuspension(now, wallTime);
    const inputs = this.queue.map((queued) => (typeof queued === "function" ? queued() : queued));
    this.queue = [];
    this.isTurnDue = false;
    const output = core.turn(now, inputs);
    try {
      carryOut(output, now);
    } catch (error) {
      // The node will fail, but the core's state has already changed. So `Engine.end` must publish these events.
      this.reports.unshift(...output.events);
      throw error;
    }
    const published = this.reports.length === 0 ? output.events : [...output.events, ...this.takeReports()];
    publish({ events: published, at: now, wallTime });
    observer?.({ now, inputs, output, events: published, wakeAt: core.wakeAt, status: () => core.status() });
  }

  private schedule(): void {
    if (this.phase !== "idle") return;
    this.phase = "scheduled";
    void SETTLED.then(this.runOrYield);
  }

  private planLazyTurn(): void {
    if (this.queue.length === 0 || this.isLazyTurnPlanned || this.phase !== "idle") return;
    this.isLazyTurnPlanned = true;
    this.options.clock.yield(() => {
      this.isLazyTurnPlanned = false;
      if (this.queue.length > 0) this.schedule();
    });
  }

  /**
   * Runs the next turns. First pauses for I/O if `MAX_BUSY_MS` have passed since the last pause. Without these pauses,
   * an application that awaits one call after another would keep the thread in microtasks, and I/O would never run.
   */
  private readonly runOrYield = (): void => {
    const { clock } = this.options;
    const now = clock.now();
    if (now - this.lastYieldAt < MAX_BUSY_MS) this.run(now);
    else
      clock.yield(() => {
        this.lastYieldAt = clock.now();
        this.run(this.lastYieldAt);
      });
  };

  private hasWork(): boolean {
    return !this.isClosed() && (this.isTurnDue || this.reports.length > 0);
  }

  /**
   * This is a method because `this.phase === "closed"` would not compile after the turns in `run`. TypeScript assumes
   * there that `phase` is still "running", although a turn can close the loop.
   */
  private isClosed(): boolean {
    return this.phase === "closed";
  }

  /**
   * Makes sure that a turn runs at `core.wakeAt` or earlier. Sets a new timer only if the current one would fire too
   * late. A timer that fires too early costs only one empty turn, which is cheaper than setting a new timer in every
   * turn.
   */
  private armTimer(): void {
    const { core, clock } = this.options;
    const { wakeAt } = core;
    if (wakeAt >= this.timerAt || wakeAt === Infinity) return;
    this.cancelTimer();
    this.timerAt = wakeAt;
    this.cancelTimer = clock.schedule(wakeAt - clock.now(), () => this.onTimer());
  }

  private onTimer(): void {
    const { core, clock, stallThresholdMs } = this.options;
    const now = clock.now();
    const lateMs = now - this.timerAt;
    this.timerAt = Infinity;
    if (lateMs >= stallThresholdMs) this.reports.push({ type: "EventLoopStalled", term: core.term, stalledMs: lateMs });
    if (this.phase === "scheduled") return; // a turn is already scheduled, and does the timer's work
    this.lastYieldAt = now;
    this.run(now);
  }
}
