import { long } from "../support/long.js";
import { simulateDatabases } from "./simulation/simulate.js";
import { missingIn, type SituationCounts, sumOf } from "./simulation/situations.js";

/** If a change makes these miss a situation, `npm run simulate -- --simulation sqlite --seeds 1 --seed …` shows what others have. */
const SEEDS = [1, 2, 3, 8, 10];

jest.setTimeout(600_000); // one test simulates all seeds

describe("simulated SQLite members with different code", () => {
  it("stay equal and answer rightly through many wrong forecasts", async () => {
    expect((await simulateDatabases(1)).counts["wrong forecast"]).toBeGreaterThanOrEqual(30);
  });

  long(it)("stay equal and answer rightly through every situation, and through many wrong forecasts", async () => {
    const runs: SituationCounts[] = [];
    for (const seed of SEEDS) runs.push((await simulateDatabases(seed)).counts);
    expect(missingIn(sumOf(runs))).toEqual([]);
    for (const counts of runs) expect(counts["wrong forecast"]).toBeGreaterThanOrEqual(30);
  });
});
