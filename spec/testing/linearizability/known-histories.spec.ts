import { checkLinearizable } from "../../../lib/testing/linearizability.js";
import { keyValueModel } from "../../system/simulation/key-value-model.js";
import { hasLinearizableOrder, parseHistory } from "./histories.js";

const GOOD: readonly (readonly [name: string, picture: string])[] = [
  ["the empty history", ""],
  [
    "concurrent reads and writes of a register (Herlihy & Wing 1990)",
    `
    a: [w0]   [  w1  ]
    b:     [w2]  [r2]    [r1]
    c:            [ r1     ]`,
  ],
  [
    "overlapping writes, of which either can be the last",
    `
    a: [  w1   ]
    b: [  w2   ]
    c:           [r1] [r1]`,
  ],
  [
    "a read that overlaps a write and returns the old value",
    `
    a: [w1] [   w2   ]
    b:        [r1]      [r2]`,
  ],
  [
    "an open write that takes effect late",
    `
    a: [w1] [w2
    b:          [r1] [r1]      [r2]`,
  ],
  [
    "an open write that never takes effect",
    `
    a: [w1] [w2
    b:          [r1] [w3] [r3]`,
  ],
  [
    "an open write whose only visible effect is a refused compare-and-set",
    `
    a: [w1] [w2
    b:          [r1] [x13] [w4] [r4]`,
  ],
  [
    "an open compare-and-set on which another open compare-and-set depends",
    `
    a: [w1] [c12
    b:           [c23
    c:                [r1]   [r3]`,
  ],
  [
    "two concurrent compare-and-sets, of which one succeeds",
    `
    a: [w1] [ c12 ]
    b:      [ x13 ] [r2]`,
  ],
  [
    "a deletion between two reads",
    `
    a: [w1] [  d  ]
    b:     [r1] [r-]`,
  ],
  [
    "a client that reads the writes of another client in order",
    `
    a: [w1][w2][w3][w4]
    b:  [ r1 ][r3] [ r4 ]`,
  ],
  [
    "a read that misses a write because it starts when the write ends",
    `
    a: [w1]
    b:    [r-]`,
  ],
];

const BAD: readonly (readonly [name: string, picture: string, culprit: string])[] = [
  [
    "two reads during a write, first with the new value and then with the old one (Herlihy & Wing 1990)",
    `
    a: [w0]  [    w1      ]
    b:         [r1]  [r0]`,
    "b: r0",
  ],
  [
    "a stale read",
    `
    a: [w1] [w2]
    b:           [r1]`,
    "b: r1",
  ],
  [
    "a read that misses an acknowledged write",
    `
    a: [w1]
    b:      [r-]`,
    "b: r-",
  ],
  [
    "a lost update",
    `
    a: [w1] [c12]
    b:           [r1]`,
    "b: r1",
  ],
  [
    "two compare-and-sets that both succeed",
    `
    a: [w1] [ c12 ]
    b:      [  c13 ]`,
    "b: c13",
  ],
  [
    "a retried write that takes effect twice",
    `
    a: [  w1  ]
    b:    [w2]  [r2]  [r1]`,
    "b: r1",
  ],
  [
    "an open write that takes effect twice",
    `
    a: [w1
    b:     [r1] [w2] [r2] [r1]`,
    "b: r1",
  ],
  [
    "a read that returns an older value than the read before",
    `
    a: [w1] [     w2       ]
    b:         [r2]
    c:               [r1]`,
    "c: r1",
  ],
  [
    "a read that returns the value of a refused write",
    `
    a: [w1] [x32]
    b:            [r2]`,
    "b: r2",
  ],
  [
    "a read of a value that was never written",
    `
    a: [w1]
    b:   [  r7  ]`,
    "b: r7",
  ],
  [
    "a refused compare-and-set although the key has the expected value",
    `
    a: [w1] [x12]`,
    "a: x12",
  ],
  [
    "a deleted value that comes back",
    `
    a: [w1] [d]
    b:          [r-] [r1]`,
    "b: r1",
  ],
  [
    "two readers that see two writes in different orders",
    `
    a: [      w1        ]
    b: [      w2        ]
    c:    [r1] [r2]
    d:    [r2]     [r1]`,
    "d: r1",
  ],
  [
    "a read that returns the value of a write that starts later",
    `
    a:      [w1
    b: [r1]`,
    "b: r1",
  ],
];

describe("the checker accepts", () => {
  it.each(GOOD)("%s", (_, picture) => {
    const calls = parseHistory(picture);
    expect(checkLinearizable(keyValueModel, calls)).toMatchObject({ type: "linearizable" });
    expect(hasLinearizableOrder(keyValueModel, calls)).toBe(true);
  });
});

describe("the checker rejects", () => {
  it.each(BAD)("%s", (_, picture, culprit) => {
    const calls = parseHistory(picture);
    const verdict = checkLinearizable(keyValueModel, calls);
    expect(hasLinearizableOrder(keyValueModel, calls)).toBe(false);
    if (verdict.type !== "not linearizable") throw new Error(verdict.text);
    const [wanted] = parseHistory(culprit.replace(": ", ": [").concat("]"));
    expect(verdict.culprit).toMatchObject({ client: wanted?.client, operation: wanted?.operation });
    expect(hasLinearizableOrder(keyValueModel, verdict.calls)).toBe(false);
  });
});
