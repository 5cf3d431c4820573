import { randomUUID } from "node:crypto";
import { fileURLToPath } from "node:url";
import { addressOf, Cluster, IDS, peersAt } from "./cluster.js";
import type { Delays } from "./delays.js";
import { together } from "./load.js";
import type { Program } from "./orders.js";
import type { WorkloadClientOrders, WorkloadClientTask } from "./programs/workload-client.js";
import type { WorkloadMemberOrders, WorkloadMemberTask } from "./programs/workload-member.js";
import { type Stage, urlOf } from "./stage.js";
import type { Contestant } from "./turns.js";

export interface WorkloadCluster extends Contestant {
  readonly members: readonly Program<WorkloadMemberOrders>[];
}

/** Three members with the orders or the rate limiter. The `place` of a load says where its callers are. */
export async function startWorkloadCluster(
  stage: Stage,
  name: string,
  { build: directory, work, ...rest }: Omit<WorkloadMemberTask, "node" | "port" | "token">,
  delays?: Delays,
): Promise<WorkloadCluster> {
  const [raftPorts, ports] = [await stage.ports(IDS.length), await stage.ports(IDS.length)];
  const peers = peersAt((await delays?.linksTo(raftPorts)) ?? raftPorts);
  const [build, token] = [urlOf(directory), randomUUID()];
  const script = fileURLToPath(new URL("./programs/workload-member.js", import.meta.url));
  const cluster = await Cluster.start(name, IDS.length, (at) => {
    const node = { id: IDS[at] ?? "", peers, listen: addressOf(raftPorts[at]), dataDir: stage.emptyDirectory() };
    const task: WorkloadMemberTask = { ...rest, build, work, node, port: ports[at] ?? 0, token };
    return stage.startNode<WorkloadMemberOrders>(script, [JSON.stringify(task)], delays?.diskEnv).ready();
  });
  let client: Program<WorkloadClientOrders> | undefined;
  return {
    name,
    members: cluster.members,
    async load(order) {
      if (order.place === "spread") {
        const share = { ...order, callers: Math.floor(order.callers / IDS.length) };
        return together(await Promise.all(cluster.members.map((member) => member.ask("load", share))));
      }
      const { follower } = await cluster.roles();
      if (order.place !== "remote") return await follower.ask("load", order);
      client ??= await startClient(stage, { type: "rxraft", build, work, token, port: await follower.ask("port") });
      return await client.ask("load", order);
    },
  };
}

export function startClient(stage: Stage, task: WorkloadClientTask): Promise<Program<WorkloadClientOrders>> {
  const script = fileURLToPath(new URL("./programs/workload-client.js", import.meta.url));
  return stage.startNode<WorkloadClientOrders>(script, [JSON.stringify(task)]).ready();
}
