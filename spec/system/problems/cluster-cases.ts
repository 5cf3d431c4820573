import type { CLUSTER_PROBLEMS } from "../../../lib/events/problems/cluster-rules.js";
import { NOTES } from "../../ops/http/served-cluster.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";
import type { Cases } from "./case.js";

export const CLUSTER_CASES = {
  async memberUnreachable({ sees, seesHealth }) {
    const cluster = await RolloutCluster.started(NOTES);
    await cluster.lead("a");
    cluster.crash("c");
    await cluster.settle();
    await sees(cluster.running, "c");
    await cluster.start("c", NOTES);
    await cluster.settle();
    await seesHealth(cluster.running);
  },

  async noLeader({ sees, seesHealth }) {
    const cluster = await RolloutCluster.started(NOTES);
    for (const id of "bc") cluster.crash(id);
    await cluster.settle(15_000);
    await sees(cluster.running, "a", "No majority");
    for (const id of "bc") await cluster.start(id, NOTES);
    await cluster.settle();
    await seesHealth(cluster.running);
  },
} as Cases<typeof CLUSTER_PROBLEMS>;
