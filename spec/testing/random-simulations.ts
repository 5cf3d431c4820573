import { MEMBERSHIP_OPERATION_NAMES } from "../../lib/testing/simulation/operators.js";
import type { SimulationOptions } from "../system/simulation/simulate.js";
import type { Plan } from "../system/simulation/plan.js";

export const CHURN: Partial<Plan> = {
  operations: [...MEMBERSHIP_OPERATION_NAMES, "retirement", "transfer"],
  operationGapMs: [5, 150],
  spareServers: 3,
};

/** The kinds of random simulations. The long tests run many seeds of each kind. */
export const RANDOM_SIMULATIONS = {
  "faults of every kind": {},
  "membership changes": { turns: 1000, plan: CHURN },
  "sessions of a key-value store": { turns: 1000, plan: { workload: "key-value", roamingClients: 2 } },
  "locks and remote stores": {
    nodes: 3,
    turns: 600,
    plan: { workload: "store", clockRates: [0.96, 1.04], clockJumpMs: [0, 1] },
  },
  "locks under long queues": {
    nodes: 3,
    turns: 1500,
    plan: { workload: "store", clockRates: [0.96, 1.04], clockJumpMs: [0, 1], faultGapMs: [0, 3000] },
  },
  "corrupt disks": { turns: 800, plan: { faults: ["bit rot", "partition", "crash"], faultGapMs: [50, 500] } },
  "subscribers that block the thread or propose within an event": {
    turns: 500,
    plan: { faults: ["slow subscriber", "calling subscriber"], faultGapMs: [20, 200] },
  },
} as const satisfies Record<string, Omit<SimulationOptions, "seed">>;
