import { setImmediate as nextTask, setTimeout as sleep } from "node:timers/promises";
import { shortMessageOf } from "../../lib/cli/terminal.js";

/** The size of a value, and the number of keys, unless a load says otherwise. The peers use the same numbers. */
export const PAYLOAD_BYTES = 256;
export const KEYS = 10_000;

/** What a load consists of. Each program reads the fields that apply to it. */
export interface Workload {
  readonly callers: number;
  readonly keys?: number;
  readonly valueBytes?: number;
  readonly isRead?: boolean;
  readonly isOnFollower?: boolean;
  /** Where the callers of the orders or the rate limiter are. With `spread`, each member has a third of them. */
  readonly place?: "follower" | "remote" | "spread";
  /** Makes each call in a task of its own, as a server does whose calls come from requests. */
  readonly isApart?: boolean;
  /** The callers together begin at most so many calls a second, at even distances. */
  readonly pace?: number;
  /** What a call does, for applications that have a choice. */
  readonly operation?: string;
  /** How many queries of the orders the callers' member follows meanwhile. */
  readonly followedQueries?: number;
  /** Whether each node has a subscriber of its events. */
  readonly isObserved?: boolean;
}

export interface LoadOrder extends Workload {
  /** How long the callers run before their answers count. */
  readonly warmSeconds: number;
  readonly seconds: number;
}

/** The result of a load. */
export interface Load {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** The peers don't report it. */
  readonly slowestMs?: number;
  /** The share of one core that the servers have used meanwhile, in %. Only `withCpuTime` reports it. */
  readonly cpuPercent?: number;
  readonly failures: number;
  /** The message of the last failure. */
  readonly failure: string | null;
}

interface LoopOptions {
  /** Times one call in so many. In memory, reading the clock is a large share of a call. */
  readonly sampleEvery?: number;
  /** Ends the load before its time. */
  readonly signal?: AbortSignal;
  readonly now?: () => number;
}

/**
 * Runs callers that each wait for an answer before the next call. The time that counts begins and ends at an answer,
 * because answers come in batches, and a fixed window would cut one.
 */
export async function closedLoop(
  { callers, warmSeconds, seconds, isApart = false, pace }: LoadOrder,
  call: (caller: number) => Promise<unknown>,
  { sampleEvery = 1, signal, now = () => performance.now() }: LoopOptions = {},
): Promise<Load> {
  const latencies: number[] = [];
  let answers = 0;
  let failures = 0;
  let failure: string | null = null;
  const startedAt = now();
  const warmAt = startedAt + 1000 * warmSeconds;
  let began = warmSeconds === 0 ? { at: warmAt, answers } : null;
  let perSecond = null as number | null;

  const dueAt = (caller: number, round: number, calls: number): number =>
    startedAt + (1000 * (caller + callers * round)) / calls;
  const run = async (caller: number): Promise<void> => {
    for (let count = caller; perSecond === null; count += 1) {
      if (pace !== undefined) await sleep(Math.max(0, dueAt(caller, count - caller, pace) - now()));
      else if (isApart) await nextTask();
      const sentAt = count % sampleEvery === 0 ? now() : null;
      try {
        await call(caller);
        answers += 1;
      } catch (error) {
        failures += 1;
        failure = shortMessageOf(error);
        await sleep(1); // a call that fails at once must not starve the node
      }
      if (sentAt !== null) note(sentAt, now());
    }
  };
  const note = (sentAt: number, at: number): void => {
    if (began === null) {
      if (at >= warmAt) began = { at, answers };
      return;
    }
    latencies.push(at - sentAt);
    if (at >= began.at + 1000 * seconds || signal?.aborted === true)
      perSecond ??= (1000 * (answers - began.answers)) / (at - began.at);
  };
  await Promise.all(Array.from({ length: callers }, (_, caller) => run(caller)));

  return { ...loadOf(perSecond ?? NaN, latencies), failures, failure };
}

/** The result of a load without failures. */
export function loadOf(perSecond: number, latencies: readonly number[]): Load {
  const sorted = Float64Array.from(latencies).sort();
  const at = (share: number): number => sorted[Math.min(Math.floor(sorted.length * share), sorted.length - 1)] ?? NaN;
  return { perSecond, p50Ms: at(0.5), p99Ms: at(0.99), slowestMs: at(1), failures: 0, failure: null };
}

/** The result of loads that ran at the same time. Its p99 is that of the slowest. */
export function together(loads: readonly Load[]): Load {
  const sum = (name: "perSecond" | "failures"): number => loads.reduce((total, load) => total + load[name], 0);
  return {
    perSecond: sum("perSecond"),
    p50Ms: median(loads.map(({ p50Ms }) => p50Ms)),
    p99Ms: Math.max(...loads.map(({ p99Ms }) => p99Ms)),
    failures: sum("failures"),
    failure: loads.find(({ failure }) => failure !== null)?.failure ?? null,
  };
}

export function keyNames(count: number): readonly string[] {
  return Array.from({ length: count }, (_, i) => `key-${String(i).padStart(8, "0")}`);
}

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  const middle = Math.floor(sorted.length / 2);
  return sorted.length % 2 === 1
    ? (sorted[middle] ?? NaN)
    : ((sorted[middle - 1] ?? NaN) + (sorted[middle] ?? NaN)) / 2;
}

/** How long `work` takes, ms. */
export async function timeOf(work: () => unknown): Promise<number> {
  const startedAt = performance.now();
  await work();
  return performance.now() - startedAt;
}

/** Measures several times, one after the other, and returns the median. */
export async function medianOf(times: number, measure: () => Promise<number>): Promise<number> {
  const values: number[] = [];
  while (values.length < times) values.push(await measure());
  return median(values);
}
