/** The load of a run is a share of what the cluster can take. On a saturated machine, its checks would time the machine. */
import type { Clock } from "../../../lib/base/ports.js";
import { pause } from "../../../lib/base/waits.js";

/** Calls a second, for each workload. */
export type Rates<Name extends string> = Readonly<Record<Name, number>>;

/** Before the capacity is known. */
const FIRST_CALLS_PER_SECOND = 20;
const WARM_UP_MS = 3000;
const MEASURE_MS = 5000;
const MIN_BURST_CALLS = 10_000;
const BURST_SECONDS = 10;

/** Spaces the calls of all callers of one workload. Calls that a fault has prevented are not made up for. */
export class Pace {
  callsPerSecond = FIRST_CALLS_PER_SECOND;
  answered = 0;
  #nextAt = 0;

  constructor(private readonly clock: Clock) {}

  /** Notes the outcome of a call, and resolves when its caller may make the next one. */
  async after(isAnswered: boolean, signal: AbortSignal): Promise<void> {
    if (isAnswered) this.answered += 1;
    const now = this.clock.now();
    const turnAt = Math.max(now, this.#nextAt);
    this.#nextAt = turnAt + 1000 / this.callsPerSecond;
    if (turnAt > now) await pause(turnAt - now, this.clock, signal);
  }
}

/**
 * Lets all workloads run at once without a pause, and then limits each to a share of the rate that it has reached.
 * @returns those rates.
 * @throws {Error} if a workload has got no answer.
 */
export async function loadToShare<Name extends string>(
  paces: Readonly<Record<Name, Pace>>,
  share: number,
  clock: Clock,
): Promise<Rates<Name>> {
  const all = Object.entries<Pace>(paces);
  for (const [, pace] of all) pace.callsPerSecond = Infinity;
  await pause(WARM_UP_MS, clock);
  for (const [, pace] of all) pace.answered = 0;
  const begunAt = clock.now();
  await pause(MEASURE_MS, clock);
  const seconds = (clock.now() - begunAt) / 1000;

  const capacity: Record<string, number> = {};
  for (const [name, pace] of all) {
    if (pace.answered === 0) throw new Error(`can't measure the capacity: no call of "${name}" was answered in time`);
    capacity[name] = pace.answered / seconds;
    pace.callsPerSecond = (share * pace.answered) / seconds;
  }
  return capacity as Rates<Name>;
}

/** How many actions each member dispatches at once. That is at least the work of ten seconds at the measured rate. */
export function burstCalls(capacityPerSecond: number): number {
  return Math.max(MIN_BURST_CALLS, Math.ceil(BURST_SECONDS * capacityPerSecond));
}
