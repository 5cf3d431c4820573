// What all members of a `RecoveringCluster` have in common. Needs `--expose-gc`.
import { createServer } from "node:http";
import { monitorEventLoopDelay } from "node:perf_hooks";
import { setTimeout } from "node:timers/promises";
import { type RaftNode, waitFor } from "rxraft";
import { opsHandler } from "rxraft/ops";
import { PATIENT } from "./keyed-store.js";

export interface RecoveringSettings {
  readonly node: { id: string; peers: Record<string, string>; dataDir: string };
  readonly httpPort: number;
}

export type RecoveringOrders = Awaited<ReturnType<typeof startMember<Member>>>["orders"];

interface Member {
  readonly node: RaftNode<unknown, unknown, never, unknown>;
  read(options: typeof PATIENT): Promise<unknown>;
}

/** Measures the pauses of the event loop from before `open` on. */
export async function startMember<M extends Member>({ httpPort }: RecoveringSettings, open: () => Promise<M>) {
  const pauses = monitorEventLoopDelay({ resolution: 1 });
  pauses.enable();
  const store = await open();
  const { node } = store;
  createServer(opsHandler(node, { authorize: () => "admin" })).listen(httpPort, "127.0.0.1");

  const orders = {
    leads: () => node.metrics.value.leadership?.established === true,
    compact: async () => node.compactLog((await node.takeSnapshot()).last.index),

    async whenBack() {
      await store.read(PATIENT);
      await waitFor(node, ({ role }) => role !== "learner", PATIENT);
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
  return { store, orders };
}
