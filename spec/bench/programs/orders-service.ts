// A process of `examples/orders`, which also tells its memory.
import { getHeapSpaceStatistics } from "node:v8";
import { obey } from "../orders.js";

export type ServiceOrders = typeof ORDERS;

// The server prints its address as it starts, but the standard output is for answers.
const { log } = console;
console.log = console.error;
await import("../../../examples/orders/server.js");
console.log = log;
const { db } = await import("../../../examples/orders/database.js");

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
