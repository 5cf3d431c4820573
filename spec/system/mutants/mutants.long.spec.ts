import { defined } from "../../support/defined.js";
import { KeptSeeds, seedsUpTo } from "../../support/kept-seeds.js";
import { findFailure, SEEDS } from "./find-failure.js";
import { MUTANTS } from "./mutants.js";
import { READ_MUTANTS } from "./read-mutants.js";

jest.setTimeout(1_800_000); // one test may simulate many seeds

const seeds = new KeptSeeds();

describe("the simulation", () => {
  test("finds no failure in the unchanged code", async () => {
    expect(await findFailure(null, seedsUpTo(SEEDS))).toBeNull();
  });

  test("finds no failure in the unchanged code if forwarded reads arrive late", async () => {
    const late = READ_MUTANTS.filter(({ circumstances }) => circumstances?.plan.lateReadMs !== undefined);
    expect(late).not.toEqual([]);
    for (const mutant of late)
      expect(await findFailure({ ...mutant, edits: [], expectedFailure: /./ }, seedsUpTo(3))).toBeNull();
  });

  test.each(MUTANTS)("notices a node that $name", async (mutant) => {
    const failure = await findFailure(mutant, seeds.upTo(SEEDS));
    expect(failure?.said).toMatch(mutant.expectedFailure);
    seeds.keep(defined(failure).seed);
  });
});
