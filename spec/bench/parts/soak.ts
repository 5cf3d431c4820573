import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { cpSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { messageOf } from "../../../lib/cli/terminal.js";
import { bundle } from "../../store/sqlite/bundle.js";
import { post } from "../../store/sqlite/orders.js";
import { addressOf, Cluster, IDS } from "../cluster.js";
import type { ServiceOrders } from "../programs/orders-service.js";
import { numbers } from "../report.js";
import { requireOptimizedDriver } from "../sqlite-driver.js";
import type { Stage } from "../stage.js";

const USERS = Array.from("abcdefghijklmnopqrst");
/** Each order has an idempotency key. Those of an hour stay within the limits for one user and for all. */
const ORDERS_PER_SECOND = 20;
const KEEP_CANCELLED_MS = 60_000;

interface Service {
  readonly cluster: Cluster<ServiceOrders>;
  readonly origins: readonly string[];
}

/** The memory of `examples/orders` over time, while orders are placed, read, cancelled and purged at a steady rate. */
export async function soak(stage: Stage): Promise<void> {
  requireOptimizedDriver();
  const { report, setting } = stage;
  const webhook = createServer((_request, response) => response.writeHead(204).end()).listen(0, "127.0.0.1");
  await once(webhook.unref(), "listening");
  const service = await start(stage, `http://${addressOf((webhook.address() as AddressInfo).port)}`);

  let orders = 0;
  await sample(stage, service, 0, orders);
  for (let minute = 1; minute <= setting.minutes; minute += 1) {
    const endsAt = performance.now() + 60_000;
    const outcomes = (await Promise.all(USERS.map((user) => shop(service, user, endsAt)))).flat();
    const failures = outcomes.filter((outcome) => outcome !== null);
    if (failures.length > 0) report.note(`${failures.length} orders failed: ${failures[0] ?? ""}`);
    orders += outcomes.length - failures.length;
    await sample(stage, service, minute, orders);
  }
  webhook.close();
}

async function start(stage: Stage, webhookUrl: string): Promise<Service> {
  const directory = stage.emptyDirectory();
  cpSync("examples/orders", directory, { recursive: true });
  const [server, database] = ["server.ts", "database.ts"].map((name) => JSON.stringify(`./${name}`));
  writeFileSync(join(directory, "service.ts"), `export * from ${server}; export { db } from ${database};`);
  const service = await bundle(join(directory, "service.ts"), stage.setting.build, directory);
  const script = fileURLToPath(new URL("../programs/orders-service.js", import.meta.url));
  const [raftPorts, httpPorts] = [await stage.ports(IDS.length), await stage.ports(IDS.length)];
  const env = {
    PEERS: IDS.map((id, at) => `${id}=${addressOf(raftPorts[at])}/${httpPorts[at] ?? 0}`).join(),
    KEEP_CANCELLED_MS: String(KEEP_CANCELLED_MS),
    WEBHOOK_URL: webhookUrl,
  };
  const cluster = await Cluster.start<ServiceOrders>("the orders service", IDS.length, (at) => {
    const own = { NODE_ID: IDS[at], DATA_DIR: stage.emptyDirectory(), ...env };
    return stage.start<ServiceOrders>(process.execPath, ["--expose-gc", script, service], own).ready();
  });
  return { cluster, origins: httpPorts.map((port) => `http://${addressOf(port)}`) };
}

/** One user's share of the orders, on each member in turn. Resolves with null for each success, or else the reason. */
async function shop({ origins }: Service, user: string, endsAt: number): Promise<(string | null)[]> {
  const gapMs = (1000 * USERS.length) / ORDERS_PER_SECOND;
  const outcomes: (string | null)[] = [];
  let dueAt = performance.now() + (gapMs * USERS.indexOf(user)) / USERS.length;
  for (; Math.max(dueAt, performance.now()) < endsAt; dueAt += gapMs) {
    await setTimeout(Math.max(0, dueAt - performance.now()));
    outcomes.push(await order(origins[outcomes.length % origins.length] ?? "", user).then(() => null, messageOf));
  }
  return outcomes;
}

async function order(origin: string, user: string): Promise<void> {
  const placed = await post(`${origin}/orders`, { item: "teapot" }, randomUUID(), user);
  if (placed.status !== 201) throw new Error(JSON.stringify(placed));
  const read = await fetch(`${origin}/orders/${placed.order.id}`);
  const text = await read.text();
  if (!read.ok) throw new Error(text);
  const cancelled = await post(`${origin}/orders/${placed.order.id}/cancel`, {}, undefined, user);
  if (cancelled.status !== 200) throw new Error(JSON.stringify(cancelled));
}

/** Only the last member collects its garbage first. It shows what is alive, and the others what an operator sees. */
async function sample({ report }: Stage, { cluster }: Service, minute: number, orders: number): Promise<void> {
  const { leader } = await cluster.roles();
  await leader.ask("purge");
  const counts = [minute, orders, await leader.ask("rows")].map((count) => numbers([count]));
  await cluster.members.at(-1)?.ask("collectGarbage");
  const memories = await Promise.all(cluster.members.map((member) => member.ask("memory")));
  const columns = (["rss", "heapTotal", "young", "heapUsed", "external"] as const).map((name) =>
    numbers(memories.map((memory) => memory[name] / 2 ** 20)),
  );
  report.row("soak", ...counts, ...columns);
}
