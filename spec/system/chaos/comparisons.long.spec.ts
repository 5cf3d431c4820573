import { defined } from "../../support/defined.js";
import { event } from "../../support/events.js";
import { Comparisons, findingOf, type Workload } from "./comparisons.js";

describe("the comparisons of a run", () => {
  let problems: string[];
  let comparisons: Comparisons;
  beforeEach(() => {
    problems = [];
    comparisons = new Comparisons((sentence) => problems.push(sentence));
  });
  const equal = (workload: Workload, index: number) => comparisons.add({ workload, type: "equal", index });

  it("count each equal verdict once, and no other verdict", async () => {
    for (const index of [5, 5, 9]) equal("keys", index);
    const verdict = event(1, "ComparisonChanged");
    expect(findingOf("keys", { ...verdict, comparison: { ...verdict.comparison, verdict: "unchecked" } })).toBeNull();
    const judged = comparisons.untilEqual(9, new AbortController().signal);
    comparisons.add(defined(findingOf("store", verdict)));
    await judged;
    expect([comparisons.equalVerdicts, comparisons.verified.length, problems]).toEqual([
      { keys: 2, store: 1, database: 0 },
      1,
      [],
    ]);
  });

  it("fail the run at a difference", () => {
    comparisons.add(defined(findingOf("store", event(1, "StatesDiffer"))));
    expect([problems, comparisons.verified]).toEqual([[expect.stringMatching(/in the store.*state\.total/)], []]);
  });

  it("fail the run if a transaction has another outcome on one member", () => {
    comparisons.add(defined(findingOf("database", event(1, "TransactionDiverged"))));
    expect([problems, comparisons.verified]).toEqual([[expect.stringContaining("in the database")], []]);
  });

  it("fail a run whose last states were not compared", async () => {
    await expect(comparisons.untilEqual(0, AbortSignal.abort())).rejects.toThrow("verdict on the keys from entry 1");
    equal("keys", 8);
    equal("store", 8);
    await expect(comparisons.untilEqual(9, AbortSignal.abort())).rejects.toThrow("verdict on the keys from entry 9");
    await expect(comparisons.untilEqual(8, AbortSignal.abort())).rejects.toThrow("verdict on the store from entry 9");
  });
});
