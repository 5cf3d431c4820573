/** Prints the MiB that a full table of tiny timers takes, and one of tiny wills. Needs a heap of its own, and --expose-gc. */
import { msgpackCodec } from "../../../lib/index.js";
import { TimerTable } from "../../../lib/store/coordination/timer-table.js";
import { Contexts, TIMER_BYTES } from "../../../lib/store/context.js";

const kept: TimerTable[] = [];

function usedBytes(): number {
  globalThis.gc?.();
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  return heapUsed + arrayBuffers;
}

function fullMibOf(kind: "timers" | "wills"): number {
  const timers = new TimerTable(TIMER_BYTES);
  const contexts = new Contexts<number>(timers, msgpackCodec());
  kept.push(timers);
  const before = usedBytes();
  for (let n = 0; n < 30_000; n += 1) {
    const client = { id: 1 + Math.floor(n / 10), isRenewing: true };
    contexts.run({ now: 1.8e12, seed: 0, user: "", client }, n, "", ({ at, now, whenGone }) =>
      kind === "timers" ? at(`t${n}`, now + n, n) : whenGone(`t${n}`, n),
    );
  }
  return (usedBytes() - before) / timers.fullness / 2 ** 20;
}

process.stdout.write(JSON.stringify([fullMibOf("timers"), fullMibOf("wills")]));
