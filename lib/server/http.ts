import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo, Socket } from "node:net";
import { filter, firstValueFrom, merge, startWith, Subject, timer } from "rxjs";
import { Interruption } from "../node/call.js";
import { ADMIN_ROUTES } from "./admin-routes.js";
import { EventStreams } from "./event-streams.js";
import { discardRest, Exchange, HttpProblem, problemOf, rawResponse } from "./exchange.js";
import { KV_ROUTES } from "./kv-routes.js";
import type { KvNode } from "./kv-server.js";
import { AdmissionControl, type HttpLimits, resolveLimits } from "./limits.js";
import { Readiness, STATUS_ROUTES } from "./status-routes.js";

export interface HttpServiceOptions {
  readonly limits?: Partial<HttpLimits>;
  /**
   * Called with every unexpected error. The client gets status 500 without the reason. Default: the error is ignored.
   */
  readonly onError?: (error: unknown) => void;
}

/** Responds to a request. If the handler throws or rejects, the client gets an error response. */
export type Handler = (exchange: Exchange, service: HttpService) => Promise<void> | void;

/**
 * The resources by path. Each has a help text for `GET /`, and a handler for each method that it takes. The GET handler
 * also answers HEAD, except for `/events`.
 */
export type Routes = Readonly<Record<string, { readonly help: string } & Readonly<Partial<Record<Method, Handler>>>>>;

type Method = "GET" | "PUT" | "POST" | "DELETE";

const ROUTES: Routes = {
  ...KV_ROUTES,
  "/events": {
    help: "GET: the node's events as server-sent events; ?type=NewLeader,… selects kinds, ?since=start includes past events; the header Last-Event-ID resumes a stream",
    GET: (exchange, { eventStreams }) => eventStreams.open(exchange),
  },
  ...ADMIN_ROUTES,
  ...STATUS_ROUTES,
  "/": {
    help: "GET: this list",
    GET: (exchange, { node }) => {
      const resources = Object.fromEntries(Object.entries(ROUTES).map(([path, { help }]) => [path, help]));
      exchange.json({ node: node.id, resources });
    },
  },
};

/**
 * Serves the key-value store over HTTP. Create the service before the node starts, so that the event streams have every
 * event. The service neither starts nor stops the node.
 *
 * For a clean shutdown, call `drain()`, stop the node, then call `close()`. The event streams then end with the last
 * event of the node.
 */
export class HttpService {
  readonly limits: HttpLimits;
  readonly admission: AdmissionControl;
  readonly checksums: AdmissionControl;
  /** Limits the number of concurrent backups, because each backup keeps a snapshot file on the disk. */
  readonly backups = new AdmissionControl(2, 1);
  readonly eventStreams: EventStreams;
  readonly #readiness: Readiness;
  readonly #server: Server;
  /** The open connections, each with a signal that aborts when the connection closes. */
  readonly #connections = new Map<Socket, Interruption>();
  /** Responses that are not complete, event streams included. */
  readonly #unanswered = new Set<ServerResponse>();
  /** Emits when a response is complete, or when its connection has closed. */
  readonly #answered = new Subject<void>();
  readonly #onError: (error: unknown) => void;
  #isDraining = false;
  #gathering: Promise<void> | null = null;

  /** @throws {ConfigError} when a limit is out of range. */
  constructor(
    readonly node: KvNode,
    { limits, onError = () => undefined }: HttpServiceOptions = {},
  ) {
    this.limits = resolveLimits(limits);
    this.admission = new AdmissionControl(this.limits.maxInFlight, this.limits.maxBufferedBytes);
    this.checksums = new AdmissionControl(this.limits.maxChecksums, 1);
    this.eventStreams = new EventStreams(node, this.limits);
    this.#readiness = new Readiness(node);
    this.#onError = onError;
    this.#server = this.#createServer();
  }

  /** The reason why a load balancer should send no requests to this node; null when the node is ready. */
  get notReadyReason(): string | null {
    return this.#isDraining ? "the node is shutting down" : this.#readiness.obstacle;
  }

