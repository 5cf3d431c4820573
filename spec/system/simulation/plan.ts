import { Dice, planOf, type Range, type SimulationPlan, suitsStores } from "../../../lib/testing/simulation/plan.js";

/** What runs on the servers. The seed decides each field that a test leaves out. */
export interface WorkloadPlan {
  /**
   * Which state machine to run. With `store`, members and remote stores dispatch, take locks and run jobs, in place of
   * the clients that `SimulationPlan` describes.
   */
  readonly workload: "journal" | "key-value" | "store";
  /**
   * The probability that a server keeps its state in a database (`onDisk`), of which a crash loses any suffix of the
   * unsynced transactions. Doesn't apply to stores with rollouts. A run with a database skips `endsWithMistake`.
   */
  readonly databaseShare: number;
  /** With `store`: true if the log begins without `initial`, as an earlier release has written it. */
  readonly lacksInitial: boolean;
  /**
   * With `store`: true if one server's reducer is wrong in a rare case. The run then fails unless the members find
   * that, and no server is upgraded.
   */
  readonly hasWrongReducer: boolean;
  /** With `store`: true if the reducer has a context, and sets timers and wills. Clocks are wrong at times. */
  readonly hasTimers: boolean;
  /** With `store`: true if members and clients run several queries at once, some of them stale. */
  readonly hasQueries: boolean;
  /** With `store`: true if every member runs pipes to faulty receivers, which causes process warnings. No seed sets it. */
  readonly hasPipes: boolean;
}

export type StoresPlan = Omit<WorkloadPlan, "workload" | "databaseShare">;

export interface Plan extends SimulationPlan, WorkloadPlan {
  /** Half of the forwarded reads take this long to reach the leader, so they outlive terms and disks. No seed sets it. */
  readonly lateReadMs?: Range;
}

export function workloadPlanOf(seed: number): WorkloadPlan {
  const plan = planOf(seed);
  const withoutStores = new Dice(seed, "workload").chance(0.4) ? "key-value" : "journal";
  return {
    workload: suitsStores(seed, plan) ? "store" : withoutStores,
    databaseShare: new Dice(seed, "state").pick([0, 0, 0, 0, 0, 0.5, 1]),
    lacksInitial: new Dice(seed, "lacks initial").chance(0.3),
    hasWrongReducer: plan.hasRollouts !== true && new Dice(seed, "wrong reducer").chance(0.3),
    hasTimers: new Dice(seed, "timers").chance(0.5),
    hasQueries: new Dice(seed, "queries").chance(0.5),
    hasPipes: false,
  };
}
