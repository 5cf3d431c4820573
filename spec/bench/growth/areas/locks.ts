import type { Lock } from "../../../../lib/index.js";
import { finish, openStores } from "../clusters.js";
import { opsOf } from "../http.js";
import { atOnce, oneByOne, range } from "../loops.js";
import { COUNTER } from "../programs.js";
import type { Case, Rig } from "../rig.js";
import { connectOverHttp } from "./clients.js";

export const LOCKS: readonly Case[] = [
  { name: "lock-names", size: 470, unit: "locks", run: names },
  { name: "lock-queue", size: 290, unit: "waiters for one lock", run: queue },
  { name: "lock-client", size: 89, maxSize: 900, unit: "locks or waiters of one client", run: overHttp },
];

const release = (lock: Lock) => lock.release();

async function names(rig: Rig, size: number): Promise<void> {
  const { cluster, store } = await openStores(rig, COUNTER);
  const locks: Lock[] = [];
  await rig.linear("take one by one", () => oneByOne(size, async (at) => locks.push(await store.lock(`lock ${at}`))));
  await rig.linear("hold for 20 s", () => cluster.advance(20_000));
  await rig.constant("500 writes meanwhile", () => oneByOne(500, () => store.dispatch(1)));
  const { ask } = opsOf(rig, store);
  await rig.constant("20 times /application.json", () => oneByOne(20, () => ask("/application.json")));
  await rig.constant("20 scrapes", () => oneByOne(20, () => ask("/metrics")));
  await rig.linear("release one by one", () => oneByOne(size, (at) => locks[at]?.release()));
}

async function queue(rig: Rig, size: number): Promise<void> {
  const { cluster, store } = await openStores(rig, COUNTER);
  const first = await store.lock("door");
  const { passed } = await rig.linear("queue", async () => {
    const all = atOnce(size, () => store.lock("door").then(release));
    await cluster.advance(100);
    return { passed: all };
  });
  await rig.linear("wait for 20 s", () => cluster.advance(20_000));
  await rig.linear("pass the lock through all", () => finish(cluster, Promise.all([first.release(), passed])));

  await store.lock("door");
  const controllers = range(size).map(() => new AbortController());
  const aborted = Promise.allSettled(controllers.map(({ signal }) => store.lock("door", { signal })));
  await cluster.advance(100);
  await rig.linear("all give up, the last first", async () => {
    for (const controller of controllers.toReversed()) controller.abort();
    await aborted;
    await cluster.advance(100);
  });
}

async function overHttp(rig: Rig, size: number): Promise<void> {
  const { client } = await connectOverHttp(rig);
  const pass = (name: string) => client.lock(name, { ttlMs: 600_000 }).then(release);
  await rig.linear("take and release at once", () => atOnce(size, (at) => pass(`lock ${at}`)));
  await rig.linear("pass one lock through all", () => atOnce(size, () => pass("door")));
}
