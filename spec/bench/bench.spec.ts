import { Child } from "../support/child.js";
import { transpile, type Transpiled } from "../support/transpile.js";
import { closedLoop, median } from "./load.js";
import { tableOf } from "./table.js";

test("closedLoop makes one call at a time for each caller, and counts the answers after the warm-up", async () => {
  let underWay = 0;
  let most = 0;
  const { perSecond, p99Ms } = await closedLoop(5, 0.02, async () => {
    most = Math.max(most, (underWay += 1));
    await new Promise(setImmediate);
    underWay -= 1;
  });
  expect([underWay, most]).toEqual([0, 5]);
  expect(perSecond).toBeGreaterThan(0);
  expect(p99Ms).toBeGreaterThan(0);
});

test("the median of an even number of values is the mean of the middle two", () => {
  expect([median([3, 1, 2]), median([4, 1, 3, 2])]).toEqual([2, 2.5]);
});

test("the table has medians, and ratios of builds that were measured in the same round", () => {
  const run = (value: number) => [{ name: "64 callers", value, unit: "/s" as const }];
  const result = {
    title: "in memory",
    runs: [
      [run(1000), run(3000), run(2000)],
      [run(500), run(1000), run(4000)],
    ],
  };
  expect(tableOf([result], ["this build", "../old/dist"])).toBe(
    [
      "in memory      this build   ../old/dist   this / ../old/dist",
      "  64 callers     2,000 /s      1,000 /s               2.00 ×",
    ].join("\n"),
  );
  expect(tableOf([{ title: "in memory", runs: [[run(12.345)]] }], ["this build"])).toBe(
    "in memory\n  64 callers   12.3 /s",
  );
});

describe("npm run bench", () => {
  const MAIN = "spec/bench/main.ts";
  let built: Transpiled;
  beforeAll(() => (built = transpile([MAIN, "spec/bench/in-process.ts", "spec/bench/member.ts", "lib/index.ts"])));
  afterAll(() => built.dispose());

  it("measures each part and prints the values as JSON", async () => {
    const { code, lines, stderr } = await Child.node(
      built.file(MAIN),
      "memory",
      "durable",
      "subscriber",
      "--rounds",
      "1",
      "--seconds",
      "0.02",
      "--json",
    ).ended;
    expect({ code, stderr }).toEqual({ code: 0, stderr: "" });
    const { results } = JSON.parse(lines.join("\n")) as {
      readonly results: readonly { readonly runs: readonly (readonly { readonly value: number }[][])[] }[];
    };
    const values = results.map(({ runs }) => runs.flat(2).map(({ value }) => value));
    expect(values.map(({ length }) => length)).toEqual([8, 8, 1]);
    for (const value of values.flat()) expect(value).toBeGreaterThan(0);
  });

  it.each([
    [
      ["latency"],
      'there is no part "latency"; the parts are memory, durable, unisolated, service, subscriber, step, waiting, state, busy',
    ],
    [
      ["--against", "nowhere"],
      "--against: nowhere has no index.js; run `npm run build` in that clone and name its dist directory",
    ],
    [["--seconds", "0"], '--seconds: "0" is not a number above 0 and up to 3600'],
  ])("says which argument is wrong in %j", async (args, sentence) => {
    const { code, stderr } = await Child.node(built.file(MAIN), ...args).ended;
    expect([code, stderr.split("\n")[0]]).toEqual([2, sentence]);
  });
});
