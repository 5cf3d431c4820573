import type { Performance } from "node:perf_hooks";
import type nodeTimers from "node:timers";
import { builtinModule } from "../../base/builtin-module.js";
import { MAX_TIMER_MS } from "../../base/call.js";
import { type Clock, systemClock } from "../../base/ports.js";

/**
 * The clock of a node with files and TCP. A test's fake timers don't reach it. Disks, peers and threads run in real
 * time anyway, and a callback that fake timers have dropped would leave the node stuck for good.
 *
 * Some fake timers replace the functions of `node:timers` too. So this file must be loaded together with rxraft, and
 * not only when the first node opens. For that reason it must also load in a browser.
 */
export const realClock: Clock = /* @__PURE__ */ clockOfPresentTimers();

function clockOfPresentTimers(): Clock {
  const timers = builtinModule("node:timers") as typeof nodeTimers | undefined;
  if (timers === undefined) return systemClock;
  const { setImmediate, setTimeout, clearTimeout } = timers;
  const { performance } = builtinModule("node:perf_hooks") as { readonly performance: Performance };
  return Object.freeze({
    now: performance.now.bind(performance),
    wallTime: () => Date.now(),
    schedule(delayMs: number, callback: () => void) {
      const timer = setTimeout(callback, Math.min(Math.max(0, Math.ceil(delayMs)), MAX_TIMER_MS));
      return () => clearTimeout(timer);
    },
    yield: (callback: () => void) => void setImmediate(callback),
  });
}
