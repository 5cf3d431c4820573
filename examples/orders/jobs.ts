/** Every process starts these jobs, and one at a time runs each. */
import { concatMap, defer, from, groupBy, lastValueFrom, mergeMap, retry } from "rxjs";
import { onSchedule, pipeTransitions } from "rxraft";
import { db, migrations } from "./database.ts";
import type { Order } from "./schema.ts";

export const purging = onSchedule(db, "0 3 * * *", () => db.run("purge"), { name: "purge" });

// The cluster keeps each transition until this function has finished with it. After an error, it comes again.
export const delivering = pipeTransitions(
  db,
  "webhook",
  async (batch) => {
    const settled: Order[] = [];
    for (const { transaction, value, reason, missed } of batch) {
      const settles = transaction === "pay" || transaction === "cancel" || transaction === "expire";
      if (settles) settled.push(value);
      if (reason === "overflow") console.error(`the webhook has missed up to ${missed} orders; reconcile its receiver`);
      if (reason === "start") await db.migrate(migrations.length); // retries a migration that needs the pipe
    }
    await sendAll(settled);
  },
  { maxBatch: 200 },
);

/** One call at a time would be too slow for a busy shop. So only the orders of the same user wait for each other. */
function sendAll(orders: readonly Order[]): Promise<void> {
  // A failed batch comes again whole, and only after a pause. So a single call first gets a few more tries.
  const send = (order: Order) => defer(() => callWebhook(order)).pipe(retry({ count: 3, delay: 50 }));
  const calls = from(orders).pipe(
    groupBy(({ user }) => user),
    mergeMap((ofUser) => ofUser.pipe(concatMap(send))),
  );
  return lastValueFrom(calls, { defaultValue: undefined });
}

/** A crash may repeat a call. The order has a UUID, which makes an idempotency key; without one, send the `key` of the pipe. */
async function callWebhook(order: Order): Promise<void> {
  const url = process.env.WEBHOOK_URL;
  if (url === undefined) return console.log(`order ${order.id} is ${order.status}`);
  const response = await fetch(url, {
    method: "POST",
    headers: { "content-type": "application/json", "idempotency-key": `${order.id}/${order.status}` },
    body: JSON.stringify(order),
    signal: AbortSignal.timeout(5_000),
  });
  await response.body?.cancel();
  if (!response.ok) throw new Error(`the webhook has answered with status ${response.status}`);
}
