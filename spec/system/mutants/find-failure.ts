import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { promisify } from "node:util";
import { transpile, type Transpiled } from "../../support/transpile.js";
import type { Circumstances, Mutant } from "./mutants.js";

const ROOT = resolve(__dirname, "../../..");
const SCRIPT = "spec/system/mutants/children/find-failure.ts";
/** The number of seeds for each mutant. A mutant that survives all of them shows a missing check. */
export const SEEDS = 60;
/** No fixed settings: each seed chooses its own. */
const ANY_CIRCUMSTANCES: Circumstances = { turns: 400, plan: {} };

export interface Failure {
  readonly seed: number;
  /** The first line of the simulation's error. */
  readonly said: string;
}

/** Returns the source with the mutant's mistake. */
export function mutated({ file, edits }: Pick<Mutant, "file" | "edits">): string {
  return edits.reduce(
    (source, [find, replace]) => {
      const parts = source.split(find);
      if (parts.length !== 2)
        throw new Error(
          `${file} has ${parts.length - 1} places with the text ${find}, but must have 1; update the mutant`,
        );
      return parts.join(replace);
    },
    readFileSync(join(ROOT, file), "utf8"),
  );
}

/** Simulates the mutant, or the unchanged code. Returns the first failure of the expected kind, or null. */
export async function findFailure(mutant: Mutant | null, seeds: readonly number[]): Promise<Failure | null> {
  const scripts = transpile([SCRIPT]);
  const mistaken = mutant === null ? scripts : scripts.variant(mutant.file, mutated(mutant));
  try {
    return await simulate(mistaken, seeds, mutant?.circumstances ?? ANY_CIRCUMSTANCES, mutant?.expectedFailure ?? /./);
  } finally {
    mistaken.dispose();
  }
}

async function simulate(
  scripts: Transpiled,
  seeds: readonly number[],
  { turns, plan, nodes }: Circumstances,
  expected: RegExp,
): Promise<Failure | null> {
  const { stdout } = await promisify(execFile)(
    process.execPath,
    [
      scripts.file(SCRIPT),
      JSON.stringify(seeds),
      String(turns),
      JSON.stringify({ databaseShare: 0, ...plan }),
      expected.source,
      ...(nodes === undefined ? [] : [String(nodes)]),
    ],
    { maxBuffer: 1 << 24 },
  );
  return JSON.parse(stdout) as Failure | null;
}
