// Jest runs this before each test file, so that a test can't forget to fix its seeds.
import { createHash } from "node:crypto";
import { basename } from "node:path";
import type FastCheck from "fast-check";
import { numbers } from "../storage/children/random.js";
import { SEED } from "./seed.js";

// The factory runs only in the files that import fast-check, which is slow to load.
jest.mock("fast-check", () => {
  const fc = jest.requireActual<typeof FastCheck>("fast-check");
  fc.configureGlobal({ seed: SEED });
  return fc;
});

seedMathRandom();
beforeEach(seedMathRandom);

/**
 * A node without a `seed` takes one from `Math.random`. Each test gets numbers of its own: they are the same when it
 * runs alone, and tests that run at the same time look for free ports in different places.
 */
function seedMathRandom(): void {
  const { testPath = "", currentTestName = "" } = expect.getState();
  const digest = createHash("sha256")
    .update(`${SEED} ${basename(testPath)} ${currentTestName}`)
    .digest();
  const below = numbers(digest.readInt32LE());
  Math.random = () => below(2 ** 32) / 2 ** 32;
}
