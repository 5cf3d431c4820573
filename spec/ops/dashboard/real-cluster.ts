import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Locator, Page } from "playwright-core";
import { findFree, LocalCluster, type NodePlan, planCluster, planJoiner } from "../../../lib/cli/cluster.js";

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

/** Waits until the page shows a leader other than `except`, and returns its id. */
export async function shownLeader(page: Page, except = ""): Promise<string> {
  const leaders = page.locator(`.node[data-status=leader]:not([data-node="${except}"])`);
  return (await leaders.first().getAttribute("data-node")) ?? "";
}

export function card(page: Page, id: string, status?: string): Locator {
  return page.locator(`.node[data-node=${id}]${status === undefined ? "" : `[data-status=${status}]`}`);
}
