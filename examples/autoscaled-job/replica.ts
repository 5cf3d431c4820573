/**
 * A replica of an autoscaled service. It has no disk and no address. However many replicas run, one of them works off
 * the outbox, and one writes each report.
 *
 *   export STORE_TOKEN=$(openssl rand -hex 16)
 *   node examples/autoscaled-job/member.ts &
 *   node examples/autoscaled-job/replica.ts &   # as often as you like
 *
 * After SIGTERM, another replica takes over at once. After `kill -9`, it does so when `ttlMs` is over.
 */
import { setTimeout } from "node:timers/promises";
import { connect, type HoldingContext, type HoldingSlotContext, onSchedule, whileHolding } from "rxraft/client";

const urls = ["http://127.0.0.1:8601/store"]; // all members, or one load balancer
const store = await connect(urls, { token: process.env.STORE_TOKEN, state: false });
console.log("connected");

const ttlMs = 4_000; // the default is 10 s, which outlasts longer outages
const jobs = [
  whileHolding(store, "outbox", workOffOutbox, { ttlMs }),
  onSchedule(store, "* * * * * *", writeReport, { name: "report", anywhere: true, ttlMs }), // "0 3 * * *" is nightly
];

for (const signal of ["SIGTERM", "SIGINT"]) process.on(signal, () => void shutDown());

/** Runs until `signal` aborts. Send the token with each write, so that your database can refuse a former holder. */
async function workOffOutbox({ signal, fencingToken }: HoldingContext): Promise<void> {
  console.log(`takes the outbox with token ${fencingToken}`);
  try {
    for (;;) await setTimeout(500, null, { signal }); // send the next mails here
  } finally {
    console.log("leaves the outbox");
  }
}

/** If a replica dies during a report, the next one repeats it. So make `slot` the key of what you write. */
function writeReport({ slot, attempt }: HoldingSlotContext): void {
  console.log(`writes the report for ${slot.toISOString()}, attempt ${attempt}`);
}

/** Each lock passes on once its job has ended. Then nothing keeps the process alive. */
async function shutDown(): Promise<void> {
  await Promise.all(jobs.map((job) => job.stop()));
  await store.stop();
}
