import { resolve as resolvePath } from "node:path";
import { MessageChannel, type MessagePort, Worker } from "node:worker_threads";
import { messageOf } from "../base/errors.js";
import { type NodeOptions, resolveOptions } from "../engine/options.js";
import type { FrontOptions } from "../node/node.js";
import type { RaftNode } from "../node/raft-node.js";
import { FileStorage } from "../storage/file.js";
import { TcpTransport } from "../transport/tcp.js";
import { type Pem, readTls, type TlsOptions, type TlsSource } from "../transport/tcp/tls.js";
import { type BacklogBounds, backlogBounds, type WorkerSetup } from "./messages.js";
import { realClock } from "./real-clock.js";
import { createThreadedNode, type NodeThread } from "./thread-backend.js";
import { workerCode } from "./worker-code.js";

/** The options of a node in a worker thread. `dataDir`, `listen` and `tls` replace `storage` and `transport`. */
export interface IsolatedNodeOptions<C, R, Q, A>
  extends Omit<NodeOptions<C, R, Q, A>, "storage" | "transport" | "clock" | "turnObserver">, FrontOptions<C, R, Q, A> {
  readonly dataDir: string;
  readonly listen: string;
  readonly tls?: TlsSource;
  /** Default: see `backlogBounds`. */
  readonly bounds?: BacklogBounds;
}

/** The data with which a worker thread starts. */
export interface WorkerData extends WorkerSetup {
  readonly dataDir: string;
  readonly listen: string;
  /** The first certificates, and the port for later ones or, as a string, the error of reading them. */
  readonly tls: { readonly first: TlsOptions; readonly renewals: MessagePort } | null;
  /** `performance.timeOrigin` of the application's thread, so that both threads have the same monotonic time. */
  readonly timeOrigin: number;
}

/**
 * Creates a node whose protocol, files and sockets are in a worker thread. The node does nothing before `start()`.
 * @throws {ConfigError} if an option is wrong.
 */
export function createIsolatedNode<C, R, Q = never, A = never>(
  options: IsolatedNodeOptions<C, R, Q, A>,
): RaftNode<C, R, Q, A> {
  const { listen, tls, peers } = options;
  const dataDir = resolvePath(options.dataDir);
  // These adapters are never opened. They check their options here, and say how long a message may be.
  const transport = new TcpTransport({ listen, ...(tls === undefined ? {} : { tls }) });
  const resolved = resolveOptions({ ...options, storage: new FileStorage({ path: dataDir }), transport });
  const { bounds = backlogBounds(resolved.limits) } = options;
  const spawn = (memory: SharedArrayBuffer): NodeThread =>
    startWorker({ resolved, peers, bounds, memory, dataDir, listen, timeOrigin: performance.timeOrigin }, tls);
  return createThreadedNode(options, { resolved, clock: realClock, spawn });
}

function startWorker(setup: Omit<WorkerData, "tls">, source: TlsSource | undefined): NodeThread {
  const renewals = source === undefined ? null : new MessageChannel();
  const tls = source && renewals && { first: plainTls(readTls(source)), renewals: renewals.port2 };
  const worker = new Worker(workerCode, {
    eval: true,
    workerData: { ...setup, tls: tls ?? null } satisfies WorkerData,
    transferList: renewals === null ? [] : [renewals.port2],
    // Under load, this saves about 30 MiB compared with the default, at the same speed.
    resourceLimits: { maxYoungGenerationSizeMb: 12 },
    name: `rxraft ${setup.resolved.core.id}`,
    // Keep the thread from loading the application's `--require` and `--import` modules, which may have side effects
    // such as opening a port.
    execArgv: [],
    env: { ...process.env, NODE_OPTIONS: "" },
  });
  if (typeof source === "function" && renewals !== null) worker.on("exit", followTls(source, renewals.port1));

  let isTerminated = false;
  let crash: Error | null = null;
  worker.on("error", (error) => (crash = error));
  return {
    port: worker,
    exited: new Promise((resolve) =>
      worker.on("exit", (code) =>
        resolve(
          isTerminated ? null : (crash ?? new Error(`the node's thread ended unexpectedly, with exit code ${code}`)),
        ),
      ),
    ),
    terminate() {
      isTerminated = true;
      void worker.terminate();
    },
  };
}

const TLS_INTERVAL_MS = 1_000;

/**
 * Polls `source` and sends changed certificates to the node's thread, which can't call the function itself. Returns a
 * function that ends the polling.
 */
function followTls(source: () => TlsOptions, port: MessagePort): () => void {
  let sent: TlsOptions | null = null;
  const poll = (): void => {
    cancel = realClock.schedule(TLS_INTERVAL_MS, poll);
    try {
      const tls = source();
      if (tls !== sent) port.postMessage(plainTls(tls));
      sent = tls;
    } catch (error) {
      sent = null;
      port.postMessage(messageOf(error));
    }
  };
  let cancel = realClock.schedule(TLS_INTERVAL_MS, poll);
  return () => cancel();
}

/** Converts each `Buffer` to text, because a `Buffer` arrives in another thread as a `Uint8Array`. */
function plainTls({ ca, cert, key, passphrase }: TlsOptions): TlsOptions {
  const text = (pem: Pem): string => pem.toString();
  return {
    ca: typeof ca === "string" || Buffer.isBuffer(ca) ? text(ca) : ca.map(text),
    cert: text(cert),
    key: text(key),
    ...(passphrase === undefined ? {} : { passphrase }),
  };
}
