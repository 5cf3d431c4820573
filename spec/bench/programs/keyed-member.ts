// A member with default options, and very many idempotency keys. Needs `--expose-gc`.
import { monitorEventLoopDelay } from "node:perf_hooks";
import { setTimeout } from "node:timers/promises";
import { openReplicated, waitFor } from "rxraft";
import { opsHandler } from "rxraft/ops";
import { openDatabase } from "rxraft/sqlite";
import { createServer } from "node:http";
import { obey } from "../orders.js";
import { DATABASE, type Kind, PATIENT, REDUCER, write } from "./keyed-store.js";

export type KeyedOrders = typeof ORDERS;

export interface KeyedSettings {
  readonly kind: Kind;
  readonly node: { id: string; peers: Record<string, string>; dataDir: string };
  readonly httpPort: number;
}

const { kind, node, httpPort } = JSON.parse(process.argv[2] ?? "") as KeyedSettings;
const store = await (kind === "SQLite" ? openDatabase({ ...DATABASE, node }) : openReplicated({ ...REDUCER, node }));
createServer(opsHandler(store.node, { authorize: () => "admin" })).listen(httpPort, "127.0.0.1");
const pauses = monitorEventLoopDelay({ resolution: 1 });
pauses.enable();

const ORDERS = {
  leads: () => store.metrics.value.leadership?.established === true,
  keys: () => store.metrics.value.application?.keys,
  count: () => store.query("count", undefined, PATIENT),
  write: ({ to, step }: { to: number; step: number }) => write(store, 0, to, step),
  whenVoter: async () => void (await waitFor(store.node, ({ role }) => role !== "learner", PATIENT)),
  compact: async () => store.node.compactLog((await store.node.takeSnapshot()).last.index),

  /** Logs the end of minutes, as the leader does once a minute, until no key is left. */
  async expire() {
    for (let minute = 0; ORDERS.keys() !== 0; minute += 1)
      await store.node.propose({ type: "expire", format: 2, sessions: [], minute } as never);
  },

  /** Since the last call. */
  async longestPauseMs() {
    await setTimeout(10); // the monitor learns of a pause after it
    const ms = pauses.max / 1e6;
    pauses.reset();
    await setTimeout(10);
    return ms;
  },

  async liveBytes() {
    for (let round = 0; round < 3; round += 1) await setTimeout(50, (gc as () => void)()); // buffers are freed later
    const { heapUsed, arrayBuffers } = process.memoryUsage();
    return heapUsed + arrayBuffers;
  },
};

await obey(ORDERS);
