import { longButFirst } from "../../support/long.js";
import { simulateLife } from "./simulation/simulate.js";

longButFirst(test.each)([3, 2, 1])("a simulated life of seed %i keeps every invariant", async (seed) => {
  const { failure, story } = await simulateLife(seed);
  expect(failure === null ? null : [...story.slice(-30), failure].join("\n")).toBeNull();
});
