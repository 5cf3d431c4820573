import { performance } from "node:perf_hooks";
import timers from "node:timers";
import { MAX_TIMER_MS } from "../../base/call.js";
import type { Clock } from "../../base/ports.js";

const { setImmediate, setTimeout, clearTimeout } = timers;
const now = performance.now.bind(performance);

/**
 * The clock of a node with files and TCP. A test's fake timers don't reach it. Disks, peers and threads run in real
 * time anyway, and a callback that fake timers have dropped would leave the node stuck for good.
 */
export const realClock: Clock = Object.freeze({
  now,
  wallTime: () => Date.now(),
  schedule(delayMs: number, callback: () => void) {
    const timer = setTimeout(callback, Math.min(Math.max(0, Math.ceil(delayMs)), MAX_TIMER_MS));
    return () => clearTimeout(timer);
  },
  yield: (callback: () => void) => void setImmediate(callback),
});
