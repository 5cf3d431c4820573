import { changesOf, totalOf, worstMeasure, zeroCounts } from "./costs.js";
import { countSteps } from "./steps.js";

describe("the budget", () => {
  const other = { ...zeroCounts(), steps: 1000, packets: 200, timers: 10 };

  it.each([
    ["judges the count that has grown most", { steps: 1020, packets: 210 }, "packets"],
    ["judges work that the other build doesn't do", { steps: 2000, syncs: 100 }, "syncs"],
    ["doesn't judge a rare event", { steps: 1010, timers: 11 }, "steps"],
  ])("%s", (_, grown, measure) => {
    expect(worstMeasure({ ...other, ...grown }, other)).toBe(measure);
  });
});

test("the changes include new and removed functions, the largest first", () => {
  expect(changesOf({ same: 5001, added: 20 }, { same: 5000, removed: 30 })).toEqual([
    { name: "removed", change: -30 },
    { name: "added", change: 20 },
  ]);
});

describe("steps", () => {
  /** The function runs ten times, and its `return` twice. */
  function stepsOf(source: string): Record<string, number> {
    const ranges = [
      { startOffset: source.indexOf("function"), endOffset: source.length, count: 10 },
      { startOffset: source.indexOf("return"), endOffset: source.length, count: 2 },
    ];
    const functions = [{ functionName: "f$1", isBlockCoverage: true, ranges }];
    const coverage = ["build.js", "other.js"].map((url) => ({ scriptId: url, url, functions }));
    return countSteps([{ url: "build.js", source }], coverage);
  }

  it("count as often as their innermost block has run, under the name of their source file", () => {
    expect(stepsOf("//#region lib/log.ts\nfunction f(a) { if (a) return 1; }")).toEqual({ "log.ts f": 5 * 10 + 2 * 2 });
  });

  it("don't depend on comments, names or the wording of strings", () => {
    const wordy = 'function f(longName) { /* why */ if (longName) // and how\n return "see \\"this\\" // page"; }';
    expect(totalOf(stepsOf(wordy))).toBe(totalOf(stepsOf('function f(a) { if (a) return ""; }')));
  });
});
