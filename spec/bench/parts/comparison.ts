import { type Cluster, startRxraft } from "../cluster.js";
import type { Stage } from "../stage.js";
import { inTurns, warmUp } from "../turns.js";
import { startInProcess } from "./memory.js";

const CALLERS = [{ callers: 1 }, { callers: 64 }, { callers: 1024 }];
/** The leader rests for a second or more after a check, and a turn must have several. */
const TURN_FACTOR = 4;

export async function comparison(stage: Stage): Promise<void> {
  await rates(stage);
  await steps(stage);
}

async function rates(stage: Stage): Promise<void> {
  const { report, setting } = stage;
  const checked = await warmUp(stage, await startRxraft(stage, "`dispatch`", "records"));
  const options = () => ({ compare: false as const });
  const unchecked = await warmUp(
    stage,
    await startRxraft(stage, "`dispatch` with `compare: false`", "records", { options }),
  );
  const equalBefore = await equalIndexOf(checked);
  const turns = { rounds: setting.rounds, seconds: TURN_FACTOR * setting.seconds };
  const results = await inTurns(stage, [checked, unchecked], CALLERS, turns);
  if ((await equalIndexOf(checked)) === equalBefore)
    throw new Error("no check has found the members equal during the turns");
  report.rates("a store of 10,000 records, 1 / 64 / 1,024 callers", results);
  const costs = results.ratios(checked, unchecked).map((ratio) => 100 * (1 - ratio));
  report.budget("rate of `dispatch` that checks cost, %, 1 / 64 / 1,024 callers", costs, { atMost: [5, 5, 5] });
}

async function equalIndexOf(cluster: Cluster): Promise<number> {
  return await (await cluster.roles()).leader.ask("equalIndex");
}

async function steps(stage: Stage): Promise<void> {
  const longest: number[] = [];
  for (const hasDates of [false, true]) {
    const program = await startInProcess(stage, stage.setting.build);
    const checks = await program.ask("checkSteps", { hasDates });
    await program.kill();
    longest.push(Math.max(...checks.map(({ stepMs }) => stepMs)));
    const what = `a check of 100 MB${hasDates ? " with a `Date` in each row" : ""}: the first / after one change`;
    stage.report.figure(
      what,
      checks.map(({ wholeMs }) => wholeMs),
      "ms",
    );
  }
  const what = "longest step of a check of 100 MB without garbage collection, ms: plain / with dates";
  stage.report.budget(what, longest, { atMost: [10, 10] });
}
