import { systemClock } from "../base/ports.js";
import { printable, shellWord } from "../base/printable.js";
import { pause } from "../base/waits.js";
import { isMemberFailure } from "../remote/member/failure-codes.js";
import { isOwnMachine } from "../remote/watch/origins.js";
import { FORWARD_HEADER, type LeaderReport, type MembersReport } from "../ops/http/member-report.js";
import { endpointUrl } from "./addresses.js";
import { type HttpCall, type HttpClient, type HttpReply, UnsentError } from "./http-client.js";
import { LearnedAddresses } from "./learned-addresses.js";
import { type NamedCall, NamedRequests } from "./named-requests.js";
import { CliError, EXIT, shortMessageOf } from "./terminal.js";

const MAX_PAUSE_MS = 200;
/**
 * The minimum timeout of a request. Without it, an attempt just before the deadline would fail with "no answer within 1
 * ms" and hide the real problem.
 */
const MIN_REQUEST_MS = 250;
/**
 * A node gives up on most requests after 10 s, and answers with the cause. The default of --timeout-s is also 10 s. For
 * a write, and for a request to one named node, the client waits this much longer, so that it can show the cause.
 */
export const REPLY_MARGIN_MS = 1_000;
/**
 * The longest wait for one node, so that the client can still ask the other nodes if this node hangs. If the timeout of
 * the `HttpClient` is shorter, that timeout applies instead. `node()` and `download()` have no other node to ask, so
 * this limit does not apply to them.
 */
const MAX_REQUEST_MS = 10_000 + REPLY_MARGIN_MS;
/** How long a listed address is tried, before the node is sought behind the given endpoints. */
const HEAD_START_MS = 1_000;
/** The requests that a follower can pass to the leader over the Raft connection. */
const FORWARDED_PATHS: readonly string[] = ["/members", "/transfer"];

export interface ClusterClientOptions {
  readonly http: HttpClient;
  /** The HTTP addresses of some nodes, as `host:port` or URLs. */
  readonly endpoints: readonly string[];
  /** How long the client retries a request while no node can answer it. */
  readonly timeoutMs: number;
  readonly now: () => number;
}

/**
 * Sends requests to a cluster: finds the node that can answer, and retries until the timeout.
 *
 * The client treats GETs and downloads as reads, and all other requests as writes. It retries a write only when it is
 * certain that the previous attempt had no effect.
 */
export class ClusterClient {
  /** Whoever sends a request past this client must `check` its endpoint first. */
  readonly learned: LearnedAddresses;
  readonly named = new NamedRequests((endpoint, method, path, call) => this.#sendOnce(endpoint, method, path, call));
  /** Every known address, in the order in which the client tries them. */
  readonly #endpoints: Set<string>;

  constructor(readonly options: ClusterClientOptions) {
    this.#endpoints = new Set(options.endpoints);
    this.learned = new LearnedAddresses(options.endpoints, (endpoint, path, timeoutMs) =>
      this.#sendOnce(endpoint, "GET", path, { timeoutMs }),
    );
  }

  /** Every known address: first those from the options, then those that the client has learned. */
  get endpoints(): readonly string[] {
    return [...this.#endpoints];
  }

  /** Remembers the given addresses. Returns the addresses that are new. */
  learn(endpoints: readonly string[]): readonly string[] {
    const unknown = endpoints.filter((endpoint) => !this.#endpoints.has(endpoint));
    for (const endpoint of unknown) this.#endpoints.add(endpoint);
    return unknown;
  }

  /**
   * Returns the URL of `path` at `endpoint`. An endpoint without a scheme (`host:port`) gets HTTPS if all of
   * `options.endpoints` use HTTPS, and HTTP otherwise.
   */
  urlOf(endpoint: string, path: string): string {
    const isSecure = this.options.endpoints.every((each) => each.startsWith("https:"));
    return endpointUrl(endpoint, isSecure ? "https" : "http") + path;
  }

  /**
   * Sends a request to any node that answers.
   * @throws {CliError} with exit code 3 when no node answers in time, or 4 when the request may have taken effect.
   */
  anyNode(method: string, path: string, call: HttpCall = {}): Promise<HttpReply> {
    return this.#retry(method !== "GET", (endpoint, until) => this.#attempt(endpoint, method, path, call, until));
  }

  /**
   * Opens a stream at any node that has it.
   * @throws {CliError} like `anyNode`, or when the response is an error.
   */
  async stream(path: string, call: HttpCall): Promise<AsyncIterable<Uint8Array>> {
    const reply = await this.#retry(false, async (endpoint, until) => {
      const reply = await this.#attempt(endpoint, "GET", path, { ...call, isStreamed: true }, until);
      return reply.stream === undefined ? reply : { ...reply, stream: this.#demotingOnFailure(endpoint, reply.stream) };
    });
    if (reply.stream === undefined) throw refusalError(reply);
    return reply.stream;
  }

  /** If the stream fails, its node is asked last from then on. It may be frozen, and would delay every request. */
  async *#demotingOnFailure(endpoint: string, stream: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    try {
      yield* stream;
    } catch (error) {
      const aliases = this.endpoints.filter((each) => this.urlOf(each, "") === this.urlOf(endpoint, ""));
      for (const alias of aliases) this.#endpoints.delete(alias);
      this.learn(aliases);
      throw error;
    }
  }

