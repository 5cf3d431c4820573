// A process of `examples/orders`, which also tells its memory. The argument is a script that starts it, and exports `db`.
import { getHeapSpaceStatistics } from "node:v8";
import type { DatabaseStore } from "rxraft/sqlite";
import { obey } from "../orders.js";

export type ServiceOrders = typeof ORDERS;
type OrdersDatabase = DatabaseStore<{ purge(): void }>;

// The server prints its address as it starts, but the standard output is for answers.
const { log } = console;
console.log = console.error;
const { db } = (await import(process.argv[2] ?? "")) as { readonly db: OrdersDatabase };
console.log = log;

const ORDERS = {
  leads: () => db.node.metrics.value.leadership?.established === true,
  purge: () => db.run("purge"),
  rows: () => db.read((sql) => sql<{ count: number }>`SELECT count(*) AS count FROM orders`[0]?.count ?? 0),

  /** In bytes. `rss` is of the process, the others of its main thread. */
  memory() {
    const young = getHeapSpaceStatistics().find((space) => space.space_name === "new_space")?.physical_space_size ?? 0;
    return { young, ...process.memoryUsage() };
  },
  collectGarbage() {
    if (gc === undefined) throw new Error("start this program with --expose-gc");
    gc();
  },
};

await obey(ORDERS);
