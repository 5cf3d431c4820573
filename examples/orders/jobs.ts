/** Every process starts these jobs, and one at a time runs each. */
import { filter, firstValueFrom, fromEvent, takeUntil } from "rxjs";
import { onSchedule, whileHolding } from "rxraft";
import { db } from "./database.js";
import type { Order } from "./schema.js";

export const purging = onSchedule(db, "0 3 * * *", () => db.run("purge"), { name: "purge" });

// After an error, the job starts again with a backoff, and finds the same message.
export const delivering = whileHolding(db, "outbox", async ({ signal, lock }) => {
  const messages = db.follow("nextMessage").pipe(filter(Boolean), takeUntil(fromEvent(signal, "abort")));
  while (!signal.aborted) {
    const message = await firstValueFrom(messages, { defaultValue: null });
    if (message === null) return;
    await callWebhook(message.order);
    await db.dispatch(["delivered", message.id], { lock });
  }
});

/** A crash before `delivered` repeats the call, so the receiver gets a key to recognise it. */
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
