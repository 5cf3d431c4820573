import { isDeepStrictEqual } from "node:util";
import { shortMessageOf } from "../../../lib/cli/terminal.js";
import type { RaftEvent } from "../../../lib/core/events.js";
import type { NewNode } from "../../../lib/core/membership.js";
import { reduceMetrics } from "../../../lib/events/metrics-fold.js";
import { initialMetrics, type RaftMetrics } from "../../../lib/events/metrics.js";
import { type KvNode, type KvStateMachine, openKvServer } from "../../../lib/cli/kv-service/kv-server.js";
import { type Finding, findingOf, type Workload } from "./comparisons.js";
import { type DatabaseAnswer, DatabaseHost, type DatabaseHostOptions, type DatabaseOrder } from "./database-host.js";
import type { Excuse } from "./hand-overs.js";
import { type SessionAnswer, SessionedStore, SessionHost, type SessionWrite } from "./sessions.js";
import type { JobRecord } from "./store-checks.js";
import { type StoreAnswer, StoreHost, type StoreOptions, type StoreOrder } from "./store-host.js";

/** The options of a node's process: JSON in its first argument. */
export interface ChildOptions {
  readonly id: string;
  readonly clusterId: string;
  /** Null for a node that waits until the cluster adds it. */
  readonly peers: Readonly<Record<string, NewNode>> | null;
  /** The address on which the node listens. Its peers know only the address of its proxy. */
  readonly listen: string;
  readonly httpPort: number;
  readonly dataDir: string;
  readonly eventBuffer: number;
  readonly snapshotEntries: number;
  readonly keepEntries: number;
  /** The process also runs a store and a database. Each is a Raft cluster of its own. */
  readonly store: StoreOptions;
  readonly database: DatabaseHostOptions;
}

/** Requests to a node's process over IPC. */
export type ChildOrder =
  /** Blocks the event loop for this long, in a subscriber of the events. */
  | { readonly type: "block"; readonly ms: number }
  /** Compares the metrics with the fold of all events. */
  | { readonly type: "fold"; readonly request: number }
  /** Writes through a session of this process. */
  | { readonly type: "write"; readonly request: number; readonly write: SessionWrite }
  | { readonly type: "store"; readonly request: number; readonly order: StoreOrder }
  | { readonly type: "database"; readonly request: number; readonly order: DatabaseOrder };

/** The answers to the requests. `difference` is null if the metrics equal the fold of the events. */
export type ChildAnswer =
  | { readonly type: "folded"; readonly request: number; readonly difference: string | null }
  | { readonly type: "written"; readonly request: number; readonly answer: SessionAnswer }
  | { readonly type: "stored"; readonly request: number; readonly answer: StoreAnswer }
  | { readonly type: "database"; readonly request: number; readonly answer: DatabaseAnswer };

/** Everything that a node's process sends. */
export type ChildMessage =
  | ChildAnswer
  | { readonly type: "ready" }
  | { readonly type: "record"; readonly record: JobRecord }
  | { readonly type: "lag"; readonly lag: Excuse }
  | { readonly type: "finding"; readonly finding: Finding };

const STOP_TIMEOUT_MS = 10_000;

