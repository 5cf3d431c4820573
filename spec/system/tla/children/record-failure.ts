/**
 * Records one seed after the other until the simulation fails. Prints that seed and its events as JSON, or null.
 * Arguments: the first seed, the last seed, and optionally the fixed part of their plans as JSON.
 */
import type { SimulationPlan } from "../../../../lib/testing/index.js";
import { record } from "../record.js";

const [first, last] = process.argv.slice(2, 4).map(Number) as [number, number];
const plan = process.argv[4] === undefined ? undefined : (JSON.parse(process.argv[4]) as Partial<SimulationPlan>);

async function recordFailure(): Promise<unknown> {
  for (let seed = first; seed <= last; seed += 1) {
    const { events, failure } = await record(seed, 400, plan);
    if (failure !== null) return { seed, events };
  }
  return null;
}

// A mutant may leave a loop of promises that never ends, so exit explicitly.
process.stdout.write(JSON.stringify(await recordFailure()), () => process.exit(0));
