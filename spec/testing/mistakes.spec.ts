import { simulate } from "../../lib/testing/simulate.js";
import { endingWith } from "../system/mutants/mistake-mutants.js";
import { long } from "../support/long.js";

describe.each(["old disks", "emptied founder", "restored node"] as const)("a run that ends with: %s", (mistake) => {
  long(test.each([3, 4, 5]))("keeps every acknowledged write, and goes on (seed %d)", async (seed) => {
    const { counts } = await simulate({ seed, nodes: seed, ...endingWith(mistake) });
    expect(counts.faults).toEqual({ [mistake]: 1 });
  });
});

test("an unknown mistake is refused", async () => {
  const plan = { endsWithMistake: "old disk" as never };
  await expect(simulate({ seed: 1, plan })).rejects.toMatchObject({ name: "ConfigError" });
});
