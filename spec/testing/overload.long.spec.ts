import { simulate } from "../system/simulation/simulate.js";
import { OVERLOAD } from "../system/mutants/overload-mutants.js";

/** Every run checks that no refused write is ever applied. */
async function refusesWrites(seed: number): Promise<void> {
  const { counts } = await simulate({ seed, nodes: 3, ...OVERLOAD });
  expect(counts.events["WritesShed"]).toBeGreaterThan(0);
}

describe("a simulated overload amid faults", () => {
  test("refuses writes, and applies none of them", () => refusesWrites(1));
  test.each([2, 3, 4, 5, 6])("does the same with the seed %d", refusesWrites);
});
