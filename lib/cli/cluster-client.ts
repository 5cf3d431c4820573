import type { LeaderReport, MembersReport } from "../ops/member-report.js";
import { CliError, EXIT, messageOf } from "./terminal.js";
import { Agent, type IncomingHttpHeaders, request } from "node:http";

const MAX_PAUSE_MS = 200;
/**
 * The client waits at most this long for one node, so that it can ask the other nodes if this node hangs. A node gives
 * up on most requests after 10 s and answers with an error. The client waits one second longer, to receive that error.
 * The limit does not apply to `node()` and `download()`, which have no other node to ask.
 */
const MAX_REQUEST_MS = 11_000;

export interface ClusterClientOptions {
  readonly http: HttpClient;
  /** The HTTP addresses of some nodes, as `host:port`. */
  readonly endpoints: readonly string[];
  /** How long the client retries a request while no node can answer it. */
  readonly timeoutMs: number;
  readonly now: () => number;
}

/**
 * Sends requests to a cluster, given the HTTP addresses of some nodes. The client asks one known node after another
 * until a node answers the request. On the way, it learns the addresses of the other members, and it follows
 * redirections to the leader. If no node can answer, it retries until the timeout.
 */
export class ClusterClient {
  /** Every known address, in the order in which the client learned them. */
  readonly #endpoints: Set<string>;

  constructor(readonly options: ClusterClientOptions) {
    this.#endpoints = new Set(options.endpoints);
  }

  /** Every known address: first those from the options, then those that the client has learned. */
  get endpoints(): readonly string[] {
    return [...this.#endpoints];
  }

  /** Adds addresses to the known ones. Returns those that were not known before. */
  learn(endpoints: readonly string[]): readonly string[] {
    const unknown = endpoints.filter((endpoint) => !this.#endpoints.has(endpoint));
    for (const endpoint of unknown) this.#endpoints.add(endpoint);
    return unknown;
  }

  /**
   * Sends a request to any node that answers.
   * @param mayRepeat true if the request may be sent again although the first attempt may have taken effect.
   * @throws {CliError} with exit code 3 when no node answers in time, or 4 when the request may have taken effect.
   */
  anyNode(method: string, path: string, call: HttpCall = {}, mayRepeat = method === "GET"): Promise<HttpReply> {
    return this.#retry({ method, mayRepeat }, (endpoint, shareMs) => {
      // If a request without `mayRepeat` times out, no other node is asked. So no time needs to be saved for the other
      // nodes, and `shareMs` is ignored.
      const timeoutMs = mayRepeat ? Math.min(shareMs, MAX_REQUEST_MS) : MAX_REQUEST_MS;
      return this.#send(endpoint, method, path, { ...call, timeoutMs });
    });
  }