  /** Learns the members' addresses while the given endpoints still answer, and can vouch for them. */
  async learnMembers(): Promise<void> {
    const report = await this.json<MembersReport>(this.anyNode("GET", "/members"));
    if (this.#learnFrom(report).length > 0) void this.learned.askGiven(this.options.timeoutMs);
  }

  /**
   * Sends a request to the leader, or to a node that forwards the request to the leader.
   * @throws {CliError} like `anyNode`; also with exit code 3 if no leader is found.
   */
  leader(method: string, path: string, body?: unknown): Promise<HttpReply> {
    return this.#retry(method !== "GET", async (endpoint, until) => {
      const call = jsonCall(body);
      const reply = await this.#attempt(endpoint, method, path, call, until);
      const leader = reply.status === 421 ? refusalOf(reply).leader : null;
      if (!leader) return reply;
      const askLeader = async (deadline: number): Promise<HttpReply> => {
        const next = await this.#find(leader.id, deadline, leader.http);
        if (next === null)
          throw new UnsentError(`${endpoint}: only the leader can do this, but ${unknownAddress(leader.id)}`);
        return this.#attempt(next, method, path, { ...call, node: leader.id }, deadline);
      };
      if (!FORWARDED_PATHS.includes(path)) return askLeader(until);
      return askLeader(this.#endOfShare(until, 2)).catch(async (error: unknown) => {
        if (!(error instanceof UnsentError)) throw error;
        // The leader's listed address may be the very one that this request corrects.
        const headers = { ...call.headers, [FORWARD_HEADER]: "true" };
        const forwarded = await this.#attempt(endpoint, method, path, { ...call, headers }, until);
        if (forwarded.status === 421) throw error;
        return forwarded;
      });
    });
  }

  /**
   * Sends a request to node `id`. There is no other node to fall back on, so one attempt may use the whole timeout.
   * @throws {CliError} like `anyNode`, or with exit code 1 if the address of the node is unknown.
   */
  node(id: string, method: string, path: string, body?: unknown): Promise<HttpReply> {
    return this.#askNode(id, method, path, jsonCall(body));
  }

  /** Asks one node for a file of any size. @throws {CliError} like `node`, or when the response is an error. */
  async download(id: string, path: string, method = "POST"): Promise<AsyncIterable<Uint8Array>> {
    const reply = await this.#askNode(id, method, path, { isStreamed: true });
    if (reply.stream === undefined) throw refusalError(reply);
    return reply.stream;
  }

  async #askNode(id: string, method: string, path: string, given: HttpCall): Promise<HttpReply> {
    const endpoint = await this.#find(id, this.#deadline());
    if (endpoint === null) throw new CliError(unknownAddress(id));
    await this.#refuseOtherNode(id, endpoint);
    const call = { ...given, node: id, timeoutMs: this.options.timeoutMs + REPLY_MARGIN_MS };
    const isWrite = method !== "GET" && call.isStreamed !== true;
    return this.#retry(isWrite, () => this.#send(endpoint, method, path, call), endpoint);
  }

  /**
   * Members in containers may list the loopback ports that their host publishes. Inside a container, such an address
   * leads to that container's own node.
   */
  async #refuseOtherNode(id: string, endpoint: string): Promise<void> {
    const isLocal = (each: string): boolean => isOwnMachine(new URL(endpointUrl(each)).origin);
    if (this.options.endpoints.some(isLocal) || !isLocal(endpoint)) return;
    const node = (await this.#membersAt(endpoint, this.#deadline()))?.node ?? id;
    if (node === id) return;
    const message = `${id} answers at none of the endpoints, and its HTTP address ${endpoint} leads to ${node} from here`;
    throw new CliError(
      printable(`${message}; check that ${id} runs, and give its address with --endpoint`),
      EXIT.unavailable,
    );
  }

  /** Gets the members as the leader reports them. If no leader answers, returns the report of another node. */
  async members(): Promise<MembersReport> {
    const until = this.#deadline();
    const seen = await this.json<MembersReport>(this.anyNode("GET", "/members"));
    if (seen.leader === null || seen.leader.id === seen.node) return seen;
    const endpoint = await this.#find(seen.leader.id, until, seen.leader.http);
    return (endpoint === null ? null : await this.#membersAt(endpoint, until, seen.leader.id)) ?? seen;
  }

  /** Parses the JSON body of a response. @throws {CliError} when the response is an error. */
  async json<T>(sent: Promise<HttpReply>): Promise<T> {
    return jsonOf(await sent) as T;
  }

  /**
   * Sends a request to one node. A GET must finish before the deadline `until`.
   *
   * A write that times out has an unknown outcome, and can't be retried on another node. To avoid writing to a hung
   * node, the client first checks that the node answers `/healthz`. For a write, `until` limits only this check; the
   * write itself may take up to `MAX_REQUEST_MS`, or its own `timeoutMs`.
   */
  async #attempt(endpoint: string, method: string, path: string, call: NamedCall, until: number): Promise<HttpReply> {
    const timeoutMs = this.#waitMs(until);
    if (method === "GET") return this.#send(endpoint, method, path, { ...call, timeoutMs });
    await this.#send(endpoint, "GET", "/healthz", { timeoutMs }).catch((error: unknown) => {
      throw new UnsentError(error);
    });
    return this.#send(endpoint, method, path, { timeoutMs: MAX_REQUEST_MS, ...call });
  }

  /**
   * Sends a request, and prefixes any error message with the endpoint. The prefix is added here, because one attempt
   * may involve two nodes: a follower, and then the leader that the follower names.
   */
  async #send(endpoint: string, method: string, path: string, call: NamedCall): Promise<HttpReply> {
    try {
      await this.learned.check(endpoint, call.timeoutMs ?? MAX_REQUEST_MS).catch((error: unknown) => {
        throw new UnsentError(error);
      });
      return await this.named.send(endpoint, method, path, call);
    } catch (error) {
      const named = new Error(`${endpoint}: ${shortMessageOf(error)}`, { cause: error });
      throw error instanceof UnsentError ? new UnsentError(named) : named;
    }
  }

  /** Over plain HTTP, nothing proves the host. So a learned address gets the token only once it has shown that it is a member. */
  async #sendOnce(endpoint: string, method: string, path: string, call: HttpCall): Promise<HttpReply> {
    const { http, endpoints } = this.options;
    const url = this.urlOf(endpoint, "");
    const isGiven = endpoints.some((each) => this.urlOf(each, "") === url);
    if (!isGiven && url.startsWith("http:") && http.credentials.token !== undefined) {
      const timeoutMs = Math.min(MAX_REQUEST_MS, call.timeoutMs ?? Infinity);
      const get = (probed: string): Promise<HttpReply> =>
        http.send("GET", url + probed, { timeoutMs, isAnonymous: true });
      await this.learned.requireMember(url, get, timeoutMs).catch((error: unknown) => {
        throw new UnsentError(error);
      });
    }
    const reply = await http.send(method, url + path, call);
    return isGiven ? reply : { ...reply, listedUrl: url };
  }

  /** Finds an endpoint that leads to a node: its own address, or else a given endpoint that is a load balancer. */
  async #find(id: string, until: number, hint: string | null = null): Promise<string | null> {
    const { endpoints: given, now } = this.options;
    const own = await this.#lookUp(id, until, hint);
    if (own !== null && given.includes(own)) return own;
    const leadsToNode = async (endpoint: string, deadline: number): Promise<boolean> =>
      (await this.#membersAt(endpoint, deadline, id))?.node === id;
    if (own !== null && (await leadsToNode(own, Math.min(until, now() + HEAD_START_MS)))) return own;
    for (const [i, endpoint] of given.entries())
      if (now() < until && (await leadsToNode(endpoint, this.#endOfShare(until, given.length - i + 1))))
        return endpoint;
    return own;
  }

  /**
   * Finds the HTTP address of a node. Asks one endpoint after another, until node `id` itself answers, or another node
   * lists the address of `id`. A listed address may work only inside the cluster's network, so the endpoints that the
   * user has given come first. Returns null if no answer reveals the address before the deadline `until`.
   * @param hint the address that a node has already listed for `id`.
   */
  async #lookUp(id: string, until: number, hint: string | null): Promise<string | null> {
    const given = this.options.endpoints;
    let listed = hint;
    if (listed !== null && given.length === 1) return listed; // the hint has come from the only endpoint
    const known = [...this.endpoints];
    for (const [i, endpoint] of known.entries()) {
      if (listed !== null && (given.includes(listed) || !given.includes(endpoint))) break;
      const shares = known.length - i + (listed === null ? 0 : 1); // a listed address needs some of the time, too
      const report = await this.#membersAt(endpoint, this.#endOfShare(until, shares));
      if (report === null) continue;
      if (report.node === id && !this.named.balancers.has(endpoint)) return endpoint;
      listed ??= report.effective.members.find((member) => member.id === id)?.http ?? null;
      if (listed === null) known.push(...this.#learnFrom(report));
    }
    return listed;
  }

  /**
   * Asks one endpoint for the members. Returns null if the request fails, if the deadline `until` passes, or if the
   * server is not an rxraft node.
   * @throws {CliError} when access is denied by one of `options.endpoints`.
   */
  async #membersAt(endpoint: string, until: number, node?: string): Promise<MembersReport | null> {
    try {
      const reply = await this.#send(endpoint, "GET", "/members", { node, timeoutMs: this.#waitMs(until) });
      const report = jsonOf(reply) as Partial<MembersReport> | null;
      return Array.isArray(report?.effective?.members) ? (report as MembersReport) : null;
    } catch (error) {
      if (error instanceof AccessError && this.options.endpoints.includes(endpoint)) throw error;
      return null;
    }
  }

  #learnFrom({ effective }: MembersReport): readonly string[] {
    return this.learn(effective.members.flatMap(({ http }) => http ?? []));
  }

  /**
   * Tries the known nodes in turn, over and over, until a reply is final (see `isFinal`).
   * @param ask sends the request to one node. `until` is the deadline for this attempt.
   * @param only restricts the attempts to this endpoint.
   * @throws {CliError} with exit code 3 after the timeout, or at once with exit code 4 if the reply to a write is lost.
   */
  async #retry(
    isWrite: boolean,
    ask: (endpoint: string, until: number) => Promise<HttpReply>,
    only?: string,
  ): Promise<HttpReply> {
    const { now, timeoutMs } = this.options;
    const giveUpAt = this.#deadline();
    const outcomes = new Map<string, Outcome>();
    for (let round = 1; ; round += 1) {
      const known = only === undefined ? [...this.endpoints] : [only]; // grows when the client learns addresses
      let diskFull: HttpReply | null = null;
      let mayImprove = false;
      for (const [i, endpoint] of known.entries()) {
        if (outcomes.size > 0 && now() >= giveUpAt) break;
        let reply: HttpReply;
        try {
          reply = await ask(endpoint, this.#endOfShare(giveUpAt, known.length - i));
        } catch (error) {
          if (error instanceof AccessError) throw error;
          if (isWrite && !(error instanceof UnsentError))
            throw new LostAnswerError(`no answer from ${shortMessageOf(error)}`);
          outcomes.set(endpoint, { ...outcomes.get(endpoint), failure: shortMessageOf(error) });
          continue;
        }
        if (isWrite && hidesOutcome(reply)) throw new LostAnswerError(refusalOf(reply).message);
        if (isFinal(reply, isWrite)) return reply;
        if (reply.status === 507) diskFull = reply;
        else mayImprove = true;
        outcomes.set(endpoint, { answer: refusalOf(reply).message });
        // Only in the rounds 1, 2, 4, 8…: equal rounds could keep step with a round robin, and always meet the same node.
        if (only !== undefined || !Number.isInteger(Math.log2(round))) continue;
        const report = await this.#membersAt(endpoint, this.#endOfShare(giveUpAt, known.length - i));
        if (report !== null) known.push(...this.#learnFrom(report));
      }
      if (diskFull !== null && !mayImprove) return diskFull; // waiting frees no disk space
      const pauseMs = Math.min(MAX_PAUSE_MS, 25 * round);
      if (now() + pauseMs >= giveUpAt) throw timeoutError(timeoutMs, outcomes);
      await pause(pauseMs, systemClock);
    }
  }

  #deadline(): number {
    return this.options.now() + this.options.timeoutMs;
  }

  /**
   * Returns the deadline for the next attempt. `nodes` is the number of nodes still to be tried. Each gets an equal
   * share of the time left before `until`, so that one hung node can't use up all the time.
   */
  #endOfShare(until: number, nodes: number): number {
    const now = this.options.now();
    return now + (until - now) / nodes;
  }

  #waitMs(until: number): number {
    return Math.min(MAX_REQUEST_MS, Math.max(MIN_REQUEST_MS, Math.ceil(until - this.options.now())));
  }
}

