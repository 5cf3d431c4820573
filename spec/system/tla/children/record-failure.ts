/**
 * Records one seed after the other until the simulation fails. Prints that seed and its events as JSON, or null.
 * Arguments: the seeds, and optionally the fixed part of their plans, both as JSON.
 */
import type { Plan } from "../../simulation/plan.js";
import { record } from "../record.js";

const seeds = JSON.parse(process.argv[2] ?? "[]") as number[];
const plan = process.argv[3] === undefined ? undefined : (JSON.parse(process.argv[3]) as Partial<Plan>);

async function recordFailure(): Promise<unknown> {
  for (const seed of seeds) {
    const { events, failure } = await record(seed, 400, plan);
    if (failure !== null) return { seed, events };
  }
  return null;
}

// A mutant may leave a loop of promises that never ends, so exit explicitly.
process.stdout.write(JSON.stringify(await recordFailure()), () => process.exit(0));