  /** Sends a request to the leader. @throws {CliError} like `anyNode`; also with exit code 3 if no leader is found. */
  leader(method: string, path: string, body?: unknown): Promise<HttpReply> {
    return this.#retry({ method }, async (endpoint) => {
      const reply = await this.#send(endpoint, method, path, jsonCall(body));
      const leader = reply.status === 421 ? refusalOf(reply).leader : null;
      if (!leader) return reply;
      const next = leader.http ?? (await this.#find(leader.id));
      return next === null || next === endpoint ? reply : this.#send(next, method, path, jsonCall(body));
    });
  }

  /**
   * Sends a request to one node. The answer may take as long as the client's timeout, because no other node can answer.
   * @throws {CliError} like `anyNode`, or with exit code 1 if the address of the node is unknown.
   */
  node(id: string, method: string, path: string, body?: unknown): Promise<HttpReply> {
    return this.#askNode(id, method, path, jsonCall(body));
  }

  /** Asks one node for a file of any size. @throws {CliError} like `node`, or when the response is an error. */
  async download(id: string, path: string): Promise<AsyncIterable<Uint8Array>> {
    const reply = await this.#askNode(id, "POST", path, { isStreamed: true });
    if (reply.stream === undefined) throw refusalError(reply);
    return reply.stream;
  }

  async #askNode(id: string, method: string, path: string, given: HttpCall): Promise<HttpReply> {
    const endpoint = await this.#find(id);
    if (endpoint === null)
      throw new CliError(
        `the HTTP address of node ${id} is unknown; give it with --endpoint <host:port>, or add it to the configuration: rxraft member set-address ${id} <host:port> --http <host:port>`,
      );
    const call = { ...given, timeoutMs: this.options.timeoutMs };
    return this.#retry({ method, only: endpoint }, () => this.#send(endpoint, method, path, call));
  }

  /** Gets the members as the leader reports them. If no leader answers, returns the report of another node. */
  async members(): Promise<MembersReport> {
    const seen = await this.json<MembersReport>(this.anyNode("GET", "/members"));
    if (seen.leader === null || seen.leader.id === seen.node) return seen;
    const endpoint = seen.leader.http ?? (await this.#find(seen.leader.id));
    return (endpoint === null ? null : await this.#membersAt(endpoint)) ?? seen;
  }

  /** Parses the JSON body of a response. @throws {CliError} when the response is an error. */
  async json<T>(sent: Promise<HttpReply>): Promise<T> {
    const reply = await sent;
    if (reply.status >= 300) throw refusalError(reply);
    return JSON.parse(reply.body.toString()) as T;
  }

  /**
   * @throws {Error} whose message names the endpoint. After a redirection, `#retry` doesn't know which endpoint was
   * asked.
   */
  async #send(endpoint: string, method: string, path: string, call: HttpCall = {}): Promise<HttpReply> {
    try {
      return await this.options.http.send(method, `http://${endpoint}${path}`, { timeoutMs: MAX_REQUEST_MS, ...call });
    } catch (error) {
      const { code } = error as { code?: string };
      throw Object.assign(new Error(`${endpoint}: ${messageOf(error)}`, { cause: error }), { code });
    }
  }

  /**
   * Finds the HTTP address of a node. Asks one endpoint after another, until the answer comes from node `id` itself or
   * lists its address. Returns null if no answer reveals the address.
   */
  async #find(id: string): Promise<string | null> {
    const known = [...this.endpoints];
    for (const endpoint of known) {
      const report = await this.#membersAt(endpoint);
      if (report === null) continue;
      if (report.node === id) return endpoint;
      const http = report.effective.members.find((member) => member.id === id)?.http ?? null;
      if (http !== null) return http;
      known.push(...this.#learnFrom(report));
    }
    return null;
  }

  /** Asks one endpoint for the members. Returns null when no rxraft node answers there. */
  async #membersAt(endpoint: string): Promise<MembersReport | null> {
    try {
      const { status, body } = await this.#send(endpoint, "GET", "/members");
      const report = JSON.parse(body.toString()) as Partial<MembersReport> | null;
      return status === 200 && Array.isArray(report?.effective?.members) ? (report as MembersReport) : null;
    } catch {
      return null;
    }
  }

  #learnFrom({ effective }: MembersReport): readonly string[] {
    return this.learn(effective.members.flatMap(({ http }) => http ?? []));
  }

  /**
   * Asks every known node in turn, round after round, until a node gives a final answer. If `only` is given, asks only
   * this endpoint.
   * @param ask sends the request to one node. `shareMs` is the node's share of the time that is left, so that a node that
   *   hangs leaves time for the others.
   * @throws {CliError} after the timeout, with exit code 4 if the request may have taken effect, otherwise 3. If the
   *   answer to a request without `mayRepeat` is lost, throws at once with exit code 4.
   */
  async #retry(
    { method, mayRepeat = method === "GET", only }: { method: string; mayRepeat?: boolean; only?: string },
    ask: (endpoint: string, shareMs: number) => Promise<HttpReply>,
  ): Promise<HttpReply> {
    const { now, timeoutMs } = this.options;
    const giveUpAt = now() + timeoutMs;
    let mayHaveHappened = false;
    for (let round = 1; ; round += 1) {
      const reasons: string[] = [];
      let hasAnswer = false;
      const known = only === undefined ? [...this.endpoints] : [only]; // grows when the client learns addresses
      for (const [i, endpoint] of known.entries()) {
        let reply: HttpReply;
        try {
          reply = await ask(endpoint, Math.max(1, Math.ceil((giveUpAt - now()) / (known.length - i))));
        } catch (error) {
          const isLost = !isUnsent(error) && method !== "GET";
          if (isLost && !mayRepeat)
            throw new CliError(
              `no answer from ${messageOf(error)}; the request may or may not have taken effect: check before you repeat it`,
              EXIT.indeterminate,
            );
          mayHaveHappened ||= isLost;
          reasons.push(messageOf(error));
          continue;
        }
        if (isFinal(reply, mayRepeat)) return reply;
        hasAnswer = true;
        const { code, message } = refusalOf(reply);
        reasons.push(`${endpoint}: ${message}`);
        mayHaveHappened ||= method !== "GET" && code === "indeterminate";
        const report = only === undefined ? await this.#membersAt(endpoint) : null;
        if (report !== null) known.push(...this.#learnFrom(report));
      }
      const pauseMs = Math.min(MAX_PAUSE_MS, 25 * round);
      if (now() + pauseMs >= giveUpAt) throw timeoutError(timeoutMs, reasons, hasAnswer, mayHaveHappened);
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  }
}

/**
 * False if the client should ask again. After 503 (nothing happened) or 421 (the node is not the leader), another node
 * may succeed. After 504 (the request may have taken effect), only a request with `mayRepeat` is sent again.
 */
function isFinal({ status }: HttpReply, mayRepeat: boolean): boolean {
  return status !== 503 && status !== 421 && !(status === 504 && mayRepeat);
}

/** True if the error shows that the request never reached the server. */
function isUnsent(error: unknown): boolean {
  const { code = "" } = error as { code?: string };
  return ["ECONNREFUSED", "ENOTFOUND", "EHOSTUNREACH", "ENETUNREACH", "EAI_AGAIN"].includes(code);
}

function timeoutError(
  timeoutMs: number,
  reasons: readonly string[],
  hasAnswer: boolean,
  mayHaveHappened: boolean,
): CliError {
  const reason = `no node could answer within ${timeoutMs / 1000} s:\n${reasons.map((each) => `  ${each}`).join("\n")}`;
  if (mayHaveHappened)
    return new CliError(
      `${reason}\nThe request may or may not have taken effect: check before you repeat it.`,
      EXIT.indeterminate,
    );
  const hint = hasAnswer
    ? ""
    : "\nCheck that a node is running, and give its HTTP address with --endpoint <host:port>.";
  return new CliError(`${reason}${hint}`, EXIT.unavailable);
}

/** The `error` in the body of a response. */
interface Refusal {
  readonly code: string;
  readonly message: string;
  readonly leader?: LeaderReport | null;
  readonly problems?: readonly string[];
}

function refusalOf(reply: HttpReply): Refusal {
  try {
    const { error } = JSON.parse(reply.body.toString()) as { error?: Refusal };
    if (typeof error?.message === "string") return error;
  } catch {
    // The body is not JSON, so another service has answered.
  }
  return { code: "unreadable", message: `the answer has status ${reply.status} and does not come from rxraft` };
}

/** Turns an error response into a `CliError` with the matching exit code. */
export function refusalError(reply: HttpReply): CliError {
  const { code, message, problems = [message] } = refusalOf(reply);
  const text = problems.join("\n  ");
  if (reply.status === 400) return new CliError(text, EXIT.usage);
  if (code === "indeterminate") return new CliError(`${text}; check before you repeat it`, EXIT.indeterminate);
  return new CliError(text, reply.status === 503 || reply.status === 421 ? EXIT.unavailable : EXIT.failed);
}

function jsonCall(body: unknown): HttpCall {
  return body === undefined ? {} : { body: JSON.stringify(body), headers: { "Content-Type": "application/json" } };
}

export interface HttpReply {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
  /** Replaces `body` if the call has `isStreamed` and the status is 200. */
  readonly stream?: AsyncIterable<Uint8Array>;
}

export interface HttpCall {
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array;
  /** Shortens the timeout of the client for this call. */
  readonly timeoutMs?: number;
  /**
   * True if the response may be too large for memory. The timeout then limits the wait for each chunk, not the whole
   * response.
   */
  readonly isStreamed?: boolean;
}

/** An HTTP client that keeps its connections open. A request takes a third of the time that `fetch` needs. */
export class HttpClient {
  readonly #agent: Agent;

  /**
   * @param maxSockets the most connections to each server. Further requests wait until a connection is free.
   * @param timeoutMs how long a request may take until its response is complete.
   */
  constructor(
    maxSockets: number,
    private readonly timeoutMs: number,
  ) {
    this.#agent = new Agent({ keepAlive: true, maxSockets, scheduling: "lifo" });
  }

  /** Resolves with the response, whatever its status. Rejects when the response is not complete in time. */
  send(
    method: string,
    url: string,
    { headers, body, timeoutMs = Infinity, isStreamed }: HttpCall = {},
  ): Promise<HttpReply> {
    const deadlineMs = Math.min(timeoutMs, this.timeoutMs);
    const length = body === undefined ? {} : { "Content-Length": Buffer.byteLength(body) };
    return new Promise((resolve, reject) => {
      const outgoing = request(url, { method, agent: this.#agent, headers: { ...length, ...headers } }, (incoming) => {
        if (isStreamed === true && incoming.statusCode === 200) {
          clearTimeout(timer);
          incoming.setTimeout(deadlineMs, () => incoming.destroy(new Error(`no data for ${deadlineMs} ms`)));
          return resolve({ status: 200, headers: incoming.headers, body: Buffer.alloc(0), stream: incoming });
        }
        const chunks: Buffer[] = [];
        incoming.on("data", (chunk: Buffer) => chunks.push(chunk));
        incoming.on("error", fail);
        incoming.on("end", () => {
          clearTimeout(timer);
          resolve({ status: incoming.statusCode ?? 0, headers: incoming.headers, body: Buffer.concat(chunks) });
        });
      });
      const fail = (error: Error): void => {
        clearTimeout(timer);
        reject(error);
      };
      const timer = setTimeout(() => outgoing.destroy(new Error(`no answer within ${deadlineMs} ms`)), deadlineMs);
      outgoing.on("error", fail);
      outgoing.end(body);
    });
  }

  close(): void {
    this.#agent.destroy();
  }
}
