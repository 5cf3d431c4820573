import { mutated } from "../mutants/find-failure.js";
import { Child } from "../../support/child.js";
import { transpile } from "../../support/transpile.js";
import { KeptSeeds } from "../../support/kept-seeds.js";
import { simulateLife } from "./simulation/simulate.js";

const SCRIPT = "spec/system/life/children/first-failure.ts";
const SEEDS = 12;
const seeds = new KeptSeeds();

describe("a simulated life", () => {
  test.each([1, 2, 3])("of seed %i keeps every invariant", async (seed) => {
    const { failure, story } = await simulateLife(seed);
    expect(failure === null ? null : [...story.slice(-30), failure].join("\n")).toBeNull();
  });

  test("is the same for the same seed", async () => {
    expect(await simulateLife(5)).toEqual(await simulateLife(5));
  });

  test.each([
    {
      name: "a restore that forgets the cluster's format",
      file: "lib/ops/recovery/offline.ts",
      edits: [["Math.max(format, MIN_FORMAT)", "0"]],
      property: "with a leader, a due timer fires",
    },
    {
      name: "a member that counts the time without a leader against its clients",
      file: "lib/store/coordination/countdown.ts",
      edits: [[" && leaderId !== null", ""]],
      property: "a client that reaches a majority is never gone",
    },
  ] as const)("notices $name", async (mutant) => {
    const scripts = transpile([SCRIPT]).variant(mutant.file, mutated(mutant));
    const end = await Child.node(scripts.file(SCRIPT), JSON.stringify(seeds.upTo(SEEDS)), mutant.property).ended;
    scripts.dispose();
    expect(end).toMatchObject({ code: 0, lines: [expect.stringContaining(mutant.property), expect.any(String)] });
    seeds.keep(Number(end.lines[1]));
  });
});
