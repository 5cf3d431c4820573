import { SEED } from "../support/seed.js";
import { simulateDatabases } from "./simulation/simulate.js";

const RUNS = 10 * Number(process.env["RXRAFT_FUZZ_FACTOR"] ?? 1);
const SEEDS = Array.from({ length: RUNS }, (_, run) => 1_000 * SEED + run);

describe("simulated SQLite members with different code", () => {
  it.each(SEEDS)("stay equal and linearizable with seed %i", async (seed) => {
    const { counts } = await simulateDatabases(seed);
    expect(counts["stale entry"]).toBeGreaterThan(0);
    expect(counts["wrong forecast"]).toBeGreaterThan(0);
  });

  it("repeat a run from its seed", async () => {
    const run = () => simulateDatabases(SEED, { hasPipes: true });
    expect(await run()).toEqual(await run());
  });
});
