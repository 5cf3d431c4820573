import { judge, type Job, type Reading } from "./verdict.js";

const reading = (step: string, job: Job, cpuMs: number): Reading => ({ step, job, cpuMs });

describe("the verdict on a step's growth", () => {
  it.each<[string, Job, number, number, boolean]>([
    ["a linear job that takes ten times as long", "linear", 100, 1000, false],
    ["a linear job at the limit", "linear", 100, 2500, false],
    ["a linear job just above it", "linear", 100, 2501, true],
    ["a constant job at the limit", "constant", 100, 250, false],
    ["a constant job just above it", "constant", 100, 251, true],
    ["a high ratio of times that are noise", "constant", 2, 50, false],
    ["a high ratio just above the noise", "constant", 2, 51, true],
  ])("judges %s", (_, job, usualMs, largeMs, isMarked) => {
    expect(judge([reading("write", job, usualMs)], [reading("write", job, largeMs)])).toEqual([
      { step: "write", job, usualMs, largeMs, ratio: largeMs / usualMs, isMarked },
    ]);
  });

  it("takes a time that was too short to measure as a millisecond", () => {
    expect(judge([reading("write", "linear", 0)], [reading("write", "linear", 20)])).toMatchObject([{ ratio: 20 }]);
  });

  it("refuses runs with different steps", () => {
    const [write, read] = [reading("write", "linear", 1), reading("read", "linear", 1)];
    expect(() => judge([write], [read])).toThrow(new Error('the large run lacks the step "write"'));
    expect(() => judge([write], [write, read])).toThrow(new Error("the runs have 1 and 2 steps"));
  });
});
