import { type PerformanceEntry, PerformanceObserver } from "node:perf_hooks";
import type { StateMachine } from "../../lib/index.js";

/** The size of a command or a value in every measurement. */
const PAYLOAD_BYTES = 256;
export const PAYLOAD = new Uint8Array(PAYLOAD_BYTES).fill("v".charCodeAt(0));

/** The result of a load. */
export interface Load {
  readonly perSecond: number;
  readonly p99Ms: number;
}

/**
 * Runs a number of callers for some seconds. Each caller waits for its answer before it makes the next call. A warm-up
 * of half that time comes first and does not count. Rejects if a call fails.
 */
export async function closedLoop(callers: number, seconds: number, call: () => Promise<unknown>): Promise<Load> {
  await callFor(callers, seconds / 2, call);
  const startedAt = performance.now();
  const latencies = await callFor(callers, seconds, call);
  const elapsedMs = performance.now() - startedAt;
  const sorted = Float64Array.from(latencies).sort();
  return { perSecond: (sorted.length * 1000) / elapsedMs, p99Ms: sorted[Math.floor(sorted.length * 0.99)] ?? NaN };
}

/** Returns how long each call took, in milliseconds. */
async function callFor(callers: number, seconds: number, call: () => Promise<unknown>): Promise<readonly number[]> {
  const latencies: number[] = [];
  const endsAt = performance.now() + seconds * 1000;
  const run = async (): Promise<void> => {
    for (let sentAt = performance.now(); sentAt < endsAt;) {
      await call();
      const answeredAt = performance.now();
      latencies.push(answeredAt - sentAt);
      sentAt = answeredAt;
    }
  };
  await Promise.all(Array.from({ length: callers }, run));
  return latencies;
}

/** One measured number. */
export interface Figure {
  readonly name: string;
  readonly value: number;
  readonly unit: "/s" | "ms" | "µs" | "MiB" | "×";
}

export function loadFigures(name: string, { perSecond, p99Ms }: Load): Figure[] {
  return [
    { name, value: perSecond, unit: "/s" },
    { name: `${name}, p99`, value: p99Ms, unit: "ms" },
  ];
}

/** `1 caller`, `64 callers`. */
export function countOf(count: number, what: string): string {
  return `${count} ${what}${count === 1 ? "" : "s"}`;
}

/** A state machine without a state, so that only consensus is measured. */
export function idleMachine(): StateMachine<Uint8Array, undefined> {
  return {
    apply: (batch) => new Array<undefined>(batch.length).fill(undefined),
    async *snapshot(): AsyncGenerator<Uint8Array> {
      // There is no state to write.
    },
    restore: () => Promise.resolve(),
    reset: () => undefined,
  };
}

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = Math.floor(sorted.length / 2);
  return sorted.length % 2 === 1
    ? (sorted[middle] ?? NaN)
    : ((sorted[middle - 1] ?? NaN) + (sorted[middle] ?? NaN)) / 2;
}

/** The longest time between two turns of the event loop, without garbage collection, until the promise is settled. */
export async function longestStepDuring(work: Promise<unknown>): Promise<number> {
  const collections: PerformanceEntry[] = [];
  const observer = new PerformanceObserver((list) => collections.push(...list.getEntries()));
  observer.observe({ entryTypes: ["gc"] });
  const steps: { readonly from: number; readonly to: number }[] = [];
  let isDone = false;
  const done = work.finally(() => (isDone = true));
  for (let from = performance.now(); !isDone;) {
    await new Promise(setImmediate);
    const to = performance.now();
    if (to - from > 1) steps.push({ from, to });
    from = to;
  }
  await done;
  await new Promise((resolve) => setTimeout(resolve, 10)); // the observer receives a garbage collection one turn later
  observer.disconnect();
  const collecting = ({ from, to }: (typeof steps)[number]): number =>
    collections.reduce(
      (sum, { startTime, duration }) => (startTime >= from && startTime < to ? sum + duration : sum),
      0,
    );
  return Math.max(0, ...steps.map((step) => step.to - step.from - collecting(step)));
}
