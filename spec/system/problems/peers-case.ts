import { NOTES } from "../../ops/http/served-cluster.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";
import type { Case } from "./case.js";

export const peersDiffer: Case = async ({ sees, seesHealth }) => {
  const cluster = new RolloutCluster();
  await cluster.start("a", { ...NOTES, node: { peers: { a: "a" } } });
  await cluster.leader();
  for (const id of cluster.ids) await cluster.start(id, NOTES);
  await cluster.settle();
  const { node } = cluster.store("a");
  expect((await sees([node], "b")).nextStep).toContain("`rxraft member add b`");
  await cluster.run(node.changeMembership({ add: { b: "b", c: "c" } }));
  await cluster.settle();
  await seesHealth(cluster.running);
};
