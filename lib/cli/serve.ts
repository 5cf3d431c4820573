import { lookup } from "node:dns/promises";
import { existsSync, readFileSync } from "node:fs";
import { exhaustMap, merge, NEVER, type Observable, Subject, Subscription, timer } from "rxjs";
import { isLoopback } from "../base/address.js";
import { ConfigError } from "../base/errors.js";
import { DEFAULT_SNAPSHOT_POLICY, type SnapshotPolicy } from "../node/engine/options.js";
import type { AccessRecord } from "../ops/http/access-trace.js";
import { isHostPattern } from "../ops/http/access.js";
import { DEFAULT_HTTP_LIMITS, type HttpServiceOptions } from "./kv-service/http.js";
import { type KvNode, type KvServer, openKvServer } from "./kv-service/kv-server.js";
import type { SecretSource, TlsSource } from "../node/transport/tcp.js";
import { type Address, addressText, endpointUrl, nodesOf, parseAddress, type Peer } from "./addresses.js";
import { accessLines } from "./serve-access-log.js";
import { type Credentials, loadCredentials, secretOfEnvironment, tlsOptionsOf } from "./serve-credentials.js";
import type { Log, LogFormat } from "./serve-log.js";
import { CliError, EXIT, shortMessageOf } from "./terminal.js";

/** How often the files with certificates and tokens are read. */
const REFRESH_MS = 2000;

/** The options of `rxraft serve`. */
export interface ServeFlags {
  readonly id: string;
  readonly clusterId: string;
  /** Every node of a new cluster. Without `peers`, a new node waits until it is added to a cluster. */
  readonly peers?: Readonly<Record<string, Peer>>;
  readonly join?: boolean;
  readonly founding?: "auto" | "manual";
  /** The Raft address (`host:port`) on which this node listens. Default: this node's address in `peers`. */
  readonly listen?: string;
  readonly http: Address;
  readonly data: string;
  /** The path of the file with the secret of the cluster. Default: the secret in `RXRAFT_SECRET`, if any. */
  readonly secretFile?: string;
  /** The paths of PEM files for TLS between the nodes. All three files are needed, or none. */
  readonly tlsCa?: string;
  readonly tlsCert?: string;
  readonly tlsKey?: string;
  /** The paths of PEM files for HTTPS. Both files are needed, or none. */
  readonly httpCert?: string;
  readonly httpKey?: string;
  /** Allows HTTP without TLS beyond loopback. */
  readonly plainHttp?: boolean;
  /** The path of the file with the clients' tokens. */
  readonly tokens?: string;
  /** In place of `tokens`: every client on loopback is an administrator. */
  readonly trustLoopback?: boolean;
  readonly allowedHosts?: readonly string[];
  readonly httpIdleTimeoutMs?: number;
  readonly electionTimeoutMs?: number;
  readonly electionTimeoutMaxMs?: number;
  readonly eventBuffer?: number;
  readonly snapshotEntries?: number;
  readonly keepEntries?: number;
  readonly quotaMib?: number;
  /** How long a shutdown may take. */
  readonly stopTimeoutMs: number;
  readonly logFormat?: LogFormat;
}

/** Tells the parent process over IPC that the node is ready for HTTP requests. */
export interface ReadyMessage {
  readonly type: "ready";
  readonly http: string;
}

/**
 * Runs a node until `stopped` resolves or the node fails. Resolves with the exit code.
 * @param stopped the caller resolves this promise to request a shutdown. The value is logged as the reason.
 * @param reloads each emission triggers an immediate reload of the certificates and tokens.
 * @param onFailure called when the node has failed, before the shutdown begins.
 * @throws {CliError} when the node can't start.
 */