/** What the attempts at one endpoint have found. The deadline often cuts the last one short, so it hides no answer. */
interface Outcome {
  /** The last reason that the node has given. */
  readonly answer?: string;
  /** Why the last attempt got no answer. Begins with an endpoint. */
  readonly failure?: string;
}

/**
 * True if the reply leaves open whether a write took effect. Either the node had an internal error, or the error comes
 * from a proxy that may already have forwarded the request.
 */
function hidesOutcome(reply: HttpReply): boolean {
  return reply.status >= 500 && ["internal", "unreadable"].includes(refusalOf(reply).code);
}

/**
 * True if the reply should go to the caller; false if the client should retry. The statuses 421 (not the leader), 503
 * and 507 (disk full) guarantee that the request had no effect, so even a write can be retried. A put that one node
 * refuses at its quota must not enter through another node, because all nodes would store it.
 */
function isFinal(reply: HttpReply, isWrite: boolean): boolean {
  if (reply.status === 507) return refusalOf(reply).code === "quota_exceeded";
  return !(isWrite ? [421, 503] : [421, 502, 503, 504]).includes(reply.status);
}

/** A request that is no GET may have reached a node, and was not repeated. */
export class LostAnswerError extends CliError {
  constructor(readonly reason: string) {
    super(
      `${printable(reason)}; the request may or may not have taken effect: check before you repeat it`,
      EXIT.indeterminate,
    );
  }
}

