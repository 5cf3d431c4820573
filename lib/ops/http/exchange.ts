import type { IncomingMessage, ServerResponse } from "node:http";
import type { ReadOptions } from "../../base/call.js";
import {
  AccessError,
  CommandTooLargeError,
  DivergedError,
  NotLeaderError,
  OutdatedError,
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  type RaftError,
  StoppedError,
  StorageError,
  StorageFullError,
  TimeoutError,
} from "../../base/errors.js";
import type { CallSignal } from "../../base/ports.js";
import type { Incoming, Outgoing } from "./messages.js";

/**
 * If the response is sent before the whole request has arrived, the server reads and drops the rest of the request for
 * at most this long.
 */
const DISCARD_MS = 500;

/** For a response that is sent bit by bit. Compression, or the buffer of a proxy, would hold its bytes back. */
export const UNBUFFERED = { "Cache-Control": "no-store, no-transform", "X-Accel-Buffering": "no" };

/** The time limit of a body begins anew after this many bytes. So a slow link gets through, but a trickle does not. */
export const BODY_STEP_BYTES = 16 << 10;

/** The request of `node:http`, Express or Fastify. `handler.fetch` gives its requests this shape too. */
export interface OpsRequest extends Pick<IncomingMessage, "headers" | "method" | "socket" | "url"> {
  /** The body, if a framework has read it. */
  readonly body?: unknown;
  /** The argument of `handler.fetch`. Such a request has no `socket`, and reading that property throws. */
  readonly fetchRequest?: Request;
}

/** The response of `node:http` or Express, or the reply of Fastify. */
export type OpsResponse = ServerResponse | { readonly raw: ServerResponse; hijack(): unknown };

/** One HTTP request and its response. */
export class Exchange {
  readonly incoming: Incoming;
  /** The path of the request below the base path, still percent-encoded. */
  readonly path: string;
  /** The query of the request, still percent-encoded; empty if the URL has no query. */
  query: string;
  /** The user of the request's grant; "" for a role. */
  user = "";
  /** The length of the response's body; 0 until it is sent, and for a stream. */
  bodyBytes = 0;
  /**
   * Passing the headers to `writeHead` is faster than calling `setHeader`. They must be an object: widely used versions
   * of morgan, compression and express-session misread a flat list.
   */
  readonly #headers: Record<string, string> = {};
  /** True once `keepAliveDuring` has sent the head of the response. */
  #hasBegunEarly = false;

  constructor(
    /** The framework's own request object. With Fastify, it is a wrapper around `incoming`. */
    readonly request: OpsRequest,
    readonly outgoing: Outgoing,
    /** Aborts when the client closes the connection. */
    readonly gone: CallSignal,
    basePath: string,
  ) {
    this.incoming = outgoing.req;
    const url = request.url ?? "/";
    const mark = url.indexOf("?");
    const target = mark < 0 ? url : url.slice(0, mark);
    // A request through a proxy may have an absolute URL, such as `http://host/path`.
    const path = target.startsWith("/") ? target : target.replace(/^https?:\/\/[^/]*/i, "") || "/";
    this.path = basePath !== "" && `${path}/`.startsWith(`${basePath}/`) ? path.slice(basePath.length) || "/" : path;
    this.query = mark < 0 ? "" : url.slice(mark + 1);
  }

  /** True if the request changes nothing. */
  get isRead(): boolean {
    return this.incoming.method === "GET" || this.incoming.method === "HEAD";
  }

  /** The host and port that the client has asked for; "" if it names none. HTTP/2 has no Host header. */
  get host(): string {
    return this.header(":authority") ?? this.header("host") ?? "";
  }

  /** Returns a request header; undefined if the request does not have it. @param name in lower case. */
  header(name: string): string | undefined {
    const value = this.incoming.headers[name];
    return Array.isArray(value) ? value.join(", ") : value;
  }

  /** Removes a parameter that every route takes from `query`, and returns its value. @throws {HttpProblem} 400 */
  takeParam(name: string): string | undefined {
    if (!this.query.includes(name)) return undefined;
    const pairs = this.query.split("&");
    const isWanted = (pair: string): boolean => pair.startsWith(`${name}=`);
    this.query = pairs.filter((pair) => !isWanted(pair)).join("&");
    return paramsOf(pairs.filter(isWanted).join("&"), [name]).get(name);
  }

  /** Sets a response header. */
  set(name: string, value: string): void {
    this.#headers[name] = value;
  }

