import { simulateLife } from "./simulation/simulate.js";

test.each([1, 2, 3])("a simulated life of seed %i keeps every invariant", async (seed) => {
  const { failure, story } = await simulateLife(seed);
  expect(failure === null ? null : [...story.slice(-30), failure].join("\n")).toBeNull();
});
