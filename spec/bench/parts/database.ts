import type { Workload } from "../load.js";
import type { WorkloadMemberTask } from "../programs/workload-member.js";
import type { Stage } from "../stage.js";
import { SQLITE_BASELINE } from "../tools.js";
import { type Contestant, inTurns, run } from "../turns.js";
import { startWorkloadCluster } from "../workload-cluster.js";
import { requireOptimizedDriver } from "../sqlite-driver.js";

const WORKLOADS: readonly Workload[] = [
  { callers: 1, place: "follower" },
  { callers: 63, place: "spread" },
  { callers: 3, place: "spread" },
];
const TITLE = "orders in SQLite: one caller on a follower / 21 on each member / one on each";

/** What it costs that a transaction is tried first, and that members take turns. */
export async function database(stage: Stage): Promise<void> {
  requireOptimizedDriver();
  const own = await start(stage, "openDatabase", { opener: "openDatabase", build: stage.setting.build });
  const earlier = await stage.peer("openSqlite of 0.2.0", (name) =>
    start(stage, name, { opener: "openSqlite", build: stage.tool(SQLITE_BASELINE) }),
  );
  const others = await stage.otherBuilds((name, build) => start(stage, name, { opener: "openDatabase", build }));
  const results = await inTurns(stage, [own, ...earlier, ...others], WORKLOADS);
  stage.report.rates(TITLE, results);
  stage.report.budget(`over openSqlite of 0.2.0: ${TITLE}`, results.ratios(own, earlier[0]), {
    atLeast: [0.9, 0.6, 0.33],
  });
}

async function start(
  stage: Stage,
  name: string,
  task: Pick<WorkloadMemberTask, "opener" | "build">,
): Promise<Contestant> {
  const contestant = await startWorkloadCluster(stage, name, { ...task, work: "orders" });
  stage.progress(`warming up ${name}`);
  for (const workload of WORKLOADS) await run(stage, contestant, workload, stage.setting.warmUpSeconds / 2, 0);
  return contestant;
}
