import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from "node:http";
import { Server as HttpsServer, type ServerOptions } from "node:https";
import type { AddressInfo, Socket } from "node:net";
import { setImmediate as nextPass, setTimeout as sleep } from "node:timers/promises";
import { filter, firstValueFrom, merge, startWith, timer } from "rxjs";
import { type AccessRole, forbidden, isForwarded } from "../../ops/http/access.js";
import type { Connections } from "../../ops/http/connections.js";
import { BODY_STEP_BYTES, HttpProblem, type OpsRequest } from "../../ops/http/exchange.js";
import { type OpsOptions, OpsService } from "../../ops/http/handler.js";
import { AdmissionControl, DEFAULT_OPS_LIMITS, type OpsLimits, resolveLimits } from "../../ops/http/limits.js";
import { type Address, isLoopback } from "../../base/address.js";
import type { KeyExpiry } from "./key-expiry.js";
import { KV_LIMITS, type KvMachine } from "./kv-machine.js";
import { kvRoutes } from "./kv-routes.js";
import type { KvNode } from "./kv-server.js";
import { LockService } from "./lock-service.js";
import type { Quota } from "./quota.js";
import { Watches } from "./watches.js";

/** Without `authorize`, clients on this machine may do everything, and other clients get only health and metrics. */
export interface HttpServiceOptions extends Pick<OpsOptions, "authorize" | "allowedHosts" | "onError" | "onAccess"> {
  readonly limits?: Partial<HttpLimits>;
  /** The state machine of the node. Without it, keys can't be watched. */
  readonly machine?: KvMachine;
  /** Without it, keys can't have a TTL. */
  readonly expiry?: KeyExpiry | undefined;
  /** Default: the store may grow without a limit. */
  readonly quota?: Quota;
  /**
   * Turns on HTTPS. Called for each connection, and must return a valid key pair. To rotate the certificate, return a
   * different object.
   */
  readonly tls?: () => KeyPair;
}

/** A certificate and its private key, in PEM. */
export interface KeyPair {
  readonly cert: string;
  readonly key: string;
}

export interface HttpLimits extends OpsLimits {
  /** The largest value that a PUT may have. Default and maximum: 1 MiB, the limit of the store. */
  readonly maxBodyBytes: number;
  /** The maximum number of concurrent `/state.json` requests, each of which hashes the whole store. Default 4. */
  readonly maxChecksums: number;
  /**
   * The maximum number of connections. At the limit, a new connection evicts the one that has been idle longest.
   * Default 2048.
   */
  readonly maxConnections: number;
  /** How long the headers of a request may take to arrive. Default 10 s. */
  readonly headersTimeoutMs: number;
  /**
   * How long a connection may idle between requests. Default 75 s, which is longer than the 60 s idle timeout of many
   * load balancers.
   */
  readonly keepAliveTimeoutMs: number;
}

export const DEFAULT_HTTP_LIMITS: HttpLimits = Object.freeze({
  maxBodyBytes: KV_LIMITS.maxValueBytes,
  maxChecksums: 4,
  maxConnections: 2048, // higher than `maxInFlight`, so that there are idle connections to evict
  headersTimeoutMs: 10_000,
  keepAliveTimeoutMs: 75_000,
  ...DEFAULT_OPS_LIMITS,
});

/**
 * The length of the kernel's queue of connections that the server has not accepted yet. When the queue is full, a new
 * client has to retry after a second or more.
 */
const BACKLOG = 4096;

/**
 * The HTTP server of `rxraft serve`. It serves the routes of `opsHandler`, the key-value routes, and locks below
 * `/store`. Create the service before the node starts, so that it records every event. The service neither starts nor
 * stops the node.
 *
 * For a clean shutdown, call `drain()`, stop the node, then call `close()`. This order ensures that clients of the
 * event streams receive the node's final events.
 */
export class HttpService {
  readonly limits: HttpLimits;
  readonly checksums: AdmissionControl;
  readonly quota: Quota | undefined;
  readonly expiry: KeyExpiry | undefined;
  readonly ops: OpsService;
  readonly watches: Watches | null;
  readonly #locks: LockService;
  readonly #server: Server;
  #isDraining = false;
  #gathering: Promise<void> | null = null;
  #rested = Promise.resolve();

