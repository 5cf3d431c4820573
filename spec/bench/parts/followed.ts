import { requireOptimizedDriver } from "../sqlite-driver.js";
import type { Stage } from "../stage.js";
import { type Contestant, inTurns } from "../turns.js";
import { startWorkloadCluster } from "../workload-cluster.js";

const QUERIES = 1000;
/** The queries read the orders, and `take` writes only the stock. */
const WORKLOADS = ["take", "write"].map((operation) => ({ operation, callers: 16 }));
/** A turn must also pay for the queries that run again in the background. */
const TURN_FACTOR = 2;

/** What followed queries cost the writes of their member. One cluster takes turns with and without them. */
export async function followed(stage: Stage): Promise<void> {
  requireOptimizedDriver();
  const { report, setting } = stage;
  const task = { build: setting.build, work: "orders" } as const;
  const plain = await startWorkloadCluster(stage, "without followed queries", task);
  const following: Contestant = {
    name: "with 1,000 followed queries",
    load: (order) => plain.load({ ...order, followedQueries: QUERIES }),
  };
  const both = [following, plain];
  await inTurns(stage, both, WORKLOADS, { rounds: 1, seconds: setting.warmUpSeconds / WORKLOADS.length });

  const turns = { rounds: setting.rounds, seconds: TURN_FACTOR * setting.seconds };
  const results = await inTurns(stage, both, WORKLOADS, turns);
  const [other = NaN, same = NaN] = results.ratios(following, plain);
  report.rates("16 callers on a follower write another table / the table of the queries", results);
  report.budget("writes beside 1,000 followed queries of another table ÷ without", [other], { atLeast: [0.7] });
  report.figure("writes beside 1,000 followed queries of the same table ÷ without", [same]);
}
