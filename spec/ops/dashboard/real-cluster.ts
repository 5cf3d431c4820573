import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Locator, Page } from "playwright-core";
import { findFree, LocalCluster, type NodePlan, planCluster, planJoiner } from "../../../lib/cli/cluster.js";
import { defined } from "../../support/defined.js";
import { Network } from "../../system/chaos/network.js";

/** Runs the processes a, b and c while `use` runs. `joiner` is the plan of a fourth process, d. */
export async function withCluster(
  script: string,
  use: (cluster: LocalCluster, joiner: NodePlan) => Promise<void>,
): Promise<void> {
  const options = { dataDir: mkdtempSync(join(tmpdir(), "rxraft-dashboard-")), clusterId: "demo" };
  const [raftPort = 0, httpPort = 0, ...ports] = await findFree(8);
  const cluster = new LocalCluster(planCluster({ ...options, raftPorts: ports, httpPorts: ports.slice(3) }), script);
  try {
    await cluster.start();
    await use(cluster, planJoiner(options, "d", raftPort, httpPort));
  } finally {
    await cluster.kill();
    rmSync(options.dataDir, { recursive: true });
  }
}

/** Like `withCluster`, but the members reach each other through proxies, with which `network` can cut single links. */
export async function withProxiedCluster(
  script: string,
  use: (cluster: LocalCluster, network: Network) => Promise<void>,
): Promise<void> {
  const options = { dataDir: mkdtempSync(join(tmpdir(), "rxraft-dashboard-")), clusterId: "demo" };
  const ports = await findFree(9);
  const network = new Network(() => 0);
  const members: NodePlan[] = [];
  for (const [i, plan] of planCluster({ ...options, raftPorts: ports, httpPorts: ports.slice(3) }).entries()) {
    const ownPort = defined(ports[6 + i]);
    await network.add(plan.id, plan.raftPort, ownPort);
    members.push({ ...plan, args: [...plan.args, "--listen", `127.0.0.1:${ownPort}`] });
  }
  const cluster = new LocalCluster(members, script);
  try {
    await cluster.start();
    await use(cluster, network);
  } finally {
    await cluster.kill();
    await network.close();
    rmSync(options.dataDir, { recursive: true });
  }
}

/** Waits until the page shows a leader other than `except`, and returns its id. */
export async function shownLeader(page: Page, except = ""): Promise<string> {
  const leaders = page.locator(`.node[data-status=leader]:not([data-node="${except}"])`);
  return (await leaders.first().getAttribute("data-node")) ?? "";
}

export function card(page: Page, id: string, status?: string): Locator {
  return page.locator(`.node[data-node=${id}]${status === undefined ? "" : `[data-status=${status}]`}`);
}
