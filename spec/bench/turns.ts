import { type Load, type LoadOrder, median, type Workload } from "./load.js";
import type { Stage } from "./stage.js";
import { cpuMs, type Process } from "./usage.js";

export interface Contestant {
  readonly name: string;
  readonly load: (order: LoadOrder) => Promise<Load>;
  /** False for a workload in which it gets no turn. Its figures are then NaN. */
  readonly takes?: (workload: Workload) => boolean;
}

/** The share of a turn that comes before it and doesn't count. */
const RUN_UP = 0.2;

/**
 * Lets V8 compile a contestant. That takes about 5,000 batches, so most of the time goes to a lone caller.
 * @param share of the usual time, for programs that need less
 */
export async function warmUp<C extends Contestant>(stage: Stage, contestant: C, share = 1, most = 1024): Promise<C> {
  stage.progress(`warming up ${contestant.name}`);
  for (const [callers, part] of [
    [most, 0.15],
    [1, 0.65],
    [64, 0.1],
    [most, 0.1],
  ] as const)
    await run(stage, contestant, { callers }, stage.setting.warmUpSeconds * share * part, 0);
  return contestant;
}

/** The `share` of a warm-up for a peer, which only has to fill its caches. */
export const COMPILED = 0.1;

/** Runs one load. The report names calls that failed. */
export async function run(
  { report }: Stage,
  contestant: Contestant,
  workload: Workload,
  seconds: number,
  warmSeconds = RUN_UP * seconds,
): Promise<Load> {
  const load = await contestant.load({ ...workload, seconds, warmSeconds });
  noteFailures(report, contestant.name, load);
  return load;
}

/** Adds the CPU time of `servers` to each load. */
export function withCpuTime(name: string, servers: readonly Process[], load: Contestant["load"]): Contestant {
  return {
    name,
    async load(order) {
      const [usedMs, startedAt] = [cpuMs(servers), performance.now()];
      const result = await load(order);
      return { ...result, cpuPercent: (100 * (cpuMs(servers) - usedMs)) / (performance.now() - startedAt) };
    },
  };
}

export function noteFailures(report: Stage["report"], name: string, { failures, failure }: Load): void {
  if (failures > 0) report.note(`${failures} calls of ${name} failed: ${failure ?? ""}`);
}

/** Runs each workload on each contestant, in short turns, so that a machine that slows down affects them all. */
export async function inTurns(
  stage: Stage,
  contestants: readonly Contestant[],
  workloads: readonly Workload[],
  { rounds, seconds }: Pick<Stage["setting"], "rounds" | "seconds"> = stage.setting,
): Promise<Results> {
  const loads = new Map(contestants.map((contestant) => [contestant, workloads.map((): Load[] => [])]));
  for (let round = 0; round < rounds; round += 1) {
    stage.progress(`round ${round + 1} of ${rounds}`);
    for (const [at, workload] of workloads.entries())
      for (const contestant of rotated(contestants, round))
        if (contestant.takes?.(workload) ?? true)
          loads.get(contestant)?.[at]?.push(await run(stage, contestant, workload, seconds));
  }
  return new Results(loads);
}

/** The order of a round's turns. Each round begins with the next contestant. */
export function rotated<C>(contestants: readonly C[], round: number): C[] {
  const first = round % contestants.length;
  return [...contestants.slice(first), ...contestants.slice(0, first)];
}

type Measure = "perSecond" | "p50Ms" | "p99Ms" | "cpuPercent";

/** The loads of each contestant, by workload and then by round. Each method returns one number for each workload. */
export class Results {
  constructor(private readonly loads: ReadonlyMap<Contestant, readonly (readonly Load[])[]>) {}

  get contestants(): readonly Contestant[] {
    return [...this.loads.keys()];
  }

  medians(contestant: Contestant, measure: Measure = "perSecond"): number[] {
    return this.#values(contestant, measure).map(median);
  }

  /** The median of each round's own ratio. Empty if `other` has been left out. */
  ratios(one: Contestant, other: Contestant | undefined, measure: Measure = "perSecond"): number[] {
    if (other === undefined) return [];
    const below = this.#values(other, measure);
    return this.#values(one, measure).map((rounds, at) =>
      median(rounds.map((value, round) => value / (below[at]?.[round] ?? NaN))),
    );
  }

  #values(contestant: Contestant, measure: Measure): number[][] {
    return (this.loads.get(contestant) ?? []).map((rounds) => rounds.map((load) => load[measure] ?? NaN));
  }
}
