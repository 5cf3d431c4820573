import { type BurstOutcome, burstProblems, refusalProblems } from "./overloads.js";

const CALM: BurstOutcome = {
  done: 10,
  failures: [],
  terms: [1, 1],
  clues: [],
  endedAt: 0,
  hasLagged: false,
  nextError: null,
};
const SHAKEN: BurstOutcome = { ...CALM, terms: [1, 2], nextError: "refused" };

describe("a new term and a refused call after a burst", () => {
  it.each([[[]], [["OverloadedError"]]])("are problems if its calls have only failed with %j", (failures) => {
    expect(burstProblems([{ ...CALM, failures }, SHAKEN])).toEqual([
      "a burst has taken the store from term 1 to 2",
      "a call after a burst failed without an overload: refused",
    ]);
  });

  it.each([{ failures: ["TimeoutError"] }, { failures: ["ProposalIndeterminateError"] }, { hasLagged: true }])(
    "are accepted if a member reports %j",
    (overload) => expect(burstProblems([{ ...CALM, ...overload }, SHAKEN])).toEqual([]),
  );
});

it("the problem of a new term names the events that could explain it", () => {
  expect(burstProblems([{ ...CALM, terms: [1, 2], clues: ["n1 was paused", "n2 has started an election"] }])).toEqual([
    "a burst has taken the store from term 1 to 2; n1 was paused; n2 has started an election",
  ]);
});

it("no overload excuses another kind of error", () => {
  expect(burstProblems([{ ...CALM, hasLagged: true, failures: ["StoppedError"] }])).toEqual([
    "a call of a burst failed with a StoppedError",
  ]);
});

it("a client may be refused only during an overload, and in the minute that the members have to recover", () => {
  const calls = [5, 15, 25, 60_030, 60_035].map((from) => ({ from, until: from + 6, sentence: `at ${from}` }));
  expect(refusalProblems(calls, [{ from: 20, until: 30 }])).toEqual([
    "at 5, although no burst had timed out, and no member lagged",
    "at 60035, although no burst had timed out, and no member lagged",
  ]);
});
