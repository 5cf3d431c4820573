import { parentPort, workerData } from "node:worker_threads";
import { realClock } from "../../base/real-clock.js";
import { FileStorage } from "../storage/file.js";
import { TcpTransport } from "../transport/tcp.js";
import { setNetworkDefaults } from "./network-defaults.js";
import type { WorkerData } from "./node-thread.js";
import { newest } from "./renewals.js";
import { WorkerNode } from "./worker-node.js";

// The entry point of the node's thread.

if (parentPort === null)
  throw new Error("this file runs only in a worker thread; to start one, set isolate in the options of openRaftNode");

const { dataDir, listen, secret, tls, timeOrigin, warnings, network, ...setup } = workerData as WorkerData;
const offsetMs = performance.timeOrigin - timeOrigin;
setNetworkDefaults(network);

// The application's listeners and flags for warnings belong to its own thread.
process.removeAllListeners("warning").on("warning", ({ message, name, code }: NodeJS.ErrnoException) => {
  warnings.postMessage([message, name, code]);
});

new WorkerNode(parentPort, setup, {
  clock: { ...realClock, now: () => realClock.now() + offsetMs },
  storage: new FileStorage({ path: dataDir }),
  transport: new TcpTransport({ listen, secret: secret && newest(secret), ...(tls && { tls: newest(tls) }) }),
}).start();
