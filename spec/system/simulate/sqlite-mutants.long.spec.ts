import { spawnSync, type SpawnSyncReturns } from "node:child_process";
import { readFileSync } from "node:fs";
import { defined } from "../../support/defined.js";
import { SEED } from "../../support/seed.js";
import { transpile, type Transpiled } from "../../support/transpile.js";
import { simulationOf } from "./options.js";
import { SQLITE_MUTANTS } from "./sqlite-mutants.js";

jest.setTimeout(900_000); // a test searches many seeds

const PROGRAM = "spec/system/simulate/main.ts";
/** Any 30 seeds in a row must do, so none is kept. Those that don't run SQLite are left out to save time. */
const SEEDS = Array.from({ length: 30 }, (_, at) => 1_000 * SEED + at).filter(
  (seed) => simulationOf({ simulation: null }, seed) === "sqlite",
);

describe("npm run simulate fails within 30 seeds, and prints a command that fails alike,", () => {
  it.each(SQLITE_MUTANTS.map((mutant) => [mutant.name, mutant] as const))(
    "if %s",
    (_, { file, anchor, code, verdict }) => {
      const parts = readFileSync(file, "utf8").split(anchor);
      expect(parts).toHaveLength(2);
      const broken = transpile([PROGRAM]).variant(file, parts.join(`${code}\n${anchor}`));
      try {
        const failure = firstFailure(broken);
        expect(failure).toMatch(verdict);
        const [, flags] = defined(/^replay it: npm run simulate -- (.*)$/m.exec(failure));
        expect(failureIn(simulate(broken, defined(flags)))).toBe(failure);
      } finally {
        broken.dispose();
      }
    },
  );
});

function firstFailure(scripts: Transpiled): string {
  for (const seed of SEEDS) {
    const run = simulate(scripts, `--seeds 1 --seed ${seed}`);
    if (run.status !== 0) return failureIn(run);
  }
  throw new Error("the mutant has survived");
}

function simulate(scripts: Transpiled, flags: string): SpawnSyncReturns<string> {
  return spawnSync(process.execPath, [scripts.file(PROGRAM), ...flags.split(" ")], { encoding: "utf8" });
}

/** The verdict, the transcript and the command. */
function failureIn({ status, stdout, stderr }: SpawnSyncReturns<string>): string {
  const [, failure] = stdout.split("\nFAILED ");
  if (status !== 1 || failure === undefined) throw new Error(`the exit code is ${status}:\n${stdout}${stderr}`);
  return failure;
}
