import { simulate } from "../system/simulation/simulate.js";
import { endingWith } from "../system/mutants/mistake-mutants.js";
import { long } from "../support/long.js";

describe.each(["old disks", "emptied founder", "restored node"] as const)("a run that ends with: %s", (mistake) => {
  long(test.each([3, 4, 5]))("keeps every acknowledged write, and goes on (seed %d)", async (seed) => {
    const { counts } = await simulate({ seed, nodes: seed, ...endingWith(mistake) });
    expect(counts.faults).toEqual({ [mistake]: 1 });
  });
});

describe("a run in which old copies elect a leader before the intact member starts", () => {
  test.each([
    ["another term", 9],
    ["the same term", 2],
  ])("stops that member, whose compacted log ends with %s (seed %d)", async (term, seed) => {
    const { counts } = await simulate({ seed, nodes: 3, ...endingWith("old disks first") });
    expect(counts.faults).toEqual({ "old disks first": 1, [`compacted past of ${term}`]: 1 });
  });
});

test("an unknown mistake is refused", async () => {
  const plan = { endsWithMistake: "old disk" as never };
  await expect(simulate({ seed: 1, plan })).rejects.toMatchObject({ name: "ConfigError" });
});
