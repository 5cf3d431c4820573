import { Process } from "../../lib/testing/simulation/process.js";
import { ManualClock } from "../support/manual-clock.js";

test.each([
  [0.1, 1, 118],
  [2, 1, 80],
])("a running timer follows a simulated clock whose rate changes from %d to %d", async (before, after, trueMs) => {
  const clock = new ManualClock();
  const process = new Process(clock, 0, before);
  const firedAt: number[] = [];
  const startedAt = clock.now();
  process.schedule(100, () => firedAt.push(Math.round(process.now()), Math.round(clock.now() - startedAt)));
  await clock.advance(20);
  process.drift(after);
  await clock.advance(2_000);
  expect(firedAt).toEqual([100, trueMs]);
});
