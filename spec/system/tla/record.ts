import type { RaftEvent } from "../../../lib/core/events.js";
import { planOf } from "../../../lib/testing/simulation/plan.js";
import type { SimulatedCluster } from "../../../lib/testing/simulated-cluster.js";
import { SimulationError } from "../../../lib/testing/index.js";
import { simulate } from "../simulation/simulate.js";
import type { Plan } from "../simulation/plan.js";

/** A run continues for this many events after a failure, because a wrong message shows only in later events. */
const EVENTS_AFTER_FAILURE = 500;

export interface Recording {
  /** The events of all servers, in the order in which they were published. */
  readonly events: readonly RaftEvent[];
  /** The failure that the simulation's own checks found; null for none. */
  readonly failure: string | null;
}

/** Simulates a cluster of three to five founders. The same arguments give the same events. */
export async function record(seed: number, turns: number, plan = eventfulPlan(seed)): Promise<Recording> {
  const events: RaftEvent[] = [];
  const failures: unknown[] = [];
  const tamper = (cluster: SimulatedCluster): void => {
    const observeEvent = cluster.invariants.observeEvent.bind(cluster.invariants);
    const fail = cluster.fail.bind(cluster);
    let eventsLeft = EVENTS_AFTER_FAILURE;
    cluster.fail = (error) => {
      if (failures.push(error) > EVENTS_AFTER_FAILURE) fail(error);
    };
    cluster.invariants.observeEvent = (id, event) => {
      events.push(event);
      if (failures.length > 0 && (eventsLeft -= 1) === 0) fail(failures[0]);
      observeEvent(id, event);
    };
  };
  try {
    // No threads: the specification needs the events of all nodes in the order in which they happened. Nor has it databases.
    await simulate({ seed, turns, plan: { ...plan, threadShare: 0, databaseShare: 0 }, nodes: 3 + (seed % 3), tamper });
  } catch (error) {
    if (!(error instanceof SimulationError)) throw error;
    failures.push(error.cause);
  }
  return { events, failure: failures.length === 0 ? null : String(failures[0]) };
}

/** Adds crashes, lost disks, transfers and membership changes to the plan of a seed. Few calls keep the logs short. */
function eventfulPlan(seed: number): Partial<Plan> {
  const { faults, operations } = planOf(seed);
  return {
    // Together with the frequent lost disks, bit rot could destroy the data of a majority.
    faults: faults.filter((fault) => fault !== "bit rot"),
    schedule: [
      { fault: "crash", fromMs: 1000, everyMs: [1000, 3000] },
      { fault: "lost disk", fromMs: 700, everyMs: [1000, 3000] },
    ],
    faultGapMs: [0, 1000],
    operations: [...operations, "transfer", "transfer to one", "add", "replace"],
    operationGapMs: [20, 300],
    callGapMs: [20, 100],
    roamingGapMs: [50, 300],
    maxBurst: 3,
  };
}
