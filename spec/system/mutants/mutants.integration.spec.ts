import { defined } from "../../support/defined.js";
import { seedsUpTo } from "../../support/kept-seeds.js";
import { findFailure, mutated, SEEDS } from "./find-failure.js";
import { MUTANTS } from "./mutants.js";

test("every text that a mutant replaces is in the current source", () => {
  for (const mutant of MUTANTS) expect(mutated(mutant)).not.toBe("");
});

test("the simulation notices the first mutant; `npm run test:all` tries all of them", async () => {
  const first = defined(MUTANTS[0]);
  expect((await findFailure(first, seedsUpTo(SEEDS)))?.said).toMatch(first.expectedFailure);
});
