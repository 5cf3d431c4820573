/** Runs the simulator of `rxraft/testing` with rxraft's own machines, databases and stores. */
import { type ShrinkOptions, shrinkWith } from "../../../lib/testing/shrink.js";
import {
  runSimulation,
  type SimulationOptions as MachineOptions,
  type SimulationResult,
} from "../../../lib/testing/simulate.js";
import type { SimulatedCluster } from "../../../lib/testing/simulated-cluster.js";
import { Dice, type Range } from "../../../lib/testing/simulation/plan.js";
import type { Workload } from "../../../lib/testing/simulation/workload.js";
import { watchForAlarms } from "./invariants/alarms.js";
import { MACHINES } from "./machines.js";
import { type Plan, workloadPlanOf } from "./plan.js";
import { ServerDatabase } from "./server-database.js";
import { Stores } from "./stores/stores.js";

export interface SimulationOptions extends Omit<MachineOptions, "machine" | "plan"> {
  readonly plan?: Partial<Plan>;
  /** Gets the cluster before the servers start, to watch it or to break it on purpose. */
  readonly tamper?: (cluster: SimulatedCluster) => void;
}

export async function simulate(options: SimulationOptions): Promise<SimulationResult> {
  const { tamper, ...others } = options;
  const { seed } = options;
  const plan = { ...workloadPlanOf(seed), ...options.plan };
  const {
    workload: name,
    databaseShare,
    lacksInitial,
    hasWrongReducer,
    hasTimers,
    hasQueries,
    hasPipes,
    lateReadMs,
    ...rest
  } = plan;
  const hasStores = name === "store";
  let stores = null as Stores | null;
  const workload: Workload = {
    databaseOf(server) {
      // A simulated database replays its past with the current program, which a migration of a reducer would notice.
      if (hasStores && server.cluster.plan.hasRollouts === true) return null;
      return new Dice(seed, `state of ${server.id}`).chance(databaseShare) ? new ServerDatabase(server) : null;
    },
    storesOf(cluster) {
      if (hasStores) stores = new Stores(cluster, { lacksInitial, hasWrongReducer, hasTimers, hasQueries, hasPipes });
      return stores;
    },
    prepare(cluster) {
      tamper?.(cluster);
      if (lateReadMs !== undefined) delayReads(cluster, lateReadMs);
    },
    observeRun(run) {
      watchForAlarms(run, stores?.wrongReducer ?? null);
    },
  };
  const ofCluster = { ...rest, toleratesBusyLeader: hasStores && hasTimers };
  try {
    return await runSimulation({ ...others, plan: ofCluster, machine: MACHINES[name] }, options, workload);
  } finally {
    stores?.close();
  }
}

function delayReads({ seed, network, faults }: SimulatedCluster, delayMs: Range): void {
  const dice = new Dice(seed, "late reads");
  network.intercept((_from, _to, message) => {
    const isRead = message.type === "forwardRequest" && message.operation === "readIndex";
    return isRead && !faults.isOver && dice.chance(0.5) ? { delayMs: dice.between(delayMs) } : "deliver";
  });
}

export function shrink(
  options: SimulationOptions,
  limits: ShrinkOptions = {},
): ReturnType<typeof shrinkWith<SimulationOptions>> {
  return shrinkWith(simulate, options, limits);
}
