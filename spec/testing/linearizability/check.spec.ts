import { type Call, checkLinearizable } from "../../../lib/testing/linearizability.js";
import type { Model } from "../../../lib/testing/index.js";
import { keyValueModel } from "../../system/simulation/key-value-model.js";
import { type KeyValueCall, linearizableHistory, parseHistory } from "./histories.js";

describe("checkLinearizable", () => {
  it("gives the verdict that its documentation shows", () => {
    const calls = [
      {
        client: "a",
        operation: { type: "put", key: "x", value: "1" },
        start: 1,
        outcome: { type: "returned", at: 2, result: { type: "stored" } },
      },
      {
        client: "b",
        operation: { type: "get", key: "x" },
        start: 3,
        outcome: { type: "returned", at: 4, result: { type: "entry", entry: null } },
      },
    ] as const;
    expect(checkLinearizable(keyValueModel, calls).type).toBe("not linearizable");
  });

  it("explains a failure whose calls have returned undefined", () => {
    const once: Model<boolean, string, undefined> = {
      initial: false,
      step: (isTaken) => (isTaken ? undefined : true),
      stepOpen: () => true,
      identify: String,
    };
    const calls = [1, 3].map((start): Call<string, undefined> => ({
      client: "a",
      operation: "take",
      start,
      outcome: { type: "returned", at: start + 1, result: undefined },
    }));
    expect(checkLinearizable(once, calls).text).toMatch(/"take".* undefined +◄ fits nowhere/);
  });

  it("prints a small part of the history that fails, and why its calls have no order", () => {
    const { text } = checkLinearizable(
      keyValueModel,
      parseHistory(`
      a: [w1] [w2]      [w5] [r5] [w3]
      b:      [  c12  ]       [w6    ]     [r3]
      c: [r-]       [r2]   [r1]     [r3]`),
    );
    expect(text.split("\n")).toEqual([
      "not linearizable (x): 3 of 12 calls have no linearizable order",
      '  a  put "1"  ├──┤              stored',
      '  a  put "2"        ├──┤        stored',
      '  c  get                  ├──┤  "1"     ◄ fits nowhere',
      'After a: put "1", a: put "2" the state is',
      '    "2"',
      "but each call that may come next needs another state:",
      '    c: get needs the value "1"',
    ]);
  });

  it("prints the open calls that matter, and calls that start and end at the same time", () => {
    const calls: KeyValueCall[] = [
      { client: "a", operation: { type: "put", key: "x", value: "1" }, start: 1, outcome: { type: "open" } },
      {
        client: "b",
        operation: { type: "get", key: "x" },
        start: 2,
        outcome: { type: "returned", at: 2, result: { type: "entry", entry: { value: "1" } } },
      },
      {
        client: "b",
        operation: { type: "get", key: "x" },
        start: 3,
        outcome: { type: "returned", at: 4, result: { type: "entry", entry: null } },
      },
    ];
    const { text } = checkLinearizable(keyValueModel, calls);
    expect(text.split("\n").slice(1, 4)).toEqual([
      '  a  put "1"  ├╌╌╌╌╌╌╌╌╌╌╌╌  unknown',
      '  b  get         │           "1"',
      "  b  get            ├──┤     absent   ◄ fits nowhere",
    ]);
  });

  it("names every part of the state that fails", () => {
    const bad = parseHistory("a: [w1] [r-]");
    const other = bad.map((call) => ({ ...call, operation: { ...call.operation, key: "y" } }));
    expect(checkLinearizable(keyValueModel, [...bad, ...other])).toMatchObject({
      text: expect.stringMatching(/^not linearizable \(x\).*\nother parts that are not linearizable: y$/s),
    });
  });

  it('returns "undecided" and names the limit when the search reaches a limit', () => {
    const calls = parseHistory("a: [w1] [w2] [w3] [r3]");
    const bySteps = checkLinearizable(keyValueModel, calls, { maxSteps: 2 });
    expect(bySteps).toMatchObject({ type: "undecided", text: "undecided (x): the search reached maxSteps (2)" });
    expect(checkLinearizable(keyValueModel, calls, { maxMemoryBytes: 100 })).toMatchObject({
      type: "undecided",
      text: "undecided (x): the search reached maxMemoryBytes (100)",
    });
  });

  it("reports both a part that fails and a part whose search reaches a limit", () => {
    const bad = parseHistory("a: [r1]");
    const long = parseHistory("a: [w1] [w2] [w3] [r3]").map((call) => ({
      ...call,
      operation: { ...call.operation, key: "y" },
    }));
    const { type, text } = checkLinearizable(keyValueModel, [...bad, ...long], { maxSteps: 2 });
    expect([type, text.split("\n").at(-1)]).toEqual([
      "not linearizable",
      "undecided (y): the search reached maxSteps (2)",
    ]);
  });

  it("returns the whole failing history and no culprit when `maxShrinkSteps` is 0", () => {
    const calls = parseHistory("a: [w1] [w2] [r1] [r2]");
    expect(checkLinearizable(keyValueModel, calls, { maxShrinkSteps: 0 })).toMatchObject({
      type: "not linearizable",
      culprit: null,
      calls: { length: 4 },
    });
  });

  it("works with a model that has no optional members", () => {
    const counter: Model<number, "add", number> = {
      initial: 0,
      step: (state, _, result) => (state + 1 === result ? result : undefined),
      stepOpen: (state) => state + 1,
      identify: String,
    };
    const added = (start: number, result: number): Call<"add", number> => ({
      client: "a",
      operation: "add",
      start,
      outcome: { type: "returned", at: start + 1, result },
    });
    const open: Call<"add", number> = { client: "b", operation: "add", start: 0, outcome: { type: "open" } };
    expect(checkLinearizable(counter, [added(0, 1), open, added(2, 3)]).type).toBe("linearizable");
    expect(checkLinearizable(counter, [added(0, 1), open, added(2, 4)])).toMatchObject({
      type: "not linearizable",
      text: expect.stringContaining("needs a state that gives 4"),
    });
  });
});

