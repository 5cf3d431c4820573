// A member that keeps the orders or the rate limiter. It has callers in its own process, and serves remote stores.
import { once } from "node:events";
import { createServer } from "node:http";
import type { Subscription } from "rxjs";
import type * as Library from "../../../lib/index.js";
import type * as Sqlite from "../../../lib/open/sqlite/index.js";
import type * as Ops from "../../../lib/ops/http/index.js";
import { entryPointIn } from "../../support/entry-points.js";
import type { Load, LoadOrder } from "../load.js";
import type { Arrivals } from "../open-loop.js";
import { obey } from "../orders.js";
import type { NodeOptions } from "./applications.js";
import { anyId, callsOf, loadWith, NOTE, openLimiter, SHOP, trafficWith, type Work } from "./workloads.js";

export interface WorkloadMemberTask {
  /** URL of the directory with the library's `index.js`. */
  readonly build: string;
  readonly work: Work;
  /** A pipe whose consumer does nothing, or never answers. */
  readonly pipe?: { readonly isStuck: boolean; readonly maxBacklogBytes?: number } | undefined;
  /** Sends each order as a batch of `d1Of`. */
  readonly usesBatches?: boolean | undefined;
  readonly pureQueries?: boolean | undefined;
  readonly node: NodeOptions;
  readonly port: number;
  readonly token: string;
}

export type WorkloadMemberOrders = typeof ORDERS;

const { build, work, pipe, usesBatches, pureQueries, node, port, token } = JSON.parse(
  process.argv[2] ?? "",
) as WorkloadMemberTask;

async function openOrders() {
  const { openDatabase } = (await import(entryPointIn(build, "rxraft/sqlite"))) as typeof Sqlite;
  return await openDatabase({ node, ...SHOP, ...(pureQueries === true && { pureQueries }) });
}

const library = (await import(`${build}index.js`)) as typeof Library;
const store = work === "orders" ? await openOrders() : await openLimiter(library, node);
const { bearerTokens, storeHandler } = (await import(entryPointIn(build, "rxraft/ops"))) as typeof Ops;
const server = createServer(storeHandler(store as never, { authorize: bearerTokens({ write: token }) }));
await once(server.listen(port, "127.0.0.1"), "listening");
await store.read({ timeoutMs: 60_000 });
let oldestMs = 0;
if (pipe !== undefined) {
  const { pipeTransitions } = library;
  const { isStuck, ...options } = pipe;
  const consume = (): Promise<void> => (isStuck ? new Promise(() => undefined) : Promise.resolve());
  if (isStuck) process.removeAllListeners("warning"); // the overflow is what is measured
  await pipeTransitions(store as never, "bench", consume, { ...options, ...(isStuck && { onOverflow: "dropOldest" }) })
    .started;
  setInterval(
    () => (oldestMs = Math.max(oldestMs, store.metrics.value.application?.pipes?.[0]?.ageMs ?? 0)),
    500,
  ).unref();
}
const calls = callsOf(store, work);
if (usesBatches === true) {
  const d1 = ((await import(entryPointIn(build, "rxraft/sqlite"))) as typeof Sqlite).d1Of(store as never);
  calls.write = () => {
    const [customer, item] = [anyId(), anyId()];
    return d1.batch([
      d1.prepare("UPDATE stock SET units = units - 1 WHERE item = ?").bind(item),
      d1.prepare("UPDATE customers SET orders = orders + 1 WHERE id = ?").bind(customer),
      d1.prepare("INSERT INTO orders (customer, item, note) VALUES (?, ?, ?) RETURNING id").bind(customer, item, NOTE),
    ]);
  };
}

/** The load begins when each followed query has its first result. A query that fails ends the program. */
async function load(order: LoadOrder): Promise<Load> {
  const shop = store as Awaited<ReturnType<typeof openOrders>>;
  const subscriptions: Subscription[] = [];
  const follow = (customer: number): Promise<unknown> =>
    new Promise((resolve) => subscriptions.push(shop.follow("latest", customer).subscribe(resolve)));
  await Promise.all(Array.from({ length: order.followedQueries ?? 0 }, (_, customer) => follow(customer)));
  const result = await loadWith(calls, order);
  for (const subscription of subscriptions) subscription.unsubscribe();
  return result;
}

const ORDERS = {
  leads: () => store.metrics.value.leadership?.established === true,
  port: () => port,
  backlog: () => ({ oldestMs, missed: store.metrics.value.application?.pipes?.[0]?.missed ?? 0 }),
  load,
  traffic: (arrivals: Arrivals) => trafficWith(calls, arrivals),
};

await obey(ORDERS);
