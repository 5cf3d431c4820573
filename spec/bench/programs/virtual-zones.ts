// Three members with the orders, in one thread and on a virtual clock. Only links and syncs take time.
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type * as Library from "../../../lib/index.js";
import type { openDatabaseIn } from "../../../lib/open/sqlite/open.js";
import { settled, VirtualClock } from "../../../lib/testing/virtual-clock.js";
import { IDS } from "../cluster.js";
import { seededRandom } from "../counted/randomness.js";
import { type Arrivals, openLoop, type Samples } from "../open-loop.js";
import { obey } from "../orders.js";
import { type Calls, callsOf, PING_MS, SHOP, SYNC_MS } from "./workloads.js";

export type VirtualZonesOrders = typeof ORDERS;

interface Member extends Calls {
  readonly leads: () => boolean;
}

/** The time between two loads, in which the cluster becomes idle. */
const REST_MS = 200;

const [build = "", directory = ""] = process.argv.slice(2);
const { MemoryDisk, MemoryNetwork, MemoryStorage } = (await import(`${build}index.js`)) as typeof Library;
const open = await findOpener();
const clock = new VirtualClock();
const network = new MemoryNetwork({ seed: 1, clock });
network.setFaults({ delayMs: [PING_MS / 2, PING_MS / 2] });
const members = await runClock(Promise.all(IDS.map(openMember)));

/**
 * No entry point opens a database on given adapters, so this takes the function that `openTestDatabases` uses. The
 * bundler chooses its file and the name of its export, but keeps the name of the function.
 */
async function findOpener(): Promise<typeof openDatabaseIn> {
  const name = "openDatabaseIn";
  const file = readdirSync(new URL(build), { recursive: true, encoding: "utf8" })
    .filter((path) => path.endsWith(".js") && !path.startsWith("cjs"))
    .find((path) => readFileSync(new URL(path, build), "utf8").includes(`function ${name}(`));
  const exported = file === undefined ? {} : ((await import(`${build}${file}`)) as Record<string, unknown>);
  const found = Object.values(exported).find((value) => typeof value === "function" && value.name === name);
  if (found === undefined) throw new Error(`no module in ${build} exports ${name}; use a build of 0.3.0 or later`);
  return found as typeof openDatabaseIn;
}

async function openMember(id: string, seed: number): Promise<Member> {
  const peers = Object.fromEntries(IDS.map((peer) => [peer, peer]));
  const storage = new MemoryStorage(new MemoryDisk({ clock, syncLatencyMs: SYNC_MS }));
  const node = { id, peers, clock, seed, storage, transport: network.transport() };
  const store = await open(join(directory, id), { ...SHOP, node: node as never });
  return { ...callsOf(store, "orders"), leads: () => store.metrics.value.role === "leader" };
}

/** The databases are real files, and the clock stands still while a call of the file system is pending. */
async function runClock<T>(work: Promise<T>): Promise<T> {
  let isDone = false as boolean;
  const tick = async (): Promise<void> => {
    for (; !isDone; clock.runNext())
      do await settled();
      while (process.getActiveResourcesInfo().some((name) => /^(FSReq|CloseReq)/.test(name)));
  };
  return (await Promise.all([work.finally(() => (isDone = true)), tick()]))[0];
}

/** Each build gets the same arrivals on the same roles. */
async function arrive(arrivals: Arrivals, operation: "write" | "read"): Promise<Samples> {
  const sleep = (ms: number): Promise<void> => new Promise((resolve) => clock.schedule(ms, resolve));
  for (const member of members) await member.write(); // opens its session
  await sleep(REST_MS);
  const followers = members.filter((member) => !member.leads());
  const called = operation === "read" ? followers : [...followers, ...members.filter((member) => member.leads())];
  const random = seededRandom(12_345);
  const call = (): Promise<unknown> => (called[Math.floor(random() * called.length)] as Member)[operation]();
  return await openLoop(arrivals, call, { now: () => clock.now(), sleep, random });
}

const ORDERS = {
  readOnFollowers: (arrivals: Arrivals) => runClock(arrive(arrivals, "read")),
  writeOnAll: (arrivals: Arrivals) => runClock(arrive(arrivals, "write")),
};

await obey(ORDERS);
