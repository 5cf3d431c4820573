import { startRxraft } from "../cluster.js";
import type { Stage } from "../stage.js";
import { SQLITE_BASELINE } from "../tools.js";
import { inTurns, run, warmUp } from "../turns.js";
import { residentMiB } from "../usage.js";
import { CALLERS, spreadOver } from "./requests.js";

const TITLE = "separate calls on all members, 3 / 63 / 1,023 callers";

/** The workload of the part `spread` must stay as fast as in release 0.2.0, and need no more memory. */
export async function regression(stage: Stage): Promise<void> {
  const { report, setting } = stage;
  const start = async (name: string, build: string) => spreadOver(await startRxraft(stage, name, "rows", { build }));
  const [release] = await stage.peer("rxraft 0.2.0", (name) => start(name, stage.tool(SQLITE_BASELINE)));
  if (release === undefined) return;
  const own = await start("rxraft", setting.build);
  const both = [own, release];
  const memory = (when: string): number => {
    const [ours = NaN, theirs = NaN] = both.map(({ servers }) => residentMiB(servers) / servers.length);
    report.figure(`memory of one member ${when}: rxraft / 0.2.0`, [ours, theirs], "MiB");
    return ours / theirs;
  };

  await Promise.all(both.map((each) => run(stage, each, { pace: 100, callers: 3 }, 5 * setting.seconds)));
  const light = memory("at 100 writes a second");
  for (const each of both) await warmUp(stage, each);
  const results = await inTurns(stage, both, CALLERS);
  const full = memory("after the full load");

  report.rates(TITLE, results);
  const ratios = results.medians(own).map((rate, at) => rate / (results.medians(release)[at] ?? NaN));
  report.budget(`${TITLE}, over 0.2.0`, ratios, { atLeast: [0.9, 0.9, 0.9] });
  report.budget("memory at a light / after the full load, over 0.2.0", [light, full], { atMost: [1.1, 1.1] });
}