function timeoutError(timeoutMs: number, outcomes: ReadonlyMap<string, Outcome>): CliError {
  const lines = [...outcomes].map(([endpoint, { answer, failure = "" }]) => {
    if (answer === undefined) return failure;
    return `${endpoint}: ${answer}${failure === "" ? "" : ` (last attempt: ${failure.replace(`${endpoint}: `, "")})`}`;
  });
  const reason = [`no node could answer within ${timeoutMs / 1000} s:`, ...lines.map(printable)].join("\n  ");
  const hint = [...outcomes.values()].some(({ answer }) => answer !== undefined)
    ? ""
    : "\nCheck that a node is running, and give its HTTP address with --endpoint <host:port>.";
  return new CliError(`${reason}${hint}`, EXIT.unavailable);
}

export function unknownAddress(id: string): string {
  return `the HTTP address of node ${id} is unknown; give it with --endpoint <host:port>, or add it to the configuration: ${setAddressCommand(id)}`;
}

/** The command that stores a member's HTTP address, with placeholders for what is unknown. */
export function setAddressCommand(id: string, address: string | null = null): string {
  return `rxraft member set-address ${shellWord(id)} ${address === null ? "<host:port>" : shellWord(address)} --http <host:port>`;
}

/** Parses the JSON body of a response. @throws {CliError} when the response is an error, or not JSON. */
export function jsonOf(reply: HttpReply): unknown {
  if (reply.status >= 300) throw refusalError(reply);
  try {
    return JSON.parse(reply.body.toString());
  } catch {
    throw refusalError(reply);
  }
}