  /** @throws {ConfigError} when a limit is out of range. */
  constructor(
    readonly node: KvNode,
    { limits, machine, expiry, quota, tls, ...options }: HttpServiceOptions = {},
  ) {
    this.limits = resolveLimits(DEFAULT_HTTP_LIMITS, limits, {
      maxBodyBytes: KV_LIMITS.maxValueBytes,
      maxUrlBytes: 15_360,
    });
    this.checksums = new AdmissionControl(this.limits.maxChecksums, 1);
    this.quota = quota;
    this.expiry = expiry;
    const opsOptions = { authorize: trustLoopback, ...options };
    this.#locks = new LockService(node, this.limits, (error, subject) => this.ops.onError(error, subject));
    const routes = { ...kvRoutes(this), ...this.#locks.routes };
    this.ops = new OpsService(node, this.limits, opsOptions, { routes, readings: quota?.readings });
    this.watches = machine === undefined ? null : new Watches(machine, this);
    this.#server = this.#createServer(tls);
  }

  /** The resources in use. All counts drop to zero soon after `close()`. */
  get load(): { connections: number; requests: number; bodyBytes: number; eventStreams: number } {
    const { connections, admission } = this.ops;
    const eventStreams = (this.ops.eventStreams?.count ?? 0) + (this.watches?.count ?? 0);
    return {
      connections: connections.count,
      requests: connections.unanswered - eventStreams,
      bodyBytes: admission.bytes,
      eventStreams,
    };
  }

  /**
   * Begins to serve. Resolves with the address; port 0 takes any free port. Rejects when the address is not available.
   */
  async listen(host: string, port: number): Promise<Address> {
    // Without `exclusive`, workers of `node:cluster` would share the port, and a client would reach a random node.
    await once(this.#server.listen({ host, port, exclusive: true, backlog: BACKLOG }), "listening");
    // A failed `accept` must not end the process.
    this.#server.on("error", (error) => this.ops.onError(error, "accept"));
    const { address, port: actual } = this.#server.address() as AddressInfo; // only Unix sockets give a string
    return { host: address, port: actual };
  }

  /**
   * Stops accepting connections. Resolves when every request in progress has its response, or after `deadlineMs`. Does
   * not wait for event streams. Watches and requests that wait for a lock end at once, so that they go to another node.
   */
  async drain(deadlineMs: number): Promise<void> {
    this.#isDraining = true;
    this.ops.readiness.shutDown();
    for (const outgoing of this.ops.connections.responses) outgoing.shouldKeepAlive = false;
    this.#locks.close();
    this.watches?.close();
    this.ops.eventStreams?.outliveServer();
    if (this.#server.listening) this.#server.close();
    await this.#until(() => this.load.requests === 0, deadlineMs);
  }

  /**
   * Sends the remaining events, then closes every connection. Waits at most `deadlineMs` for the event streams. Calls
   * `drain(deadlineMs)` first if it was not called before.
   */
  async close(deadlineMs: number): Promise<void> {
    if (!this.#isDraining) await this.drain(deadlineMs);
    this.ops.close();
    await this.#until(() => this.load.eventStreams === 0, deadlineMs);
    this.ops.connections.closeAll();
  }

  /**
   * Resolves at the end of the current event loop iteration. Every PUT and DELETE awaits this promise, so that writes
   * from the same iteration are proposed together. The node handles them as one batch, with one disk write and one
   * message to each peer. With 64 clients, this saves 20% of the leader's CPU time per PUT.
   */
  endOfPass(): Promise<void> {
    this.#gathering ??= new Promise((resolve) =>
      setImmediate(() => {
        this.#gathering = null;
        resolve();
      }),
    );
    return this.#gathering;
  }

  /**
   * Runs expensive tasks one at a time, and pauses after each task for as long as the task took. Without the pauses,
   * the tasks could make every event loop iteration slow. Node.js accepts only one connection per iteration, so a new
   * connection, such as a health check, would then wait a long time to be accepted.
   */
  paced(task: () => void): Promise<void> {
    let startedAt = 0;
    const done = this.#rested.then(() => {
      startedAt = performance.now();
      task();
    });
    const rest = (): Promise<void> => {
      const tookMs = performance.now() - startedAt;
      return tookMs < 1 ? nextPass() : sleep(tookMs);
    };
    this.#rested = done.then(rest, rest);
    return done;
  }

  #createServer(tls: HttpServiceOptions["tls"]): Server {
    const { limits } = this;
    const { connections } = this.ops;
    const bodyMs = limits.bodyTimeoutMs * Math.ceil(KV_LIMITS.maxValueBytes / BODY_STEP_BYTES);
    const options = {
      noDelay: true,
      requireHostHeader: false, // `#serve` checks the header
      handshakeTimeout: limits.headersTimeoutMs,
      headersTimeout: limits.headersTimeoutMs,
      requestTimeout: Math.min(limits.headersTimeoutMs + bodyMs + 1000, 2 ** 32 - 1), // Node.js keeps 32 bits
      keepAliveTimeout: limits.keepAliveTimeoutMs,
      connectionsCheckingInterval: Math.min(1000, limits.headersTimeoutMs),
    };
    const server = tls === undefined ? createServer(options) : createSecureServer(options, tls, connections);
    // Closes a connection on which no data has moved for this long, for example because the client does not read.
    server.timeout = limits.callTimeoutMs + limits.bodyTimeoutMs + limits.streamStallMs;
    server.on("connection", (socket: Socket) => {
      if (connections.count >= limits.maxConnections) connections.closeIdlest();
      connections.add(socket);
    });
    server.on("request", (incoming, outgoing) => this.#serve(incoming, outgoing));
    server.on("checkContinue", (incoming, outgoing) => {
      // Refuses a body that is too large before the client sends it.
      if (Number(incoming.headers["content-length"] ?? 0) <= limits.maxBodyBytes) outgoing.writeContinue();
      else outgoing.shouldKeepAlive = false;
      this.#serve(incoming, outgoing);
    });
    server.on("checkExpectation", (_, outgoing: ServerResponse) => this.#refuse(outgoing, 417));
    server.on("clientError", refuseUnreadable);
    return server;
  }

  #serve(incoming: IncomingMessage, outgoing: ServerResponse): void {
    if (this.#isDraining) outgoing.shouldKeepAlive = false;
    if (incoming.headers.host === undefined && incoming.httpVersion === "1.1") this.#refuse(outgoing, 400);
    else this.ops.serve(incoming, outgoing);
  }

  /**
   * Refuses an invalid request. Node.js could send the same response itself, but the request would then bypass
   * `connections.schedule`, which limits pipelined requests.
   */
  #refuse(outgoing: ServerResponse, status: 400 | 417): void {
    this.ops.connections.schedule(outgoing, () => outgoing.writeHead(status, { Connection: "close" }).end());
  }

  /** Resolves as soon as the condition holds, or after the deadline. */
  async #until(isTrue: () => boolean, deadlineMs: number): Promise<void> {
    await firstValueFrom(
      merge(this.ops.connections.answered.pipe(startWith(undefined), filter(isTrue)), timer(deadlineMs)),
    );
  }
}