  /** The resources in use. All are zero soon after `close()`. */
  get load(): { connections: number; requests: number; bodyBytes: number; eventStreams: number } {
    const eventStreams = this.eventStreams.count;
    return {
      connections: this.#connections.size,
      requests: this.#unanswered.size - eventStreams,
      bodyBytes: this.admission.bytes,
      eventStreams,
    };
  }

  /**
   * Begins to serve. Resolves with the address; port 0 takes any free port. Rejects when the address is not available.
   */
  listen(host: string, port: number): Promise<{ readonly host: string; readonly port: number }> {
    return new Promise((resolve, reject) => {
      this.#server.once("error", reject);
      // Without `exclusive`, workers of `node:cluster` would share the port, and a client would reach a random node.
      this.#server.listen({ host, port, exclusive: true }, () => {
        this.#server.off("error", reject);
        const { address, port: actual } = this.#server.address() as AddressInfo; // not a path: the server uses TCP
        resolve({ host: address, port: actual });
      });
    });
  }

  /**
   * Stops accepting connections. Resolves when every request in progress has its response, or after `deadlineMs`. Does
   * not wait for event streams.
   */
  async drain(deadlineMs: number): Promise<void> {
    this.#isDraining = true;
    for (const outgoing of this.#unanswered) outgoing.shouldKeepAlive = false;
    if (this.#server.listening) this.#server.close();
    await this.#until(() => this.load.requests === 0, deadlineMs);
  }

  /**
   * Sends the remaining events, then closes every connection. Waits at most `deadlineMs` for the event streams. Calls
   * `drain(deadlineMs)` first if it was not called before.
   */
  async close(deadlineMs: number): Promise<void> {
    if (!this.#isDraining) await this.drain(deadlineMs);
    this.eventStreams.end();
    await this.#until(() => this.eventStreams.count === 0, deadlineMs);
    for (const socket of this.#connections.keys()) socket.destroy();
    this.#readiness.close();
  }

  /**
   * Resolves at the end of the current pass of the event loop. Every PUT and DELETE waits for this. So all writes that
   * arrive in one pass are proposed together. The node handles them as one batch, with one disk write and one message
   * to each peer. With 64 clients, this saves a fifth of the leader's CPU time for each put.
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

  #createServer(): Server {
    const { limits } = this;
    const server = createServer({
      headersTimeout: limits.headersTimeoutMs,
      requestTimeout: limits.headersTimeoutMs + limits.bodyTimeoutMs + 1000,
      keepAliveTimeout: limits.keepAliveTimeoutMs,
      connectionsCheckingInterval: Math.min(1000, limits.headersTimeoutMs),
    });
    server.maxConnections = limits.maxConnections;
    // Closes a connection on which no data has moved for this long, for example because the client does not read.
    server.timeout = limits.callTimeoutMs + limits.bodyTimeoutMs + limits.streamStallMs;
    server.on("connection", (socket) => {
      this.#connections.set(socket, new Interruption());
      socket.on("close", () => this.#forget(socket));
    });
    server.on("request", (incoming, outgoing) => this.#serve(incoming, outgoing));
    server.on("checkContinue", (incoming, outgoing) => {
      // Refuses a body that is too large before the client sends it.
      if (Number(incoming.headers["content-length"] ?? 0) <= limits.maxBodyBytes) outgoing.writeContinue();
      else outgoing.shouldKeepAlive = false;
      this.#serve(incoming, outgoing);
    });
    server.on("clientError", refuseUnreadable);
    return server;
  }

  #serve(incoming: IncomingMessage, outgoing: ServerResponse): void {
    const gone = this.#connections.get(incoming.socket);
    if (gone === undefined) return void outgoing.destroy(); // the connection is closed already
    if (this.#isDraining) outgoing.shouldKeepAlive = false;
    this.#unanswered.add(outgoing);
    outgoing.once("close", () => {
      this.#unanswered.delete(outgoing);
      queueMicrotask(() => this.#answered.next()); // runs after the other `close` listeners
      if (!incoming.complete && !incoming.destroyed) discardRest(incoming);
    });
    void this.#answer(new Exchange(incoming, outgoing, gone));
  }

  /** Handles a request. Never rejects: the client gets every error as a response. */
  async #answer(exchange: Exchange): Promise<void> {
    const { incoming, outgoing } = exchange;
    try {
      const { host = "" } = incoming.headers;
      if (!isHost(host))
        throw new HttpProblem(400, "bad_host", `the Host header is ${JSON.stringify(host)}, not a host`);
      if ((incoming.url ?? "").length > this.limits.maxUrlBytes)
        throw new HttpProblem(414, "uri_too_long", `path and query are longer than ${this.limits.maxUrlBytes} bytes`);
      await handlerOf(exchange)(exchange, this);
    } catch (error) {
      const problem = problemOf(error);
      // After the client has closed the connection, errors are expected.
      if (problem.status === 500 && !outgoing.destroyed) this.#onError(error);
      exchange.refuse(problem);
    }
  }

  #forget(socket: Socket): void {
    this.#connections.get(socket)?.abort(new Error("the client closed the connection"));
    this.#connections.delete(socket);
    // Node.js emits `close` for the response that it is sending, but not for the pipelined responses that wait behind
    // it.
    for (const outgoing of this.#unanswered) {
      if (outgoing.req.socket !== socket || outgoing.socket !== null) continue;
      outgoing.destroy();
      outgoing.emit("close");
    }
  }

  /** Resolves as soon as the condition holds, or after the deadline. */
  async #until(isTrue: () => boolean, deadlineMs: number): Promise<void> {
    await firstValueFrom(merge(this.#answered.pipe(startWith(undefined), filter(isTrue)), timer(deadlineMs)));
  }
}

/** @throws {HttpProblem} 404 or 405. */
function handlerOf({ path, incoming: { method = "" } }: Exchange): Handler {
  const route = path.startsWith("/kv/") && path !== "/kv/" ? "/kv/<key>" : path;
  const resource = Object.hasOwn(ROUTES, route) ? ROUTES[route] : undefined;
  if (resource === undefined)
    throw new HttpProblem(404, "no_such_resource", `there is no resource ${path}; GET / lists the resources`);
  const hasHead = route !== "/events"; // the event stream never ends, so HEAD makes no sense
  const handler = resource[(method === "HEAD" && hasHead ? "GET" : method) as Method];
  if (typeof handler === "function") return handler;
  const methods = Object.keys(resource).filter((name) => name !== "help");
  const allowed = methods.join(", ").replace("GET", hasHead ? "GET, HEAD" : "GET");
  throw new HttpProblem(405, "method_not_allowed", `${path} takes ${allowed}, not ${method}`, { Allow: allowed });
}

/** True for a host name or an address, with an optional port (RFC 9112 §3.2). An empty text is allowed, too. */
function isHost(text: string): boolean {
  return /^[\w.~!$&'()*+,;=%-]*(:\d*)?$|^\[[\w.:%~-]+\](:\d*)?$/.test(text);
}

/**
 * Responds to a request that Node.js could not read: it is not valid HTTP, its headers are too large, or it took too
 * long to arrive.
 */
function refuseUnreadable(
  error: Error & { code?: string },
  socket: Socket & { _httpMessage?: ServerResponse | null },
): void {
  if (!socket.writable || socket._httpMessage?.headersSent === true) return void socket.destroy();
  if (error.code === "ERR_HTTP_REQUEST_TIMEOUT")
    socket.end(rawResponse(408, "slow_client", "the request did not arrive in time"));
  else if (error.code === "HPE_HEADER_OVERFLOW")
    socket.end(rawResponse(431, "headers_too_large", "the request line and the headers are too large"));
  else socket.end(rawResponse(400, "bad_request", `this is not a valid HTTP request: ${error.message}`));
}
