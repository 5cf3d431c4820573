/**
 * Simulates one seed after the other until one breaks the expected invariant. In some seeds, a mistake breaks another
 * invariant first. Prints the seed and its message as JSON, or null. Arguments: the seeds as JSON, the turns of each,
 * the fixed part of their plans as JSON, a regular expression for the expected message, and optionally the number of
 * nodes.
 */
import { SimulationError } from "../../../../lib/testing/simulate.js";
import { simulate } from "../../simulation/simulate.js";
import type { Plan } from "../../simulation/plan.js";

const seeds = JSON.parse(process.argv[2] ?? "[]") as number[];
const turns = Number(process.argv[3]);
const plan = JSON.parse(process.argv[4] ?? "{}") as Partial<Plan>;
const expected = new RegExp(process.argv[5] ?? "");
const NODES = process.argv[6] === undefined ? [3, 5, 4] : [Number(process.argv[6])];

async function findFailure(): Promise<{ readonly seed: number; readonly said: string } | null> {
  for (const seed of seeds) {
    try {
      await simulate({ seed, turns, plan, nodes: NODES[seed % NODES.length] ?? 3 });
    } catch (error) {
      if (!(error instanceof SimulationError)) throw error;
      const said = error.message.split("\n", 1)[0] ?? "";
      if (expected.test(said)) return { seed, said };
    }
  }
  return null;
}

// A mutant may leave a loop of promises that never ends, so exit explicitly.
process.stdout.write(JSON.stringify(await findFailure()));
process.exit(0);