/**
 * Grants `admin` to clients on this machine. Requests forwarded by a local proxy are excluded, because they may come
 * from anywhere.
 * @throws {HttpProblem} 403 for all other clients.
 */
export function trustLoopback(request: OpsRequest): AccessRole {
  if (isLoopback(request.socket.remoteAddress ?? "") && !isForwarded(request)) return "admin";
  throw forbidden(
    "this node has no tokens, so remote clients get only health and metrics; start it with --tokens <file>",
  );
}

/**
 * Creates the HTTPS server. Each connection has both a TCP socket and a TLS socket, but must be counted only once.
 * `connections` tracks the TCP socket during the handshake, and the TLS socket afterwards.
 */
function createSecureServer(options: ServerOptions, tls: () => KeyPair, connections: Connections): Server {
  let keyPair = tls();
  const server = new HttpsServer({ ...options, ...keyPair });
  const tcpSockets = new Map<string, Socket>();
  const endsOf = (socket: Socket): string => [socket.localAddress, socket.remoteAddress, socket.remotePort].join(" ");
  server.prependListener("connection", (socket: Socket) => {
    if (tls() !== keyPair) server.setSecureContext((keyPair = tls()));
    const ends = endsOf(socket);
    tcpSockets.set(ends, socket);
    socket.once("close", () => {
      if (tcpSockets.get(ends) === socket) tcpSockets.delete(ends);
    });
  });
  server.prependListener("secureConnection", (socket) => {
    const tcpSocket = tcpSockets.get(endsOf(socket));
    if (tcpSocket === undefined) return void socket.destroy(); // the client has reset the connection
    connections.forget(tcpSocket);
    connections.add(socket);
  });
  server.prependListener("tlsClientError", (_error, socket) => socket.destroy());
  return server;
}

/**
 * Responds to a request that Node.js could not read: it is not valid HTTP, its headers are too large, or it took too
 * long to arrive.
 */
function refuseUnreadable(
  error: Error & { code?: string },
  socket: Socket & { _httpMessage?: ServerResponse | null },
): void {
  const current = socket._httpMessage;
  if (!socket.writable || current?.headersSent === true) return void socket.destroy();
  // An earlier request on this connection is still waiting for its response. If an error were sent now, the client
  // would take it as the response to that earlier request, which may be a write that succeeds. So let the earlier
  // request finish, then close the connection.
  if (current?.req.complete === true) return void (current.shouldKeepAlive = false);
  if (error.code === "ERR_HTTP_REQUEST_TIMEOUT")
    socket.end(rawResponse(408, "slow_client", "the request did not arrive in time"));
  else if (error.code === "HPE_HEADER_OVERFLOW")
    socket.end(rawResponse(431, "headers_too_large", "the request line and the headers are too large"));
  else socket.end(rawResponse(400, "bad_request", `this is not a valid HTTP request: ${error.message}`));
}

/** Builds a raw HTTP response, for writing directly to a socket whose request could not be parsed. */
function rawResponse(status: 400 | 408 | 431, code: string, message: string): string {
  const { body } = new HttpProblem(status, code, message);
  return [
    `HTTP/1.1 ${status} ${STATUS_CODES[status]}`,
    "Connection: close",
    "Content-Type: application/json",
    `Content-Length: ${Buffer.byteLength(body)}`,
    "",
    body,
  ].join("\r\n");
}
