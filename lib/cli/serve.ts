import { readFileSync } from "node:fs";
import { Subscription } from "rxjs";
import type { NodeInfo } from "../core/configuration.js";
import type { RaftEvent } from "../core/events.js";
import { ConfigError } from "../errors.js";
import { DEFAULT_SNAPSHOT_POLICY, type SnapshotPolicy } from "../node/options.js";
import { ESSENTIAL_EVENTS } from "../node/event-text.js";
import { type KvNode, type KvServer, openKvServer } from "../server/kv-server.js";
import { HTTP_LABEL } from "../ops/member-report.js";
import { type Address, addressText, type Peer } from "./addresses.js";
import { clockTime, eventLine } from "./event-line.js";
import { CliError, EXIT, messageOf, plainStyle } from "./terminal.js";

/** The options of `rxraft serve`. */
export interface ServeFlags {
  readonly id: string;
  readonly clusterId: string;
  /** Every node of a new cluster. Without `peers`, a new node waits until it is added to a cluster. */
  readonly peers?: Readonly<Record<string, Peer>>;
  readonly join?: boolean;
  /** The Raft address (`host:port`) on which this node listens. Default: this node's address in `peers`. */
  readonly listen?: string;
  readonly http: Address;
  readonly data: string;
  /** The paths of PEM files for TLS between the nodes. All three files are needed, or none. */
  readonly tlsCa?: string;
  readonly tlsCert?: string;
  readonly tlsKey?: string;
  readonly electionTimeoutMs?: number;
  readonly electionTimeoutMaxMs?: number;
  readonly eventBuffer?: number;
  readonly snapshotEntries?: number;
  readonly keepEntries?: number;
  /** How long a shutdown waits for the requests in progress, and then again for the event streams. */
  readonly stopTimeoutMs: number;
  readonly logFormat?: LogFormat;
}

/** Tells the parent process over IPC that the node serves HTTP. */
export interface ReadyMessage {
  readonly type: "ready";
  readonly http: string;
}

/**
 * Runs a node until `stopped` resolves with a reason, or the node fails. Resolves with the exit code.
 * @throws {CliError} when the node can't start.
 */
export async function serve(
  flags: ServeFlags,
  log: Log,
  onReady: (message: ReadyMessage) => void,
  stopped: Promise<string>,
): Promise<number> {
  const listen = listenAddressOf(flags);
  const events = new Subscription();
  let fail: (error: unknown) => void = () => undefined;
  const failed = new Promise<{ error: unknown }>((resolve) => (fail = (error) => resolve({ error })));
  const server = await open(flags, listen, log, (node) => events.add(logEvents(node, log, fail)));
  const http = addressText(server.http);
  const node = flags.id;
  log.info("serving", { node, http: `http://${http}`, raft: listen, data: flags.data, pid: process.pid });
  onReady({ type: "ready", http });

  const end = await Promise.race([failed, stopped]);
  const reason = typeof end === "string" ? end : `the node failed: ${messageOf(end.error)}`;
  log.info("stopping", { node, reason });
  await server.stop();
  events.unsubscribe();
  log.info("stopped", { node });
  return typeof end === "string" ? EXIT.ok : EXIT.failed;
}

/**
 * Returns the Raft address of this node.
 * @throws {CliError} when no flag gives the address, or this node is missing from `peers`.
 */
function listenAddressOf({ id, peers, listen }: ServeFlags): string {
  if (peers !== undefined && !Object.hasOwn(peers, id))
    throw new CliError(`--peers does not name this node, ${id}; add ${id}=host:port`, EXIT.usage);
  const address = listen ?? peers?.[id]?.address;
  if (address !== undefined) return address;
  throw new CliError("give --peers to start a new cluster, or --join with --listen to join a cluster", EXIT.usage);
}

