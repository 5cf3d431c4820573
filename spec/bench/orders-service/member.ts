// A member of the orders service, with its share of the callers and of the followed lists. It hands over what it has
// observed with each sample, so that the benchmark's records don't add to its memory.
import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import { pipeTransitions } from "rxraft";
import type { Order } from "../../../examples/orders/schema.js";
import { closedLoop, type Load, type LoadOrder } from "../load.js";
import { type Arrivals, atRandomMoments } from "../open-loop.js";
import { obey } from "../orders.js";
import type { NodeOptions } from "../programs/applications.js";
import { openOrders } from "./database.js";
import { fillKeys, fillTimers, type Unpaid } from "./filling.js";
import { noObservations, type StoredOrder } from "./ledger.js";

export interface ServiceTask {
  readonly node: NodeOptions;
  readonly users: readonly string[];
  /** The users whose lists this member follows. */
  readonly followed: readonly string[];
  /** True leaves out the pipe. */
  readonly isFilling: boolean;
}

export type ServiceOrders = typeof ORDERS;

const KEEP_RESULT_EVERY = 100;
const PAGE_ROWS = 2000;

const { node, users, followed, isFilling } = JSON.parse(process.argv[2] ?? "") as ServiceTask;
const lists = new Map<string, readonly Order[]>();
const calls = new Set<Promise<void>>();
let arriving = Promise.resolve();
let seen = noObservations();

process.on("warning", ({ code, name }: NodeJS.ErrnoException) => noteProblem(code ?? name));
const db = await openOrders(node);
await db.read({ timeoutMs: 60_000 });
if (!isFilling)
  await pipeTransitions(db, "webhook", async (batch) => {
    for (const { transaction, value, reason } of batch) {
      if (transaction === "place") seen.pipedOrders.push(value.id);
      if (transaction === "expire") seen.pipedExpiries.push(value.id);
      if (reason !== undefined && reason !== "start") seen.pipeGaps.push(reason);
    }
  }).started;
await Promise.all(followed.map(follow));
setInterval(() => db.metrics.value.problems?.forEach(({ code }) => noteProblem(code)), 1000);

function noteProblem(code: string): void {
  if (!seen.problems.includes(code)) seen.problems.push(code);
}

/** Resolves with the first list. A query that fails ends the program. */
function follow(user: string): Promise<void> {
  return new Promise((resolve) =>
    db.follow("own", undefined, { user }).subscribe((list) => {
      const shown = lists.get(user)?.[0]?.number ?? 0;
      for (const { number, placedAt } of list) if (number > shown) seen.listDelaysMs.push(Date.now() - placedAt);
      lists.set(user, list);
      resolve();
    }),
  );
}

/** The key is also the item, so a call that took effect twice shows in the table. */
async function place(user: string, key: string): Promise<Order> {
  return (await db.dispatch(["place", key], { user, key })).value;
}

async function placeAny(arrivedAt: number): Promise<void> {
  try {
    const order = await place(users[Math.floor(Math.random() * users.length)] ?? "", randomUUID());
    seen.latenciesMs.push(performance.now() - arrivedAt);
    if (seen.acknowledged.length % KEEP_RESULT_EVERY === 0) seen.results.push(order);
    seen.acknowledged.push([order.item, order.id, order.placedAt]);
  } catch (error) {
    const { name, message } = error as Error;
    (seen.refusals[name] ??= { count: 0, message }).count += 1;
  }
}

const ORDERS = {
  leads: (): boolean => db.metrics.value.leadership?.established === true,
  load: (order: LoadOrder): Promise<Load> => closedLoop(order, () => placeAny(performance.now())),
  startArrivals(arrivals: Arrivals): void {
    arriving = atRandomMoments(arrivals, (arrivedAt) => {
      const call: Promise<void> = placeAny(arrivedAt).then(() => void calls.delete(call));
      calls.add(call);
    });
  },
  async finishArrivals(): Promise<void> {
    await arriving;
    await Promise.all(calls);
  },
  sample() {
    const { term, application } = db.metrics.value;
    const sample = { term, application, memory: process.memoryUsage(), ...seen };
    seen = noObservations();
    return sample;
  },

  fillKeys: ({ count }: { count: number }) => fillKeys(db, users, count),
  fillTimers: (unpaid: Unpaid) => fillTimers(db, users, unpaid),
  compact: async () => db.node.compactLog((await db.node.takeSnapshot()).last.index),
  snapshotsReceived: () => db.metrics.value.counters.snapshotsReceived,

  /** Resolves with the result, or with the text of the error. */
  repeat: ({ user, item }: Order): Promise<Order | string> => place(user, item).catch(String),
  page: ({ after }: { after: number }) =>
    db.read(
      (sql) => sql<StoredOrder & { rowid: number }>`
        SELECT rowid, id, item, status FROM orders WHERE rowid > ${after} ORDER BY rowid LIMIT ${PAGE_ROWS}`,
    ),
  /** The users whose followed list differs from a fresh query. */
  async staleLists({ among = followed }: { among: readonly string[] | undefined }): Promise<string[]> {
    const fresh = await Promise.all(among.map((user) => db.query("own", undefined, { user })));
    return among.filter((user, at) => !isDeepStrictEqual(lists.get(user), fresh[at]));
  },
};

await obey(ORDERS);
