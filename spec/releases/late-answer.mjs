/**
 * A client of any release holds a lock through a proxy. The client is paused beyond its deadline, before or after it gets
 * the answer to its first renewal. The pause moves only `performance.now`, so no timer notices it. Prints `lock.held`.
 *
 * Usage: node spec/releases/late-answer.mjs <built checkout> <URL of a store> <before | after>
 */
import { once } from "node:events";
import { createServer, request } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { load } from "./load.mjs";

/** The renewal is sent after 5 s. The deadline is at 12 s, and the renewal's answer moves it to 17 s. */
const [TTL_MS, WAKES_AT_MS] = [15_000, 13_000];

const [root, url, when] = process.argv.slice(2);
const now = performance.now.bind(performance);
let [pausedMs, takenAt] = [0, Infinity];
performance.now = () => now() + pausedMs;
const pause = () => (pausedMs = takenAt + WAKES_AT_MS - now());

const proxy = createServer((incoming, outgoing) => {
  const { method, headers } = incoming;
  const isRenewal = now() > takenAt + TTL_MS / 6;
  const forwarded = request(new URL(incoming.url, url), { method, headers }, async (answer) => {
    const body = Buffer.concat(await answer.toArray());
    if (isRenewal && when === "before") pause();
    outgoing.writeHead(answer.statusCode, answer.headers).end(body);
    if (isRenewal && body.includes("held")) proxy.emit("renewed");
  });
  incoming.pipe(forwarded);
});
await once(proxy.listen(0, "127.0.0.1"), "listening");

const proxied = Object.assign(new URL(url), { port: proxy.address().port });
const store = await load(root, "rxraft/client").connect(proxied.href, { token: "service", state: false });
await (await store.lock(`first of ${process.pid}`)).release(); // the first lock of a cluster takes longer
const askedAt = now();
const lock = await store.lock(`lock of ${process.pid}`, { ttlMs: TTL_MS });
takenAt = askedAt;
await once(proxy, "renewed");
await sleep(1_000); // reading `held` would end an overdue lock before the client has seen the answer
if (when === "after") pause();
console.log(lock.held);
process.exit(0);
