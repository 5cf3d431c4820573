import timers from "node:timers";
import timerPromises from "node:timers/promises";
import type { Counts } from "./costs.js";

/** How long a message between threads takes, or a call of the file system. */
export const HAND_OVER_MS = 0.02;
const STUCK_AFTER_MS = 300_000;
const WALL_TIME_AT_START = Date.UTC(2026, 0);

const { setImmediate: realSetImmediate } = timers;
/** Runs all pending ticks and promise handlers. A turn of the real event loop would add allocations of its own. */
const { _tickCallback: runMicrotasks } = process as unknown as { _tickCallback: () => void };

interface Task {
  readonly dueAt: number;
  readonly run: () => void;
}

/**
 * An event loop in virtual time. It can't use `VirtualClock`, whose B-tree is a dependency of the measured build, and
 * would be counted with it.
 */
export class EventLoop {
  now = 1000;
  /** The next task is the last. */
  readonly #tasks: Task[] = [];

  after(ms: number, run: () => void): Task {
    const task = { dueAt: this.now + ms, run };
    let at = this.#tasks.length;
    for (; at > 0 && (this.#tasks[at - 1] as Task).dueAt <= task.dueAt; at -= 1)
      this.#tasks[at] = this.#tasks[at - 1] as Task;
    return (this.#tasks[at] = task);
  }

  cancel(task: Task): void {
    const at = this.#tasks.lastIndexOf(task);
    if (at >= 0) this.#tasks.splice(at, 1);
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.after(ms, resolve));
  }

  /** Runs tasks until `work` has settled. The real event loop stands still meanwhile. */
  run<T>(work: () => Promise<T>): Promise<T> {
    // Inside a promise handler, `runMicrotasks` would do nothing.
    return new Promise((resolve, reject) =>
      realSetImmediate(() => {
        const deadline = this.now + STUCK_AFTER_MS;
        let isSettled = false;
        work()
          .finally(() => (isSettled = true))
          .then(resolve, reject);
        for (runMicrotasks(); !isSettled; runMicrotasks()) {
          const task = this.#tasks.pop();
          if (task === undefined || task.dueAt > deadline)
            return reject(
              new Error("the cluster is stuck; it may wait for I/O that spec/bench/counted doesn't replace"),
            );
          this.now = task.dueAt;
          task.run();
        }
      }),
    );
  }
}

/** Puts the clocks and timers of this process on the loop. */
export function replaceTimers(loop: EventLoop, counts: Counts): void {
  type Kind = "immediate" | "timeout" | "interval";
  type Callback = (...args: unknown[]) => void;

  class Timer {
    #task: Task;

    constructor(
      private readonly kind: Kind,
      private readonly ms: number,
      private readonly callback: Callback,
      private readonly args: unknown[],
    ) {
      this.#task = loop.after(ms, this.#fire);
    }

    readonly #fire = (): void => {
      if (this.kind !== "immediate") counts.timers += 1;
      if (this.kind === "interval") this.refresh();
      this.callback(...this.args);
    };

    close(): void {
      loop.cancel(this.#task);
    }

    refresh(): this {
      this.close();
      this.#task = loop.after(this.ms, this.#fire);
      return this;
    }

    ref(): this {
      return this;
    }

    unref(): this {
      return this;
    }
  }

  const setter =
    (kind: Kind) =>
    (callback: Callback, ms = 1, ...args: unknown[]): Timer =>
      new Timer(kind, ms > 1 ? ms : 1, callback, args);
  const clear = (timer?: Timer): void => timer?.close();
  for (const target of [globalThis, timers])
    Object.assign(target, {
      setImmediate: (callback: Callback, ...args: unknown[]) => new Timer("immediate", 0, callback, args),
      setTimeout: setter("timeout"),
      setInterval: setter("interval"),
      clearImmediate: clear,
      clearTimeout: clear,
      clearInterval: clear,
    });
  Object.assign(timerPromises, { setTimeout: (ms: number) => loop.sleep(ms).then(() => void (counts.timers += 1)) });
  performance.now = () => loop.now;
  Date.now = () => WALL_TIME_AT_START + Math.floor(loop.now);
}
