import { fileURLToPath } from "node:url";
import { changesOf, type Costs, MEASURES, ratioOf, worstMeasure } from "../counted/costs.js";
import type { CountedRow } from "../counted/workloads.js";
import type { CountedOrders, CountedTask } from "../programs/counted-cluster.js";
import { numbers, type Report } from "../report.js";
import { selectCountedRows, wordsOf } from "../rows.js";
import { type Stage, urlOf } from "../stage.js";

export const LAST_RELEASE = "rxraft 0.9.0";
const BUDGET = 1.03;
/** For one order under load, on all members together. */
const ORDER_BUDGET = { statements: 15, "file calls": 15 };
const SHOWN_CHANGES = 6;

/** V8 must decide nothing by time or by chance. Its optimizer would also drop some calls from the coverage. */
const V8_FLAGS = [
  "--no-opt",
  "--no-maglev",
  "--single-threaded",
  "--random-seed=1",
  "--hash-seed=1",
  "--no-memory-reducer",
  "--no-incremental-marking",
  "--no-flush-bytecode",
  // For `meterHeap`: all objects begin in the young generation, and a whole workload fits there.
  "--no-allocation-site-pretenuring",
  "--expose-gc",
  "--min-semi-space-size=128",
  "--max-semi-space-size=128",
];

interface Build {
  readonly name: string;
  readonly build: string;
}

type Result = Costs & Pick<Build, "name">;

/** The work for one call in this build, over that in another. The machine's speed doesn't count, so there are no rounds. */
export async function counted(stage: Stage): Promise<void> {
  const { report, setting } = stage;
  const rows = selectCountedRows(setting.only);
  if (rows.length === 0) return report.note('--only selects no row of the part "counted"');
  const baselines = await stage.baselines(LAST_RELEASE, async (name, build) => ({ name, build }));
  for (const row of rows) {
    stage.progress(wordsOf(row));
    const [own, ...others] = await Promise.all([
      count(stage, row, { name: "rxraft", build: setting.build }),
      ...baselines.map((baseline) => count(stage, row, baseline)),
    ]);
    report.row(
      "counted",
      wordsOf(row),
      own.name,
      ...MEASURES.map((each) => numbers([own.counts[each] / callsIn(row)])),
    );
    if (row.operation === "order" && row.callers > 1) reportOrder(report, row, own);
    for (const other of others) {
      reportRatios(report, row, own, other);
      reportChanges(report, row, own, other);
    }
  }
}

async function count(stage: Stage, row: CountedRow, { name, build }: Build): Promise<Result> {
  const script = fileURLToPath(new URL("../programs/counted-cluster.js", import.meta.url));
  const task: CountedTask = { build: urlOf(build), directory: stage.emptyDirectory(), ...row };
  const program = await stage
    .start<CountedOrders>(process.execPath, [...V8_FLAGS, script, JSON.stringify(task)])
    .ready();
  const costs = await program.ask("count", { calls: callsIn(row) });
  await program.kill();
  return { name, ...costs };
}

function callsIn({ callers }: CountedRow): number {
  return Math.max(200, 8 * callers);
}

function reportOrder(report: Report, row: CountedRow, { counts }: Result): void {
  for (const measure of ["statements", "file calls"] as const)
    report.budget(`${measure} for each call: ${wordsOf(row)}`, [counts[measure] / callsIn(row)], {
      atMost: [ORDER_BUDGET[measure]],
    });
}

function reportRatios(report: Report, row: CountedRow, { counts }: Result, other: Result): void {
  const precisely = (ratios: readonly number[]): string => ratios.map((ratio) => ratio.toFixed(4)).join(" / ");
  const cells = MEASURES.map((measure) => precisely([ratioOf(measure, counts, other.counts)]));
  report.row("counted", wordsOf(row), `÷ ${other.name}`, ...cells);
  const worst = worstMeasure(counts, other.counts);
  const title = `counted: ${wordsOf(row)} ÷ ${other.name}, highest ratio (${worst})`;
  report.budget(title, [ratioOf(worst, counts, other.counts)], { atMost: [BUDGET] }, precisely);
}

function reportChanges(report: Report, row: CountedRow, own: Result, other: Result): void {
  for (const measure of ["steps", "statements"] as const)
    for (const { name, change } of changesOf(own[measure], other[measure]).slice(0, SHOWN_CHANGES)) {
      const amount = `${change > 0 ? "+" : ""}${numbers([change / callsIn(row)])} ${measure}`;
      const cell = name.replaceAll(/\s+/g, " ").slice(0, 80).replaceAll("|", "\\|");
      report.row("changes", wordsOf(row), other.name, amount, cell);
    }
}
