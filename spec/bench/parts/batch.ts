import type { Stage } from "../stage.js";
import { inTurns, warmUp } from "../turns.js";
import { startWorkloadCluster, type WorkloadCluster } from "../workload-cluster.js";

/** An order as a batch of `d1Of`, beside the declared transaction with the same statements. The callers are on a follower. */
export async function batch(stage: Stage): Promise<void> {
  const start = async (name: string, usesBatches: boolean): Promise<WorkloadCluster> => {
    const task = { build: stage.setting.build, work: "orders", usesBatches } as const;
    return await warmUp(stage, await startWorkloadCluster(stage, name, task), 1, 64);
  };
  const declared = await start("a declared transaction", false);
  const batched = await start("a batch", true);
  for (const callers of [1, 64]) {
    const results = await inTurns(stage, [declared, batched], [{ callers }]);
    const load = callers === 1 ? "1 caller" : `${callers} callers`;
    stage.report.rates(`orders, ${load}`, results);
    stage.report.budget(`${load}: rate of a batch ÷ a declared transaction`, results.ratios(batched, declared), {
      atLeast: [0.8],
    });
  }
}
