import { setTimeout as sleep } from "node:timers/promises";
import { shortMessageOf } from "../../lib/cli/terminal.js";
import { type Load, loadOf } from "./load.js";

export interface Arrivals {
  /** The mean rate. */
  readonly perSecond: number;
  readonly seconds: number;
}

/** Unlike percentiles, the samples of several processes and rounds can be pooled. */
export interface Samples extends Pick<Load, "failures" | "failure"> {
  /** Of the calls that have succeeded. */
  readonly latenciesMs: readonly number[];
}

export interface Timing {
  readonly now: () => number;
  readonly sleep: (ms: number) => Promise<unknown>;
  readonly random: () => number;
}

const REAL_TIMING: Timing = { now: () => performance.now(), sleep: (ms) => sleep(Math.ceil(ms)), random: Math.random };
/** A timer of Node.js may be so late even in an idle process. */
const TIMER_SLACK_MS = 1.5;

/**
 * Begins calls at random moments (a Poisson process), whether or not earlier ones have ended. If a busy thread begins a
 * call late, that counts as latency, because a request would have waited as long.
 */
export async function openLoop(
  arrivals: Arrivals,
  call: () => Promise<unknown>,
  timing: Timing = REAL_TIMING,
): Promise<Samples> {
  const samples = { latenciesMs: [] as number[], failures: 0, failure: null as string | null };
  const measure = async (arrivedAt: number): Promise<void> => {
    try {
      await call();
      samples.latenciesMs.push(timing.now() - arrivedAt);
    } catch (error) {
      samples.failures += 1;
      samples.failure = shortMessageOf(error);
    }
  };
  const calls: Promise<void>[] = [];
  await atRandomMoments(arrivals, (arrivedAt) => calls.push(measure(arrivedAt)), timing);
  await Promise.all(calls);
  return samples;
}

/** The arrivals of `openLoop`, for a caller that keeps its own samples. Resolves when the last call has begun. */
export async function atRandomMoments(
  { perSecond, seconds }: Arrivals,
  begin: (arrivedAt: number) => unknown,
  { now, sleep, random }: Timing = REAL_TIMING,
): Promise<void> {
  const gapMs = (): number => (-1000 * Math.log(1 - random())) / perSecond;
  const endsAt = now() + 1000 * seconds;
  for (let dueAt = now() + gapMs(); dueAt < endsAt; dueAt += gapMs()) {
    const waitMs = dueAt - now();
    if (waitMs > 0) await sleep(waitMs);
    begin(Math.min(now(), dueAt + TIMER_SLACK_MS));
  }
}

/** The result of all calls that began within `seconds`. A failed call counts as infinitely slow. */
export function pooled(all: readonly Samples[], seconds: number): Load {
  const answered = all.flatMap(({ latenciesMs }) => latenciesMs);
  const failed = all.flatMap(({ failures }) => Array<number>(failures).fill(Infinity));
  const failure = all.find((samples) => samples.failure !== null)?.failure ?? null;
  return { ...loadOf(answered.length / seconds, [...answered, ...failed]), failures: failed.length, failure };
}
