import { refuseUnknownOptions } from "../base/check.js";
import { ConfigError } from "../base/errors.js";
import type { Clock } from "../base/ports.js";

export interface VirtualClockOptions {
  /** The wall time when the clock is at 0, in milliseconds since 1970. Default: 1 January 2026, UTC. */
  readonly wallTimeAtStart?: number;
  /**
   * Rounds each timer's due time up to a multiple of this value, so that timers often fire at the same instant.
   * Default 0: no rounding.
   */
  readonly granularityMs?: number;
}

const FIRST_OF_JANUARY_2026 = 1_767_225_600_000;

/**
 * A clock that moves only when you move it. Callbacks that are due at the same instant run in the order in which they
 * were scheduled, so a test runs the same way every time.
 *
 * @example
 * const clock = new VirtualClock();
 * const node = createRaftNode({ …, clock });
 * await clock.advance(1000); // one second passes for the node, at once
 */
export class VirtualClock implements Clock {
  readonly #tasks = new TaskHeap();
  readonly #wallTimeAtStart: number;
  readonly #granularityMs: number;
  #now = 0;
  #order = 0;

  constructor(options: VirtualClockOptions = {}) {
    refuseUnknownOptions(options, ["wallTimeAtStart", "granularityMs"]);
    this.#wallTimeAtStart = options.wallTimeAtStart ?? FIRST_OF_JANUARY_2026;
    this.#granularityMs = options.granularityMs ?? 0;
  }

  now(): number {
    return this.#now;
  }

  wallTime(): number {
    return this.#wallTimeAtStart + this.#now;
  }

  schedule(delayMs: number, callback: () => void): () => void {
    const dueAt = this.#now + Math.max(0, delayMs);
    const granularity = this.#granularityMs;
    return this.#add(granularity === 0 ? dueAt : Math.ceil(dueAt / granularity) * granularity, callback);
  }

  /** Calls `callback` at the current virtual time, after all callbacks that are already due. */
  yield(callback: () => void): void {
    this.#add(this.#now, callback);
  }

  /** The time of the next callback; Infinity if there is none. */
  get nextAt(): number {
    return this.#tasks.first?.dueAt ?? Infinity;
  }

  /**
   * Moves the clock to the time of the next callback and runs the callback. Returns false if there is none. Afterwards,
   * await `settled()`, because the callback may have resolved promises whose handlers have not run yet.
   */
  runNext(): boolean {
    const task = this.#tasks.takeFirst();
    if (task === null) return false;
    this.#now = Math.max(this.#now, task.dueAt);
    task.callback();
    return true;
  }

  /**
   * Moves the clock forward by `ms` milliseconds. Runs every callback that becomes due, and awaits `settled()` after
   * each.
   * @throws {ConfigError} if `ms` is negative or not a finite number.
   */
  async advance(ms: number): Promise<void> {
    if (!Number.isFinite(ms) || ms < 0)
      throw new ConfigError([{ option: "ms", value: ms, allowed: "a finite number from 0" }]);
    const end = this.#now + ms;
    await settled();
    while (this.nextAt <= end) {
      this.runNext();
      await settled();
    }
    this.#now = Math.max(this.#now, end); // a concurrent `advance` may have moved the clock further
  }

  #add(dueAt: number, callback: () => void): () => void {
    const task: Task = { dueAt, order: this.#order++, callback, isCancelled: false };
    this.#tasks.add(task);
    return () => {
      task.isCancelled = true;
    };
  }
}

/** Resolves once all pending promise handlers have run. Does not wait for timers or I/O. */
export function settled(): Promise<void> {
  // `setImmediate` calls back after all microtasks, including those that other microtasks queue.
  return new Promise((resolve) => {
    setImmediate(resolve);
  });
}

interface Task {
  readonly dueAt: number;
  /** A unique number that grows with each task. Tasks that are due at the same time run in this order. */
  readonly order: number;
  readonly callback: () => void;
  isCancelled: boolean;
}

/** A binary heap of tasks, sorted by `dueAt`, then by `order`. A cancelled task is removed when it reaches the top. */
class TaskHeap {
  readonly #tasks: Task[] = [];

  /** The earliest task that is not cancelled, or null. */
  get first(): Task | null {
    while (this.#tasks[0]?.isCancelled === true) this.#removeFirst();
    return this.#tasks[0] ?? null;
  }

  takeFirst(): Task | null {
    const first = this.first;
    if (first !== null) this.#removeFirst();
    return first;
  }

  add(task: Task): void {
    const tasks = this.#tasks;
    let at = tasks.length;
    tasks.push(task);
    while (at > 0) {
      const parent = (at - 1) >> 1;
      const above = tasks[parent] as Task; // parent < at
      if (isBefore(above, task)) break;
      tasks[at] = above;
      at = parent;
    }
    tasks[at] = task;
  }

  #removeFirst(): void {
    const tasks = this.#tasks;
    const last = tasks.pop();
    if (last === undefined || tasks.length === 0) return;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= tasks.length) break;
      const right = tasks[child + 1];
      if (right !== undefined && isBefore(right, tasks[child] as Task)) child += 1; // child < length
      const below = tasks[child] as Task; // child < length
      if (isBefore(last, below)) break;
      tasks[at] = below;
      at = child;
    }
    tasks[at] = last;
  }
}

function isBefore(a: Task, b: Task): boolean {
  return a.dueAt < b.dueAt || (a.dueAt === b.dueAt && a.order < b.order);
}