export async function serve(
  flags: ServeFlags,
  log: Log,
  onReady: (message: ReadyMessage) => void,
  stopped: Promise<string>,
  reloads: Observable<unknown> = NEVER,
  onFailure: () => void = () => undefined,
): Promise<number> {
  const listen = listenAddressOf(flags);
  const credentials = await loadCredentials(flags, log);
  await refuseOpenHttp(flags);
  const lifetime = new Subscription();
  let fail: (error: unknown) => void = () => undefined;
  const failed = new Promise<{ error: unknown }>((resolve) => (fail = (error) => resolve({ error })));
  const accesses = new Subject<AccessRecord>();
  lifetime.add(
    accessLines(accesses, (request) => credentials.tokens?.value.nameOf(request) ?? null).subscribe(
      ({ level, message, fields }) => log[level](message, fields),
    ),
  );
  const server = await open(flags, listen, credentials, log, accesses, (node) =>
    lifetime.add(node.events.subscribe({ next: (event) => log.event(event), error: fail })),
  );
  const http = addressText(server.http);
  const node = flags.id;
  const scheme = credentials.httpTls === null ? "http" : "https";
  const quotaBytes = server.service.quota?.bytes;
  log.info("serving", {
    node,
    http: `${scheme}://${http}`,
    raft: listen,
    data: flags.data,
    quotaBytes,
    pid: process.pid,
  });
  if (credentials.tokens === null && !isLoopback(server.http.host))
    log.warn("other machines get only health and metrics; give --tokens in place of --trust-loopback to let them in");
  const refresh = async (): Promise<void> => {
    for (const credential of Object.values(credentials)) await credential?.refresh(Date.now());
  };
  lifetime.add(merge(timer(0, REFRESH_MS), reloads).pipe(exhaustMap(refresh)).subscribe());
  onReady({ type: "ready", http });

  const end = await Promise.race([failed, stopped]);
  const reason = typeof end === "string" ? end : `the node failed: ${shortMessageOf(end.error)}`;
  if (typeof end !== "string") onFailure();
  log.info("stopping", { node, reason });
  await server.stop().finally(() => {
    accesses.complete(); // logs how many requests got no line of their own
    lifetime.unsubscribe();
  });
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

/** @throws {CliError} unless the flags say who may use the HTTP port, and how their requests are protected. */
async function refuseOpenHttp({ id, tokens, trustLoopback, http, httpCert, plainHttp }: ServeFlags): Promise<void> {
  const problems: string[] = [];
  if (tokens === undefined && trustLoopback !== true)
    problems.push(
      "give --tokens <file>, so that only your clients can read and change the data. Or give --trust-loopback, if every user of this machine, and everybody who reaches a proxy on it, may do so",
    );
  if (httpCert === undefined && plainHttp !== true) {
    const { address } = await lookup(http.host).catch((error: unknown) => {
      throw new CliError(`node ${id} can't start: ${shortMessageOf(error)}; correct --http`);
    });
    if (!isLoopback(address))
      problems.push(
        `--http ${addressText(http)} would send tokens and data over the network in plain text; give --http-cert and --http-key. Or give --plain-http, if you trust that network`,
      );
  }
  if (problems.length > 0) throw new CliError(problems.join("\n"), EXIT.usage);
}

async function open(
  flags: ServeFlags,
  listen: string,
  credentials: Credentials,
  log: Log,
  accesses: Subject<AccessRecord>,
  onCreated: (node: KvNode) => void,
): Promise<KvServer> {
  const { id, clusterId, peers, http, data, electionTimeoutMs, electionTimeoutMaxMs } = flags;
  const options = {
    id,
    clusterId,
    listen,
    http,
    dataDir: data,
    stopTimeoutMs: flags.stopTimeoutMs,
    onCreated,
    onQuotaWarning: (message: string) => log.warn(message, { node: id }),
    ...(peers === undefined ? {} : { peers: nodesOf(peers) }),
    ...(flags.founding === undefined ? {} : { founding: flags.founding }),
    ...(electionTimeoutMs === undefined ? {} : { electionTimeoutMs }),
    ...(electionTimeoutMaxMs === undefined ? {} : { electionTimeoutMaxMs }),
    ...(flags.quotaMib === undefined ? {} : { quotaBytes: flags.quotaMib * 2 ** 20 }),
    ...snapshotPolicyOf(flags),
    ...protectionOf(credentials),
  };
  try {
    return await openKvServer(options, {
      ...httpOptionsOf(flags, listen, credentials),
      onAccess: (record) => accesses.next(record),
      onError: (error) =>
        log.error("a request failed", {
          error: error instanceof Error ? (error.stack ?? error.message) : String(error),
        }),
    });
  } catch (error) {
    const exitCode = error instanceof ConfigError ? EXIT.usage : EXIT.failed;
    throw new CliError(`node ${id} can't start: ${shortMessageOf(error)}`, exitCode);
  }
}

/** Flags win over `RXRAFT_SECRET`, which may be meant for another cluster. */
function protectionOf({ secret, nodeTls }: Credentials): { tls: TlsSource } | { secret: SecretSource | undefined } {
  // The node gets even wrong files, so that it lists the problem. It keeps its old certificates by itself.
  if (nodeTls !== null) return { tls: () => tlsOptionsOf(nodeTls.newestTexts) };
  return { secret: secret === null ? secretOfEnvironment(process.env) : () => secret.value };
}

/** --keep-entries defaults to the smaller of --snapshot-entries and the library's default. */
function snapshotPolicyOf(flags: ServeFlags): { snapshotPolicy?: Partial<SnapshotPolicy> } {
  const { snapshotEntries: entries, keepEntries } = flags;
  if (entries === undefined) return keepEntries === undefined ? {} : { snapshotPolicy: { keepEntries } };
  const kept = keepEntries ?? Math.min(entries, DEFAULT_SNAPSHOT_POLICY.keepEntries);
  return { snapshotPolicy: { entries, keepEntries: kept } };
}

function httpOptionsOf(flags: ServeFlags, listen: string, { httpTls, tokens }: Credentials): HttpServiceOptions {
  const { maxBufferedEvents, maxBufferedEventBytes, keepAliveTimeoutMs, maxConnections } = DEFAULT_HTTP_LIMITS;
  const { eventBuffer = maxBufferedEvents, httpIdleTimeoutMs = keepAliveTimeoutMs, allowedHosts = [] } = flags;
  return {
    limits: {
      maxBufferedEvents: eventBuffer,
      maxBufferedEventBytes: Math.min(2 ** 30, Math.max(maxBufferedEventBytes, eventBuffer * 1024)),
      keepAliveTimeoutMs: httpIdleTimeoutMs,
      // Reserves half of the file descriptors for the storage and the connections to peers.
      maxConnections: Math.min(maxConnections, Math.floor(maxOpenFiles() / 2)),
    },
    allowedHosts: [...allowedHosts, flags.http.host, parseAddress(listen).host, ...ownHosts(flags)],
    ...(httpTls === null ? {} : { tls: () => httpTls.value }),
    ...(tokens === null ? {} : { authorize: (request) => tokens.value(request) }),
  };
}

/** This node's host names in `--peers`. `rxraft init` calls the node by them before it is a member. */
function ownHosts({ id, peers }: ServeFlags): string[] {
  const own = peers?.[id];
  if (own === undefined) return [];
  const http = own.http === null ? [] : [new URL(endpointUrl(own.http)).hostname];
  return [parseAddress(own.address).host, ...http].filter(isHostPattern);
}

/** The limit of file descriptors on Linux; Infinity on other systems. */
function maxOpenFiles(): number {
  const limits = existsSync("/proc/self/limits") ? readFileSync("/proc/self/limits", "utf8") : "";
  return Number(/^Max open files +(\d+)/m.exec(limits)?.[1] ?? Infinity);
}
