import { findFailure } from "./find-failure.js";
import { MUTANTS } from "./mutants.js";

describe("the simulation", () => {
  test("finds no failure in the unchanged code", async () => {
    expect(await findFailure(null)).toBeNull();
  });

  test.each(MUTANTS)("notices a node that $name", async (mutant) => {
    expect(await findFailure(mutant)).toMatch(mutant.expectedFailure);
  });
});
