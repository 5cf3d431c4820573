import { appendFileSync, copyFileSync, mkdtempSync, rmSync } from "node:fs";
import { join, resolve } from "node:path";
import { copyBuildTo } from "../../support/built-once.js";
import { Child } from "../../support/child.js";
import { needing } from "../../support/skipping.js";
import { transpile } from "../../support/transpile.js";
import { MEASURES } from "./costs.js";

const MAIN = "spec/bench/main.ts";

/** Makes each order run a loop and two more statements. */
const PLANTED_COST = `
const plantedDatabase = new (require("better-sqlite3"))(":memory:");
function planted() {
  for (let round = 0; round < 10000; round += 1) Math.abs(round);
  plantedDatabase.prepare("SELECT 42").get();
  plantedDatabase.exec("SELECT 42");
}
module.exports = {
  async openDatabase(options) {
    const store = await exports.openDatabase(options);
    return { metrics: store.metrics, dispatch: (action) => (planted(), store.dispatch(action)) };
  },
};`;

/**
 * Counts one copy of the build against another, and returns the cells of the report's rows. The shared build is no
 * baseline, because other tests give it a bundled RxJS.
 */
async function countCopy(flags: readonly string[], addedCode = ""): Promise<string[][]> {
  const main = transpile([MAIN]).file(MAIN);
  const directory = mkdtempSync(resolve("node_modules/.cache/counted-")); // where they find their dependencies
  const [copy, baseline] = [join(directory, "modified"), join(directory, "baseline")];
  try {
    copyFileSync("package.json", join(directory, "package.json"));
    copyBuildTo(copy);
    copyBuildTo(baseline);
    appendFileSync(join(copy, "cjs/open/sqlite/index.js"), addedCode);
    const { code, lines, stderr } = await Child.node(main, "counted", "--build", copy, "--against", baseline, ...flags)
      .ended;
    if (code !== 0) throw new Error(`the benchmark failed:\n${stderr}`);
    return lines.map((line) => line.slice(2, -2).split(" | "));
  } finally {
    rmSync(directory, { recursive: true });
  }
}

function verdictsIn(rows: readonly string[][]): unknown[] {
  return rows.filter(([title]) => title?.startsWith("counted: ")).map((cells) => cells.at(-1));
}

function expectAgreement(rows: readonly string[][], workloads: number): void {
  const ratios = rows.filter(([, build]) => build?.startsWith("÷")).flatMap((cells) => cells.slice(2).map(Number));
  expect(ratios).toHaveLength(workloads * MEASURES.length);
  expect(ratios.filter((ratio) => !(Math.abs(ratio - 1) <= 0.001))).toEqual([]);
  expect(verdictsIn(rows)).toEqual(Array(workloads).fill("met"));
}

const describeOnLinux = needing("Linux", process.platform === "linux", describe);

describeOnLinux("npm run bench", () => {
  describe("counted", () => {
    it("counts every kind of work for an order, and the same within 0.1 % for a copy of the build", async () => {
      const rows = await countCopy(["--only", "order,1"]);
      const counts = rows.find(([, build]) => build === "rxraft")?.slice(2);
      expect(counts).toEqual(MEASURES.map((): unknown => expect.stringMatching(/^[\d.,]*[1-9]/)));
      expectAgreement(rows, 1);
    });

    it("agrees with a copy of the build in all workloads", async () => {
      expectAgreement(await countCopy([]), 12);
    });

    it("says that a planted cost misses the budget, and names its function and its statement", async () => {
      const rows = await countCopy(["--only", "order,1"], PLANTED_COST);
      expect(verdictsIn(rows)).toEqual(["**missed**"]);
      expect(
        rows.filter(([, against]) => /^\/.*\/baseline$/.test(against ?? "")).map((cells) => cells.slice(2)),
      ).toEqual([
        ["+30,000 steps", expect.stringMatching(/ planted$/)],
        ["+2 statements", "SELECT 42"],
      ]);
    });
  });
});