/** A node has answered with 401 or 403. Asking again does not help. */
export class AccessError extends CliError {}

/** The `error` in the body of a response. */
interface Refusal {
  readonly code: string;
  readonly message: string;
  /** With `wrong_node`: the node that has answered. */
  readonly node?: string;
  readonly leader?: LeaderReport | null;
  readonly problems?: readonly string[];
}

export function refusalOf(reply: HttpReply): Refusal {
  try {
    const { error } = JSON.parse(reply.body.toString()) as { error?: Refusal };
    if (typeof error?.message === "string" && typeof error.code === "string")
      return reply.status < 500 || isMemberFailure(error.code) ? error : { code: "unreadable", message: error.message };
  } catch {
    // The body is not JSON, so another service has answered.
  }
  return { code: "unreadable", message: `the answer has status ${reply.status} and does not come from rxraft` };
}

/** Turns an error response into a `CliError` with the matching exit code. */
export function refusalError(reply: HttpReply): CliError {
  const { code, message, problems = [message] } = refusalOf(reply);
  const text = problems.map(printable).join("\n  ");
  if (reply.status === 401 || reply.status === 403) return accessError(reply.status, text);
  if (code === "unreadable") return new CliError(`${text}; ${addressAdvice(reply)}`);
  if (reply.status === 400) return new CliError(text, EXIT.usage);
  if (code === "indeterminate") return new CliError(`${text}; check before you repeat it`, EXIT.indeterminate);
  return new CliError(text, reply.status === 503 || reply.status === 421 ? EXIT.unavailable : EXIT.failed);
}

function addressAdvice({ listedUrl }: HttpReply): string {
  if (listedUrl === undefined) return "check the port and the path in --endpoint or RXRAFT_ENDPOINT";
  return `check the port and the path of the member's URL ${printable(listedUrl)}, and correct them with \`rxraft member set-address\` and its --http`;
}

export function accessError(status: number, text: string): AccessError {
  const advice = status === 401 ? "\nGive a valid token in RXRAFT_TOKEN or with --token-file <file>." : "";
  return new AccessError(`access denied (${status}): ${text}${advice}`);
}

export function jsonCall(body: unknown): HttpCall {
  return body === undefined ? {} : { body: JSON.stringify(body), headers: { "Content-Type": "application/json" } };
}

export type Params = Readonly<Record<string, string | number | undefined>>;

/** The query of a URL, with its `?`. Empty if all parameters are undefined. */
export function queryOf(params: Params): string {
  const pairs = Object.entries(params).flatMap(([name, value]) =>
    value === undefined ? [] : `${name}=${encodeURIComponent(value)}`,
  );
  return pairs.length === 0 ? "" : `?${pairs.join("&")}`;
}