async function open(flags: ServeFlags, listen: string, log: Log, onCreated: (node: KvNode) => void): Promise<KvServer> {
  const { id, clusterId, peers, http, data, electionTimeoutMs, electionTimeoutMaxMs, eventBuffer } = flags;
  const options = {
    id,
    clusterId,
    listen,
    http,
    dataDir: data,
    stopTimeoutMs: flags.stopTimeoutMs,
    onCreated,
    ...(peers === undefined ? {} : { peers: nodesOf(peers) }),
    ...(electionTimeoutMs === undefined ? {} : { electionTimeoutMs }),
    ...(electionTimeoutMaxMs === undefined ? {} : { electionTimeoutMaxMs }),
    ...snapshotPolicyOf(flags),
    ...readTls(flags),
  };
  try {
    return await openKvServer(options, {
      limits: eventBuffer === undefined ? {} : { maxBufferedEvents: eventBuffer },
      onError: (error) =>
        log.error("a request failed", {
          error: error instanceof Error ? (error.stack ?? error.message) : String(error),
        }),
    });
  } catch (error) {
    const exitCode = error instanceof ConfigError ? EXIT.usage : EXIT.failed;
    throw new CliError(`node ${id} can't start: ${messageOf(error)}`, exitCode);
  }
}

/** Makes the nodes of the first configuration, with their HTTP addresses, so that clients can find the leader. */
export function nodesOf(peers: Readonly<Record<string, Peer>>): Record<string, NodeInfo> {
  const infoOf = ({ address, http }: Peer): NodeInfo =>
    http === null ? { address } : { address, metadata: { [HTTP_LABEL]: http } };
  return Object.fromEntries(Object.entries(peers).map(([id, peer]) => [id, infoOf(peer)]));
}

/** Without --keep-entries, keeps the default number of entries, but not more than --snapshot-entries. */
function snapshotPolicyOf({ snapshotEntries: entries, keepEntries }: ServeFlags): {
  snapshotPolicy?: Partial<SnapshotPolicy>;
} {
  if (entries === undefined) return keepEntries === undefined ? {} : { snapshotPolicy: { keepEntries } };
  const kept = keepEntries ?? Math.min(entries, DEFAULT_SNAPSHOT_POLICY.keepEntries);
  return { snapshotPolicy: { entries, keepEntries: kept } };
}

/** @throws {CliError} when only one or two of the three files are given, or a file can't be read. */
function readTls({ tlsCa, tlsCert, tlsKey }: ServeFlags): { tls?: Record<"ca" | "cert" | "key", Buffer> } {
  if (tlsCa === undefined && tlsCert === undefined && tlsKey === undefined) return {};
  const read = (option: string, path: string | undefined): Buffer => {
    if (path === undefined)
      throw new CliError(`${option} is missing; TLS needs --tls-ca, --tls-cert and --tls-key`, EXIT.usage);
    try {
      return readFileSync(path);
    } catch (error) {
      throw new CliError(`${option}: ${messageOf(error)}`, EXIT.usage);
    }
  };
  return { tls: { ca: read("--tls-ca", tlsCa), cert: read("--tls-cert", tlsCert), key: read("--tls-key", tlsKey) } };
}

/** Logs the essential events. If the node fails, `node.events` ends with an error, which `onFailed` receives. */
function logEvents(node: KvNode, log: Log, onFailed: (error: unknown) => void): Subscription {
  return node.events.subscribe({
    next: (event) => {
      if (ESSENTIAL_EVENTS.includes(event.type)) log.event(event);
    },
    error: onFailed,
  });
}

/** The log of a running process. */
interface Log {
  event(event: RaftEvent): void;
  info(message: string, fields?: LogFields): void;
  error(message: string, fields?: LogFields): void;
}

type LogFields = Readonly<Record<string, unknown>>;
type LogFormat = "json" | "text";

/** Writes a line for each message: JSON for programs, `time  level  message field=value …` for people. */
export function createLog(write: (line: string) => void, format: LogFormat, wallTime: () => number): Log {
  const print = (level: "info" | "error", message: string, fields: LogFields = {}): void => {
    const time = wallTime();
    if (format === "json")
      return write(`${JSON.stringify({ time: new Date(time).toISOString(), level, message, ...fields })}\n`);
    const texts = Object.entries(fields).map(
      ([name, value]) => ` ${name}=${typeof value === "string" ? value : JSON.stringify(value)}`,
    );
    write(`${clockTime(time)}  ${level.padEnd(5)}  ${message}${texts.join("")}\n`);
  };
  return {
    event: (event) => {
      if (format === "json") print("info", event.type, { event });
      else write(`${eventLine(event, [event.nodeId], plainStyle)}\n`);
    },
    info: (message, fields) => print("info", message, fields),
    error: (message, fields) => print("error", message, fields),
  };
}
