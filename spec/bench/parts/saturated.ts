import type { Workload } from "../load.js";
import { requireOptimizedDriver } from "../sqlite-driver.js";
import type { Stage } from "../stage.js";
import { PIPE_BASELINE } from "../tools.js";
import { inTurns } from "../turns.js";
import { residentMiB } from "../usage.js";
import { startWorkloadCluster, type WorkloadCluster } from "../workload-cluster.js";

const TITLE = "orders on loopback, 3 × 1 / 1 × 16 / 3 × 21 callers";
const WORKLOADS: readonly Workload[] = [
  { place: "spread", callers: 3 },
  { place: "follower", callers: 16 },
  { place: "spread", callers: 63 },
];

/** Writes of `openDatabase` without pauses or delays, where the processors set the rate. */
export async function saturated(stage: Stage): Promise<void> {
  requireOptimizedDriver();
  const { report, setting } = stage;
  const start = (name: string, build: string): Promise<WorkloadCluster> =>
    startWorkloadCluster(stage, name, { build, work: "orders", opener: "openDatabase" });
  const own = await start("rxraft", setting.build);
  const others = await stage.baselines("rxraft 0.3.0", PIPE_BASELINE, start);
  const warmUp = { rounds: 1, seconds: setting.warmUpSeconds / WORKLOADS.length };
  await inTurns(stage, [own, ...others], WORKLOADS, warmUp);

  const results = await inTurns(stage, [own, ...others], WORKLOADS);
  report.rates(TITLE, results);
  for (const other of others) {
    report.budget(`${TITLE} ÷ ${other.name}`, results.ratios(own, other), { atLeast: [0.9, 0.9, 0.9] });
    const memory = residentMiB(own.members) / residentMiB(other.members);
    report.budget(`memory after those orders ÷ ${other.name}`, [memory], { atMost: [1.1] });
  }
}