async function main(): Promise<number> {
  const options = JSON.parse(process.argv[2] ?? "") as ChildOptions;
  const stopped = new Promise<string>((resolve) => {
    process.once("SIGTERM", () => resolve("SIGTERM"));
    process.once("disconnect", () => resolve("the parent process is gone"));
  });
  let fail: (error: unknown) => void = () => undefined;
  const failed = new Promise<{ readonly error: unknown }>((resolve) => (fail = (error) => resolve({ error })));
  const { id, clusterId, peers, listen, dataDir, httpPort, snapshotEntries, keepEntries } = options;
  const store = await StoreHost.open(options.store, {
    onRecord: (record) => send({ type: "record", record }),
    onLag: (lag) => send({ type: "lag", lag }),
    onEvent: (event) => sendFinding("store", event),
    onJobError: (error) => say(`a job of the store reported: ${shortMessageOf(error)}`),
    onFailed: fail,
  });
  let database: DatabaseHost | null = null;
  const askDatabase = async (order: DatabaseOrder): Promise<DatabaseAnswer> =>
    (await database?.handle(order)) ?? { type: "refused", why: "the database is not open yet" };
  const server = await openKvServer(
    {
      id,
      clusterId,
      ...(peers === null ? {} : { peers }),
      listen,
      dataDir,
      isolate: id.charCodeAt(id.length - 1) % 2 === 1, // so that the cluster has both kinds of nodes
      http: { host: "127.0.0.1", port: httpPort },
      stopTimeoutMs: STOP_TIMEOUT_MS,
      snapshotPolicy: { entries: snapshotEntries, keepEntries },
      stateMachine: new SessionedStore() as unknown as KvStateMachine,
      onCreated: (node) => handleRequests(node, store, askDatabase, fail),
    },
    {
      limits: { maxBufferedEvents: options.eventBuffer },
      onError: (error) => say(`a request failed: ${shortMessageOf(error)}`),
    },
  );
  // The database opens last. If the service refuses damaged files, a fault may put back a copy of their common
  // directory, so the database must not have acknowledged anything meanwhile.
  database = await DatabaseHost.open(options.database, {
    onEvent: (event) => sendFinding("database", event),
    onJobError: (error) => say(`the pipe of the database reported: ${shortMessageOf(error)}`),
    onFailed: fail,
  });
  process.send?.({ type: "ready", http: `127.0.0.1:${server.http.port}` });
  const end = await Promise.race([failed, stopped]);
  if (typeof end !== "string") say(`the node failed: ${shortMessageOf(end.error)}`);
  await Promise.all([server.stop(), store.stop(), database.stop()]);
  return typeof end === "string" ? 0 : 1;
}

/** Folds the events, and executes the requests of the parent process. */
function handleRequests(
  node: KvNode,
  store: StoreHost,
  askDatabase: (order: DatabaseOrder) => Promise<DatabaseAnswer>,
  onFailed: (error: unknown) => void,
): void {
  let folded = initialMetrics();
  let blockMs = 0;
  const sessions = new SessionHost(node);
  node.events.subscribe({
    next: (event) => {
      folded = reduceMetrics(folded, event);
      sendFinding("keys", event);
      if (blockMs === 0) return;
      const ms = blockMs;
      blockMs = 0;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
    },
    error: onFailed,
  });
  process.on("message", (order: ChildOrder) => {
    if (order.type === "block") blockMs = order.ms;
    else if (order.type === "write")
      void sessions.write(order.write).then((answer) => send({ type: "written", request: order.request, answer }));
    else if (order.type === "store")
      void store.handle(order.order).then((answer) => send({ type: "stored", request: order.request, answer }));
    else if (order.type === "database")
      void askDatabase(order.order).then((answer) => send({ type: "database", request: order.request, answer }));
    else send({ type: "folded", request: order.request, difference: difference(node.metrics.value, folded) });
  });
}

function sendFinding(workload: Workload, event: RaftEvent): void {
  const finding = findingOf(workload, event);
  if (finding !== null) send({ type: "finding", finding });
}

function send(message: ChildMessage): void {
  // If the parent has just closed the channel, the error is no news: `disconnect` follows.
  if (process.connected) process.send?.(message, () => undefined);
}

function difference(metrics: RaftMetrics, folded: RaftMetrics): string | null {
  const fields = Object.keys(metrics) as (keyof RaftMetrics)[];
  const differing = fields.filter((field) => !isDeepStrictEqual(metrics[field], folded[field]));
  if (differing.length === 0) return null;
  return differing
    .map(
      (field) =>
        `${field} is ${JSON.stringify(metrics[field])}, but the fold of the events has ${JSON.stringify(folded[field])}`,
    )
    .join("; ");
}

function say(line: string): void {
  process.stderr.write(`${new Date().toISOString()} ${line}\n`);
}

process.stderr.on("error", () => undefined); // a message about a full disk must not end the node
process.stdout.on("error", () => undefined);
process.on("uncaughtException", (error) => {
  say(`uncaught exception: ${error.stack ?? error.message}`);
  process.exit(1);
});
try {
  process.exit(await main());
} catch (error) {
  say(`can't start: ${error instanceof Error ? `${error.name}: ${error.message}` : String(error)}`);
  process.exit(1);
}
