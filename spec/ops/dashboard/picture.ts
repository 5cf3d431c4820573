/** Kills the leader of a real cluster under load, and saves the dashboard as docs/dashboard.png. README.md has the command. */
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";
import type { LocalCluster } from "../../../lib/cli/cluster.js";
import { HttpClient } from "../../../lib/cli/http-client.js";
import { connect, onSchedule, whileHolding } from "../../../lib/remote/client/index.js";
import { shownLeader, withCluster } from "./real-cluster.js";

const FILE = "docs/dashboard.png";

const browser = await chromium.launch({ executablePath: process.env["CHROMIUM"] ?? "/usr/bin/chromium" });
try {
  await withCluster(".build/lib/cli/main.js", async (cluster) => {
    const page = await browser.newPage({ viewport: { width: 1360, height: 1000 }, deviceScaleFactor: 1.5 });
    await page.goto(cluster.members[0]?.url ?? "");
    await shownLeader(page);
    for (let writer = 0; writer < 8; writer += 1) void keepWriting(cluster, writer);
    const urls = cluster.members.map(({ url }) => `${url}/store`);
    const replicas = await Promise.all(["r1", "r2", "r3"].map((name) => connect(urls, { name, state: false })));
    for (const replica of replicas) {
      whileHolding(replica, "outbox", ({ signal }) => once(signal, "abort"));
      onSchedule(replica, "0 3 * * *", () => undefined, { name: "report", anywhere: true });
    }
    await sleep(20_000);
    const leader = await shownLeader(page);
    cluster.processOf(leader).kill();
    await shownLeader(page, leader);
    await sleep(12_000);
    await page.screenshot({ path: FILE, fullPage: true });
    await Promise.all(replicas.map((replica) => replica.stop()));
  });
} finally {
  await browser.close();
}
console.log(`saved ${FILE}`);

/** Writes until the cluster has ended. Goes to the next member when a member does not answer. */
async function keepWriting(cluster: LocalCluster, writer: number): Promise<void> {
  const client = new HttpClient(1, 5000);
  let target = writer;
  while (cluster.running.length > 0) {
    const url = `${cluster.members[target % 3]?.url ?? ""}/kv/key-${writer}`;
    await Promise.all([client.send("PUT", url).catch(() => (target += 1)), sleep(25)]);
  }
  client.close();
}
