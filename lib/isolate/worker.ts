import { parentPort, workerData } from "node:worker_threads";
import { FileStorage } from "../storage/file.js";
import { TcpTransport, type TlsOptions } from "../transport/tcp.js";
import type { WorkerData } from "./node-thread.js";
import { realClock } from "./real-clock.js";
import { WorkerNode } from "./worker-node.js";

// The entry point of the node's thread.

if (parentPort === null)
  throw new Error("this file runs only in a worker thread; to start one, set isolate in the options of openRaftNode");

const { dataDir, listen, tls, timeOrigin, ...setup } = workerData as WorkerData;
const offsetMs = performance.timeOrigin - timeOrigin;

new WorkerNode(parentPort, setup, {
  clock: { ...realClock, now: () => realClock.now() + offsetMs },
  storage: new FileStorage({ path: dataDir }),
  transport: new TcpTransport({ listen, ...(tls === null ? {} : { tls: renewedTls(tls) }) }),
}).start();

/** Returns a function that gives the newest certificates, or throws if the application could not provide them. */
function renewedTls({ first, renewals }: NonNullable<WorkerData["tls"]>): () => TlsOptions {
  let newest: TlsOptions | string = first;
  renewals.on("message", (message: TlsOptions | string) => (newest = message));
  return () => {
    if (typeof newest === "string") throw new Error(newest);
    return newest;
  };
}
