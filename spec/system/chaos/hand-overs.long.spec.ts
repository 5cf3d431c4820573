import { type Excuse, judgeHandOvers } from "./hand-overs.js";

/** r1 is last seen at 1,000, and r2 first at `from`. The TTL is 2 s. */
function judged(from: number, excuses: Excuse[] = [], askedAt = 0) {
  const holdings = [
    { client: "r2.1", token: 9, askedAt, from, until: from + 10 },
    { client: "r1.1", token: 5, askedAt: 0, from: 0, until: 1_000 },
  ];
  return judgeHandOvers([{ name: "x", ttlMs: 2_000, holdings }], excuses);
}

test("a hand-over may take a second beyond its TTL, and no more", () => {
  expect(judged(4_000)).toEqual({ count: 1, excused: 0, slowestBeyondTtlMs: 1_000, slow: [] });
  expect(judged(4_001).slow).toEqual([
    "the lock x reached r2.1 (token 9) 1001 ms beyond its TTL, and no fault explains it",
  ]);
});

test("the time before the next holder's call does not count", () => {
  expect(judged(9_000, [], 8_990)).toMatchObject({ slowestBeyondTtlMs: -1_990, slow: [] });
});

test.each<[string, Excuse[], boolean]>([
  ["the death of the holder", [{ from: 1_001, until: 1_001 }], false],
  ["a fault that is over long before", [{ from: 500, until: 4_000 }], false],
  ["a fault that begins long after", [{ from: 5_000, until: 9_000 }], false],
  ["a fault of another waiter's link", [{ from: 0, until: 9_000, of: "r3" }], false],
  ["a fault of the next holder", [{ from: 0, until: 9_000, of: "r2" }], true],
  ["a fault of the members", [{ from: 2_000, until: 6_000 }], true],
])("%s explains a hand-over of 7 s: %j, %s", (_, excuses, isExcused) => {
  const { excused, slow } = judged(8_000, excuses);
  expect([excused, slow.length]).toEqual(isExcused ? [1, 0] : [0, 1]);
});
