import { fileURLToPath } from "node:url";
import { shortMessageOf } from "../../../lib/cli/terminal.js";
import { usualSizeOf } from "../growth/cases.js";
import type { Case, Outcome } from "../growth/rig.js";
import { FACTOR, judge, type Verdict } from "../growth/verdict.js";
import type { GrowthOrders, GrowthTask } from "../programs/growth-case.js";
import { numbers } from "../report.js";
import { type Stage, urlOf } from "../stage.js";

const CASE_LIMIT_MS = 600_000;
const WARM_UP_RUNS = 2;
/** A collector in other threads would go on during the next step. Many cases provoke warnings on purpose. */
const NODE_FLAGS = ["--expose-gc", "--single-threaded-gc", "--no-warnings"];

/** The CPU time of each feature at two sizes. A case that fails doesn't keep the others from running. */
export async function growth(stage: Stage): Promise<void> {
  const { report, setting } = stage;
  const verdicts: Verdict[] = [];
  const failed: string[] = [];
  report.showHeader("growth");
  for (const each of setting.cases) {
    stage.progress(each.name);
    try {
      verdicts.push(...(await measure(stage, each)));
    } catch (error) {
      if (stage.isClosed) throw error;
      report.note(`The case "${each.name}" failed: ${shortMessageOf(error)}`);
      failed.push(each.name);
    }
  }
  const marked = verdicts.filter(({ isMarked }) => isMarked);
  report.budget(`steps that grow faster than their job, of ${verdicts.length}`, [marked.length], { atMost: [0] });
  if (failed.length > 0) throw new Error(`these cases have no figures: ${failed.join(", ")}`);
}

async function measure(stage: Stage, each: Case): Promise<Verdict[]> {
  const { report, setting } = stage;
  const size = usualSizeOf(each, setting.scale);
  const [usual, large] = await runAtBothSizes(stage, each, size);
  const sizeText = (count: number): string => `${count.toLocaleString("en-US")} ${each.unit}`;
  const verdicts = judge(usual.readings, large.readings);
  for (const { step, job, usualMs, largeMs, ratio, isMarked } of verdicts) {
    const figures = [numbers([usualMs, largeMs]), numbers([ratio])];
    report.row("growth", each.name, sizeText(size), step, job, ...figures, isMarked ? "**too fast**" : "");
  }
  for (const { what, measured, atMost } of large.budgets)
    report.budget(`${what}, with ${sizeText(FACTOR * size)}`, [measured], { atMost: [atMost] });
  return verdicts;
}

async function runAtBothSizes(stage: Stage, { name }: Case, size: number): Promise<[Outcome, Outcome]> {
  const script = fileURLToPath(new URL("../programs/growth-case.js", import.meta.url));
  const task: GrowthTask = { build: urlOf(stage.setting.build), directory: stage.emptyDirectory(), name };
  const args = [...NODE_FLAGS, script, JSON.stringify(task)];
  // With SIGTERM, a case can end its own server. What it leaves in TMPDIR goes with the stage's directory.
  const program = stage.start<GrowthOrders>(
    process.execPath,
    args,
    { TMPDIR: task.directory },
    { killSignal: "SIGTERM" },
  );
  const limit = setTimeout(() => void program.kill(), CASE_LIMIT_MS);
  try {
    await program.ready();
    // The optimizer's work counts as CPU time, so a usual run before the large one would hide growth.
    for (let run = 0; run < WARM_UP_RUNS; run++) await program.ask("run", { size });
    const large = await program.ask("run", { size: FACTOR * size });
    return [await program.ask("run", { size }), large];
  } finally {
    clearTimeout(limit);
    await program.kill();
  }
}