  /** Responds with a value as JSON. */
  json(value: unknown, status = 200): void {
    this.respond(status, "application/json", JSON.stringify(value));
  }

  /** Responds with bytes. */
  bytes(value: Uint8Array): void {
    this.respond(200, "application/octet-stream", value);
  }

  /** Responds without a body. */
  empty(status: 204 | 304): void {
    this.outgoing.writeHead(status, this.#headers).end();
  }

  /**
   * Waits for work that may outlast the idle timeouts of the server, of a proxy and of the client. Every `heartbeatMs`, it
   * sends a line break, which JSON allows. From the first one on, the status is 200, even if the body is an error.
   */
  async keepAliveDuring<T>(work: Promise<T>, heartbeatMs: number): Promise<T> {
    const { outgoing } = this;
    outgoing.socket?.setTimeout(0);
    const timer = setInterval(() => {
      if (!outgoing.headersSent) {
        outgoing.writeHead(200, { ...this.#headers, "Content-Type": "application/json", ...UNBUFFERED });
        this.#hasBegunEarly = true;
      }
      if (this.#isAwaited && !outgoing.writableNeedDrain) outgoing.write("\n");
    }, heartbeatMs);
    return work.finally(() => clearInterval(timer));
  }

  /** True if the response has begun early, and still lacks its body. */
  get #isAwaited(): boolean {
    return this.#hasBegunEarly && !this.outgoing.writableEnded;
  }

  /** Responds with an error, unless the body of the response has already begun. */
  refuse(problem: HttpProblem): void {
    if ((this.outgoing.headersSent && !this.#isAwaited) || this.outgoing.destroyed) return;
    for (const [name, value] of Object.entries(problem.headers)) this.set(name, value);
    this.respond(problem.status, "application/json", problem.body);
  }

  /** Responds with a body of the given content type. */
  respond(status: number, type: string, body: string | Uint8Array): void {
    if (this.#isAwaited) return void this.outgoing.end(body);
    this.set("Content-Type", type);
    this.bodyBytes = Buffer.byteLength(body);
    this.set("Content-Length", String(this.bodyBytes));
    this.outgoing.writeHead(status, this.#headers);
    this.outgoing.end(body);
  }

  /**
   * Returns the length of the body from the Content-Length header, or 0 when the request has no such header.
   * @throws {HttpProblem} 413 when the length is above `maxBytes`.
   */
  declaredLength(maxBytes: number): number {
    const length = Number(this.incoming.headers["content-length"] ?? 0);
    if (length > maxBytes) throw tooLarge(maxBytes);
    return length;
  }

  /**
   * Reads the request body.
   * @param growTo called with the number of bytes that have arrived. If it throws, reading ends with that error.
   * @throws {HttpProblem} 413 as soon as more than `maxBytes` have arrived, 408 when `BODY_STEP_BYTES` take longer
   *   than `timeoutMs`, 400 when the client closes the connection before the end of the body.
   */
  async readBody(maxBytes: number, timeoutMs: number, growTo: (bytes: number) => void): Promise<Uint8Array> {
    const { incoming } = this;
    if (this.request.fetchRequest?.bodyUsed === true)
      throw new Error("the body was read before handler.fetch got the request; let your middleware read a clone");
    // Most bodies arrive together with their headers, and need neither listeners nor a timer.
    if (incoming.readableEnded || (incoming.complete && !incoming.destroyed)) {
      const body = incoming.readableEnded ? this.#parsedBody() : this.#bufferedBody();
      if (body.length > maxBytes) throw tooLarge(maxBytes);
      growTo(body.length);
      return body;
    }
    return new Promise((resolve, reject) => {
      const chunks: Buffer[] = [];
      let bytes = 0;
      const onData = (chunk: Buffer): void => {
        if ((bytes % BODY_STEP_BYTES) + chunk.length >= BODY_STEP_BYTES) timer.refresh();
        bytes += chunk.length;
        if (bytes > maxBytes) return fail(tooLarge(maxBytes));
        try {
          growTo(bytes);
          chunks.push(chunk);
        } catch (error) {
          fail(problemOf(error));
        }
      };
      const onEnd = (): void => {
        stopListening();
        resolve(Buffer.concat(chunks, bytes));
      };
      const onGone = (): void =>
        fail(new HttpProblem(400, "aborted", "the connection closed before the end of the body"));
      const onTimeout = (): void => {
        const message = `less than ${BODY_STEP_BYTES} bytes of the body arrived in ${timeoutMs} ms`;
        fail(new HttpProblem(408, "slow_client", message, { Connection: "close" }));
      };
      const timer = setTimeout(onTimeout, timeoutMs);
      const stopListening = (): void => {
        clearTimeout(timer);
        incoming.off("data", onData).off("end", onEnd).off("error", onGone).off("close", onGone);
      };
      const fail = (problem: HttpProblem): void => {
        stopListening();
        incoming.on("error", () => undefined); // ignores later errors: the request has already failed
        incoming.pause();
        reject(problem);
      };
      incoming.on("data", onData).on("end", onEnd).on("error", onGone).on("close", onGone);
      if (incoming.destroyed) onGone();
    });
  }

  /** In Node.js 26, `read` returns one chunk at a time. */
  #bufferedBody(): Buffer {
    const chunks: Buffer[] = [];
    for (let chunk: unknown; (chunk = this.incoming.read()) !== null;) chunks.push(chunk as Buffer);
    return chunks.length === 1 ? (chunks[0] as Buffer) : Buffer.concat(chunks);
  }

  /** If a framework has already parsed the body, serializes it again, so that all bodies go through the same checks. */
  #parsedBody(): Uint8Array {
    if (!this.incoming.readableDidRead) return Buffer.alloc(0);
    const { body } = this.request;
    if (body === undefined)
      throw new Error(
        "the body was read before the handler got the request, but `request.body` is not set; set it, or with Fastify pass `request` instead of `request.raw`",
      );
    const isRaw = typeof body === "string" || body instanceof Uint8Array;
    const type = this.header("content-type") ?? "unknown";
    if (!isRaw && !/json/i.test(type))
      throw new HttpProblem(415, "unsupported_type", `the Content-Type is ${type}; send application/json`);
    try {
      return Buffer.from(isRaw ? body : JSON.stringify(body));
    } catch (error) {
      // `JSON.parse` takes any depth, but `JSON.stringify` runs out of stack.
      throw error instanceof RangeError ? new HttpProblem(400, "bad_request", "the body is nested too deeply") : error;
    }
  }
}

export function isBasePath(path: unknown): boolean {
  return typeof path === "string" && /^(\/[^?#*\s]*)?$/.test(path);
}

function tooLarge(maxBytes: number): HttpProblem {
  return new HttpProblem(413, "too_large", `the body is larger than the limit of ${maxBytes} bytes`);
}

/**
 * Reads and drops the rest of a request that has already been answered. If the server closed the connection at once, a
 * client that is still sending would not see the response.
 */
export function discardRest(incoming: Incoming): void {
  const timer = setTimeout(() => incoming.socket.destroySoon(), DISCARD_MS).unref();
  incoming.once("close", () => clearTimeout(timer));
  incoming.resume();
}

/**
 * Parses the query parameters. Unknown parameters are errors, so that a typo such as `?consistancy=stale` is noticed.
 * @throws {HttpProblem} 400 for a parameter that is unknown, repeated or wrongly encoded.
 */
export function paramsOf(query: string, known: readonly string[]): ReadonlyMap<string, string> {
  const params = new Map<string, string>();
  for (const pair of query.split("&")) {
    if (pair === "") continue;
    const [name = "", value = ""] = pair
      .split(/=(.*)/s, 2)
      .map((text) => decodePercent(text.replaceAll("+", " "), "bad_parameter", "the query"));
    if (!known.includes(name))
      throw badParameter(
        `unknown parameter ${JSON.stringify(name)}; this resource takes ${known.join(", ") || "none"}`,
      );
    if (params.has(name)) throw badParameter(`the parameter ${name} is given twice`);
    params.set(name, value);
  }
  return params;
}

/** @throws {HttpProblem} 400 when the parameter is not one of the choices. */
export function choiceParam<T extends string>(
  params: ReadonlyMap<string, string>,
  name: string,
  choices: readonly T[],
  fallback: T,
): T {
  const text = params.get(name) ?? fallback;
  const choice = choices.find((each) => each === text);
  if (choice === undefined) throw badParameter(`${name} is ${JSON.stringify(text)}; allowed: ${choices.join(", ")}`);
  return choice;
}

/** @throws {HttpProblem} 400 when the parameter is not an integer from `min` to `max`. */
export function countParam(
  params: ReadonlyMap<string, string>,
  name: string,
  fallback: number,
  max: number,
  min = 1,
): number {
  const text = params.get(name) ?? String(fallback);
  const value = /^\d{1,16}$/.test(text) ? Number(text) : NaN;
  if (value >= min && value <= max) return value;
  throw badParameter(`${name} is ${JSON.stringify(text)}; allowed: an integer from ${min} to ${max}`);
}

/** The query parameters that choose the consistency of a read. */
export const READ_PARAMS = ["consistency", "maxStalenessMs"] as const;
const MAX_STALENESS_MS = 86_400_000;

/** @throws {HttpProblem} 400 when the parameters are wrong or contradict each other. */
export function readOptionsOf(
  params: ReadonlyMap<string, string>,
  fallback: "linearizable" | "stale",
  timeoutMs: number,
): ReadOptions {
  const consistency = choiceParam(params, "consistency", ["linearizable", "lease", "stale"], fallback);
  if (!params.has("maxStalenessMs")) return { consistency, timeoutMs };
  if (consistency !== "stale")
    throw badParameter(`maxStalenessMs needs consistency=stale; a ${consistency} read is never stale`);
  return { consistency, timeoutMs, maxStalenessMs: countParam(params, "maxStalenessMs", 1, MAX_STALENESS_MS) };
}

export function badParameter(message: string): HttpProblem {
  return new HttpProblem(400, "bad_parameter", message);
}

/**
 * Decodes percent-encoded text.
 * @param name what the error message calls the text, such as "the key".
 * @throws {HttpProblem} 400
 */
export function decodePercent(text: string, code: string, name: string): string {
  if (!text.includes("%")) return text;
  try {
    return decodeURIComponent(text);
  } catch {
    throw new HttpProblem(400, code, `${name} is not percent-encoded UTF-8: ${JSON.stringify(text)}`);
  }
}

/** An error response. It has an HTTP status, a code for programs and a sentence for people. */
export class HttpProblem extends Error {
  constructor(
    readonly status:
      400 | 401 | 403 | 404 | 405 | 408 | 409 | 412 | 413 | 414 | 415 | 421 | 431 | 500 | 503 | 504 | 507,
    readonly code: string,
    message: string,
    readonly headers: Readonly<Record<string, string>> = {},
    /** Further fields of the body, besides `code` and `message`. */
    readonly details: Readonly<Record<string, unknown>> = {},
  ) {
    super(message);
    this.name = "HttpProblem";
  }

  /** The body of the response, as JSON: `{"error":{"code":…,"message":…}}`. */
  get body(): string {
    return `${JSON.stringify({ error: { code: this.code, message: this.message, ...this.details } })}\n`;
  }
}

export const RETRY_SOON = { "Retry-After": "1" } as const;

/** The errors whose message a client may see, each with its code and its headers. */
const SHOWN_ERRORS = [
  [ProposalIndeterminateError, "indeterminate"],
  [ProposalRejectedError, "rejected", RETRY_SOON],
  [CommandTooLargeError, "too_large"],
  [OverloadedError, "overloaded", RETRY_SOON],
  [StorageFullError, "storage_full"],
  [NotLeaderError, "no_leader", RETRY_SOON],
  [TimeoutError, "timeout", RETRY_SOON],
  [StoppedError, "not_running", RETRY_SOON],
  [OutdatedError, "outdated"],
  [DivergedError, "diverged"],
] as const;

/**
 * Turns any error into an error response. With the codes `indeterminate` and `internal`, the outcome of a write is
 * unknown: it may have taken effect, or may do so later. Every other code guarantees that the write has no effect.
 */
export function problemOf(error: unknown): HttpProblem {
  if (error instanceof HttpProblem) return error;
  if (error instanceof AccessError) return new HttpProblem(statusOf(error), error.reason, error.message);
  // A follower with a stalled disk has refused the command.
  if (error instanceof StorageError && error.operation === "propose")
    return new HttpProblem(statusOf(error), "rejected", error.message, RETRY_SOON);
  for (const [type, code, headers] of SHOWN_ERRORS)
    if (error instanceof type) return new HttpProblem(statusOf(error), code, error.message, headers);
  return new HttpProblem(500, "internal", "the node failed to answer; its log has the reason");
}

export function statusOf(error: RaftError): HttpProblem["status"] {
  return error.suggestedStatus as HttpProblem["status"];
}
