// Jest runs this before each test file, so that a test can't forget to fix its seeds.
import { createHash } from "node:crypto";
import { basename } from "node:path";
import type * as FastCheck from "fast-check";
import type * as Cluster from "../../lib/cli/cluster.js";
import { numbers } from "../node/storage/children/random.js";
import { releasePorts, reservePorts } from "../support/ports.js";
import { SEED } from "../support/seed.js";

// The factory runs only in the files that import fast-check, which is slow to load.
jest.mock("fast-check", () => {
  const fc = jest.requireActual<typeof FastCheck>("fast-check");
  fc.configureGlobal({ seed: SEED });
  return fc;
});

// `findFree` finds ports that are free now. A test listens later, or again after a restart, while other tests search.
jest.mock("../../lib/cli/cluster.js", () => ({
  ...jest.requireActual<typeof Cluster>("../../lib/cli/cluster.js"),
  findFree: reservePorts,
}));
afterAll(releasePorts);

seedMathRandom();
beforeEach(seedMathRandom);

/** A node without a `seed` takes one from `Math.random`. A test gets the same numbers when it runs alone. */
function seedMathRandom(): void {
  const { testPath = "", currentTestName = "" } = expect.getState();
  const digest = createHash("sha256")
    .update(`${SEED} ${basename(testPath).replace(".integration.", ".")} ${currentTestName}`)
    .digest();
  const below = numbers(digest.readInt32LE());
  Math.random = () => below(2 ** 32) / 2 ** 32;
}
