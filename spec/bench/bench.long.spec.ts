import { closeSync, mkdtempSync, openSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { VirtualClock } from "../../lib/testing/virtual-clock.js";
import { Child } from "../support/child.js";
import { needing } from "../support/skipping.js";
import { transpile, type Transpiled } from "../support/transpile.js";
import { bytesBesideLog } from "./disk-usage.js";
import { closedLoop, type Load, median } from "./load.js";
import { openLoop, pooled, type Timing } from "./open-loop.js";
import { Report } from "./report.js";
import { BUDGETS, selectRows, wordsOf } from "./rows.js";
import { type Contestant, Results } from "./turns.js";

describe("closedLoop", () => {
  it("makes one call at a time for each caller", async () => {
    let [time, underWay, most] = [0, 0, 0];
    const call = async (): Promise<void> => {
      most = Math.max(most, (underWay += 1));
      await new Promise(setImmediate);
      underWay -= 1;
      time += 1;
    };
    await closedLoop({ callers: 5, warmSeconds: 0, seconds: 0.05 }, call, { now: () => time });
    expect([underWay, most]).toEqual([0, 5]);
  });

  it("counts only the answers after the warm-up", async () => {
    let time = 0;
    const call = async (): Promise<number> => (time += time < 1000 ? 100 : 10);
    const load = await closedLoop({ callers: 1, warmSeconds: 1, seconds: 2 }, call, { now: () => time });
    expect(load).toEqual({ perSecond: 100, p50Ms: 10, p99Ms: 10, slowestMs: 10, failures: 0, failure: null });
  });

  it("reports a call that fails, and doesn't count it as an answer", async () => {
    let time = 0;
    const call = async (): Promise<void> => {
      if ((time += 250) === 500) throw new Error("no leader");
    };
    const load = await closedLoop({ callers: 1, warmSeconds: 0, seconds: 1 }, call, { now: () => time });
    expect(load).toMatchObject({ perSecond: 3, failures: 1, failure: "no leader" });
  });
});

describe("openLoop", () => {
  const FOUR_CALLS = { perSecond: 100, seconds: 0.045 };
  let clock: VirtualClock;
  beforeEach(() => (clock = new VirtualClock()));
  const pass = (ms: number): Promise<void> => new Promise((resolve) => clock.schedule(ms, resolve));
  const run = async (call: () => Promise<unknown>, sleep: Timing["sleep"] = pass) => {
    const random = (): number => 1 - 1 / Math.E; // each gap is the mean gap
    const samples = openLoop(FOUR_CALLS, call, { now: () => clock.now(), sleep, random });
    await clock.advance(1000);
    return await samples;
  };

  it("begins calls while earlier ones are under way, and waits for all", async () => {
    const starts: number[] = [];
    const { latenciesMs } = await run(() => {
      starts.push(clock.now());
      return pass(100);
    });
    expect(starts.map(Math.round)).toEqual([10, 20, 30, 40]);
    expect(latenciesMs.map(Math.round)).toEqual([100, 100, 100, 100]);
  });

  it("counts the time for which a busy thread has delayed a call", async () => {
    const wakeLate = (): Promise<void> => pass(51.5);
    const { latenciesMs } = await run(() => Promise.resolve(), wakeLate);
    expect(latenciesMs.map(Math.round)).toEqual([40, 30, 20, 10]);
  });

  it("reports a call that fails, which counts as infinitely slow", async () => {
    const samples = await run(() => (clock.now() < 15 ? Promise.reject(new Error("no leader")) : Promise.resolve()));
    expect(pooled([samples], 1)).toMatchObject({ perSecond: 3, p99Ms: Infinity, failures: 1, failure: "no leader" });
  });
});

test("the median of an even number of values is the mean of the middle two", () => {
  expect([median([3, 1, 2]), median([4, 1, 3, 2])]).toEqual([2, 2.5]);
});

needing(
  "Linux",
  process.platform === "linux",
  test,
)("the bytes beside the log include deleted files that are open", () => {
  const directory = mkdtempSync(join(tmpdir(), "rxraft-usage-"));
  const files = ["snapshot", "deleted", "log-0000000001"].map((name) => openSync(join(directory, name), "w"));
  for (const file of files) writeFileSync(file, Buffer.alloc(1 << 16, 1));
  rmSync(join(directory, "deleted"));
  const bytes = bytesBesideLog({ directory, pid: process.pid });
  for (const file of files) closeSync(file);
  rmSync(directory, { recursive: true });
  expect(bytes).toBe(2 << 16);
});

describe("the report", () => {
  let report: Report;
  beforeEach(() => (report = new Report(() => undefined)));
  const rows = (): string[] => report.markdown().split("\n").slice(4);

  it("has medians, and ratios of contestants that were measured in the same round", () => {
    const entry = (name: string, ...rates: number[]): [Contestant, Load[][]] => [
      { name, load: () => Promise.reject(new Error("not called")) },
      [rates.map((perSecond) => ({ perSecond, p50Ms: 1, p99Ms: 12.345, failures: 0, failure: null }))],
    ];
    report.rates(
      "64 callers",
      new Results(new Map([entry("ours", 1000, 3000, 2000), entry("theirs", 400, 1000, 4000)])),
    );
    expect(rows()).toEqual(["| 64 callers | ours | 2,000 | 12.3 |  |", "|  | theirs | 1,000 | 12.3 | 2.5 |"]);
  });

  it("calls even a narrow miss a miss, and gives no verdict without a peer", () => {
    report.budget("rate", [2, 1.98], { atLeast: [2, 2] });
    report.budget("memory", [100, 50], { atMost: [100, 100] });
    report.budget("tail", [1.21], { atMost: [1.2] });
    report.budget("no peer", [], { atLeast: [1] });
    expect(rows()).toEqual([
      "| rate | 2 / 1.98 | 2 / 2 | met / **missed** |",
      "| memory | 100 / 50 | at most 100 / 100 | met |",
      "| tail | 1.21 | at most 1.2 | **missed** |",
      "| no peer | – | 1 | not measured |",
    ]);
  });
});

describe("--only", () => {
  it("selects the rows that have all words of any selector", () => {
    expect(selectRows("orders", ["read,remote", "64,spread,write"]).map(wordsOf)).toEqual([
      "write,spread,64",
      "read,remote,1",
      "read,remote,64",
    ]);
  });

  it.each(["orders", "limiter"] as const)("finds a row for each budget of %s", (work) => {
    expect(new Set(selectRows(work, ["budget"]).map(wordsOf))).toEqual(new Set(BUDGETS[work].map(({ row }) => row)));
  });
});

describe("npm run bench", () => {
  const MAIN = "spec/bench/main.ts";
  let built: Transpiled;
  const ENTRY_POINTS = [
    "lib/index.ts",
    "lib/open/sqlite/index.ts",
    "lib/ops/http/index.ts",
    "lib/ops/recovery/index.ts",
    "lib/ops/telemetry/prometheus.ts",
    "lib/remote/client/index.ts",
    "lib/testing/index.ts",
  ];
  beforeAll(() => (built = transpile([MAIN, ...ENTRY_POINTS])));
  afterAll(() => built.dispose());

  it("measures the chosen parts without the peers, and prints their rows", async () => {
    const build = dirname(built.file("lib/index.ts"));
    const flags = ["--no-peers", "--build", build, "--rounds", "1", "--seconds", "0.02", "--warm-up", "0.02"];
    const { code, lines } = await Child.node(built.file(MAIN), "subscriber", "dispatch", ...flags).ended;
    expect(code).toBe(0);
    expect(lines.filter((line) => /^\| .*\d callers/.test(line))).toEqual([
      expect.stringMatching(/^\| a subscriber .* \| [\d.,]+ \| 0\.9 \|/),
      expect.stringMatching(/\| `dispatch` \| [\d.,]+ \/ [\d.,]+ \/ [\d.,]+ \|/),
      expect.stringMatching(/over its warm rate, 64 callers \| [\d.,]+ \|$/),
    ]);
  });

  it("measures the orders of two builds on the virtual clock", async () => {
    const build = dirname(built.file("lib/index.ts"));
    const flags = ["--build", build, "--against", build, "--seconds", "0.01"];
    const { code, lines } = await Child.node(built.file(MAIN), "hops", ...flags).ended;
    expect(code).toBe(0);
    expect(lines.filter((line) => line.startsWith("| virtual clock"))).toEqual([
      expect.stringMatching(/a follower's read.* \| 1 \| at most 0\.55 \|/),
      expect.stringMatching(/300 writes a second.* \| [\d.]+ \/ [\d.]+ \| at most 0\.6 \/ 0\.6 \|/),
    ]);
  });

  it("measures the growth of the chosen cases, at the chosen sizes", async () => {
    const flags = ["--build", dirname(built.file("lib/index.ts")), "--case", "keys,client-reads", "--scale", "0.01"];
    const { code, lines } = await Child.node(built.file(MAIN), "growth", ...flags).ended;
    expect(code).toBe(0);
    expect(lines.filter((line) => /^\| (keys .* repeats|the requests|steps)/.test(line))).toEqual([
      expect.stringMatching(/^\| the requests of one client, with 50 reads at once \| \d+ \| at most 50 \|/),
      expect.stringMatching(/^\| steps that grow faster than their job, of 5 \| \d \| at most 0 \|/),
      expect.stringMatching(/^\| keys \| 91 idempotency keys \| 2,000 repeats \| constant \| [\d.,]+ \/ [\d.,]+ \|/),
    ]);
  });

  it("says what to install if a server is missing", async () => {
    const args = [built.file(MAIN), "limiter", "--build", dirname(built.file("lib/index.ts"))];
    const { code, lines } = await new Child(process.execPath, args, { env: { PATH: "" } }).ended;
    expect(code).toBe(1);
    expect(lines).toContainEqual(expect.stringMatching(/Redis is missing: .*apt install redis-server.*--no-peers/));
  });

  it.each([
    [["latency"], 'there is no part "latency"; the parts are counted, spread, light, '],
    [
      ["--against", "nowhere"],
      "--against: nowhere has no index.js; run `npm run build` in that clone and name its dist directory",
    ],
    [["--only", "read,leader"], '--only: no row has the words "read,leader"; the rows are write,follower,1 '],
    [["--case", "table,chair"], '--case: there is no case or area "chair"; the areas and their cases are\n  stores: '],
    [["--scale", "0"], '--scale: "0" is not a number above 0 and up to 100'],
    [["--seconds", "0"], '--seconds: "0" is not a number above 0 and up to 3600'],
  ])("says which argument is wrong in %j", async (args, sentence) => {
    const { code, stderr } = await Child.node(built.file(MAIN), ...args).ended;
    expect([code, stderr.slice(0, sentence.length)]).toEqual([2, sentence]);
  });
});