describe("the number of search steps", () => {
  const usual = {
    seed: 1,
    calls: 10_000,
    keys: 50,
    clients: 20,
    padding: 20,
    openShare: 0.01,
    values: Infinity,
    tellsRevisions: false,
  };

  it.each([
    ["without revisions", usual],
    ["with revisions", { ...usual, tellsRevisions: true }],
    ["with few different values", { ...usual, values: 4 }],
  ])("is below two per call for 10,000 calls of 20 clients on 50 keys, with 100 open calls, %s", (_, shape) => {
    const { type, steps } = checkLinearizable(keyValueModel, linearizableHistory(shape));
    expect(type).toBe("linearizable");
    expect(steps).toBeLessThan(2 * shape.calls);
  });

  it("is below two per call when one call in twenty is open", () => {
    const { type, steps } = checkLinearizable(keyValueModel, linearizableHistory({ ...usual, openShare: 0.05 }));
    expect(type).toBe("linearizable");
    expect(steps).toBeLessThan(2 * usual.calls);
  });

  it("is below 50,000 when none of 50 open writes explains a read", () => {
    const open = Array.from({ length: 50 }, (_, i): KeyValueCall => ({
      client: `c${i}`,
      operation: { type: "put", key: "x", value: String(i) },
      start: i,
      outcome: { type: "open" },
    }));
    const reads = ["1", "2", "1"].map((value, i): KeyValueCall => ({
      client: "r",
      operation: { type: "get", key: "x" },
      start: 1000 + 2 * i,
      outcome: { type: "returned", at: 1001 + 2 * i, result: { type: "entry", entry: { value } } },
    }));
    const { type, steps } = checkLinearizable(keyValueModel, [...open, ...reads]);
    expect(type).toBe("not linearizable");
    expect(steps).toBeLessThan(50_000);
  });
});
