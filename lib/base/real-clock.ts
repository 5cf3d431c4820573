/**
 * The time of a node with files and TCP. A test's fake timers don't reach it. Disks, peers and threads run in real time
 * anyway, and a callback that fake timers have dropped would leave the node stuck for good.
 *
 * Some fake timers replace the functions of `node:timers` too. So this file must be loaded together with rxraft, and
 * not only when the first node opens. For that reason it must also load in a browser.
 */
import { builtinModule } from "./builtin-module.js";
import { MAX_TIMER_MS } from "./call.js";
import { type Clock, systemClock } from "./ports.js";

export type Timers = Pick<typeof globalThis, `${"set" | "clear"}${"Timeout" | "Immediate" | "Interval"}`>;

/** The first timer functions that were real. If rxraft is loaded under fake ones, they come with a later call. */
export const realTimers: () => Timers = /* @__PURE__ */ keepRealTimers();

export const realClock: Clock = /* @__PURE__ */ createRealClock();

/** Like `realClock`, but its timers don't keep the process alive. */
export const backgroundClock: Pick<Clock, "schedule"> = {
  schedule(delayMs, callback) {
    const { setTimeout, clearTimeout } = realTimers();
    const timer = setTimeout(callback, delayMs).unref();
    return () => clearTimeout(timer);
  },
};

/** The fakes of Sinon, Jest and Vitest have a `clock`. Those of `node:test` are bound private methods. */
export function isFake(timer: { readonly name: string } | undefined): boolean {
  return timer !== undefined && ("clock" in timer || timer.name.startsWith("bound #"));
}

function keepRealTimers(): () => Timers {
  const source = (builtinModule("node:timers") ?? globalThis) as Timers;
  const { setTimeout, clearTimeout, setImmediate, clearImmediate, setInterval, clearInterval } = source;
  const kept = { setTimeout, clearTimeout, setImmediate, clearImmediate, setInterval, clearInterval };
  let fakes = (Object.keys(kept) as (keyof Timers)[]).filter((name) => isFake(kept[name]));
  return () => {
    if (fakes.length === 0) return kept;
    for (const name of fakes) Object.assign(kept, { [name]: source[name] });
    fakes = fakes.filter((name) => isFake(kept[name]));
    return kept;
  };
}

function createRealClock(): Clock {
  const hooks = builtinModule("node:perf_hooks") as Pick<typeof globalThis, "performance"> | undefined;
  if (hooks === undefined) return systemClock;
  return Object.freeze({
    now: hooks.performance.now.bind(hooks.performance),
    wallTime: () => Date.now(),
    schedule(delayMs: number, callback: () => void) {
      const { setTimeout, clearTimeout } = realTimers();
      const timer = setTimeout(callback, Math.min(Math.max(0, Math.ceil(delayMs)), MAX_TIMER_MS));
      return () => clearTimeout(timer);
    },
    yield: (callback: () => void) => void realTimers().setImmediate(callback),
  });
}
