import { defined } from "../../support/defined.js";
import { KeptSeeds, seedsUpTo } from "../../support/kept-seeds.js";
import { findFailure, SEEDS } from "./find-failure.js";
import { MUTANTS } from "./mutants.js";

const seeds = new KeptSeeds();

describe("the simulation", () => {
  test("finds no failure in the unchanged code", async () => {
    expect(await findFailure(null, seedsUpTo(SEEDS))).toBeNull();
  });

  test.each(MUTANTS)("notices a node that $name", async (mutant) => {
    const failure = await findFailure(mutant, seeds.upTo(SEEDS));
    expect(failure?.said).toMatch(mutant.expectedFailure);
    seeds.keep(defined(failure).seed);
  });
});
