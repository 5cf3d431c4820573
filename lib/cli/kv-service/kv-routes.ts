import type { Applied, ReadOptions } from "../../base/call.js";
import { messageOf } from "../../base/errors.js";
import {
  badParameter,
  choiceParam,
  countParam,
  decodePercent,
  type Exchange,
  HttpProblem,
  paramsOf,
  READ_PARAMS,
  readOptionsOf,
} from "../../ops/http/exchange.js";
import type { Routes } from "../../ops/http/handler.js";
import { refuseStream } from "../../ops/http/server-sent-events.js";
import type { HttpService } from "./http.js";
import {
  type Expectation,
  keyProblem,
  KV_LIMITS,
  type KvAnswer,
  type KvCommand,
  type KvQuery,
  type KvResult,
  prefixProblem,
} from "./kv-machine.js";

/**
 * The routes of the key-value store. Any node can serve them. A follower forwards writes to the leader, and asks the
 * leader for the commit index before it answers a linearizable read or a lease read.
 */
export function kvRoutes(service: HttpService): Routes {
  return {
    "/kv/<key>": {
      help: "GET, HEAD, PUT, DELETE: the value of a key, as bytes. The ETag is its revision. The headers `If-Match` and `If-None-Match: *` make a write conditional. After a PUT with `ttlMs`, the key expires. A read takes `consistency=linearizable|lease|stale`; a stale read also takes `maxStalenessMs`",
      changedBy: "write",
      GET: (exchange, { admission }) => admission.admit(0, () => get(exchange, service)),
      PUT: (exchange, { admission }) =>
        admission.admit(exchange.declaredLength(service.limits.maxBodyBytes), (growTo) =>
          put(exchange, service, growTo),
        ),
      DELETE: (exchange, { admission }) => admission.admit(0, () => remove(exchange, service)),
    },
    "/kv": {
      help: "GET: keys in order; ?prefix=&after=&limit=&values=none|base64. With ?watch&prefix=&values=: the keys and then their changes, as server-sent events; the header Last-Event-ID resumes",
      GET: (exchange, { admission }) =>
        admission.admit(0, () => (isWatch(exchange) ? watch(exchange, service) : list(exchange, service))),
      refuse: (exchange, problem) => (isWatch(exchange) ? refuseStream(exchange, problem) : exchange.refuse(problem)),
    },
    "/state.json": {
      help: "GET: size and checksum of this node's copy of the store; with ?consistency=linearizable, the copy has every acknowledged write",
      GET: (exchange) => {
        const options = readOptionsOf(paramsOf(exchange.query, READ_PARAMS), "stale", service.limits.callTimeoutMs);
        // Each checksum reads the whole store, so `checksums` limits how many are computed at once.
        return service.checksums.admit(0, async () =>
          exchange.json(await read(exchange, service, { type: "stats" }, options)),
        );
      },
    },
  };
}

async function get(exchange: Exchange, service: HttpService): Promise<void> {
  const key = keyOf(exchange);
  const options = readOptionsOf(paramsOf(exchange.query, READ_PARAMS), "linearizable", service.limits.callTimeoutMs);
  const answer = await read(exchange, service, { type: "get", key }, options);
  if (answer.type !== "entry") throw unexpected(answer);
  exchange.set("X-Raft-Index", String(answer.index));
  if (answer.entry === null) throw notFound(key);
  const { value, revision } = answer.entry;
  exchange.set("ETag", etagOf(revision));
  exchange.set("Cache-Control", "no-cache"); // a cache must ask the node before each use
  if (!isMatch(exchange.header("if-match"), revision)) throw preconditionFailed(revision);
  if (isUnchanged(exchange.header("if-none-match"), revision)) exchange.empty(304);
  else exchange.bytes(value);
}

async function put(exchange: Exchange, service: HttpService, growTo: (bytes: number) => void): Promise<void> {
  const { maxBodyBytes, bodyTimeoutMs } = service.limits;
  const ttlMs = ttlOf(exchange, service);
  const write = writeOf(exchange);
  const encoding = exchange.header("content-encoding") ?? "identity";
  if (encoding !== "identity")
    throw new HttpProblem(415, "unsupported_encoding", `the body is encoded as ${encoding}; send it without encoding`);
  // RFC 9110 §14.5. Otherwise a resumed upload would replace the value with its tail.
  if (exchange.header("content-range") !== undefined)
    throw new HttpProblem(400, "partial_put", "a PUT replaces the whole value; send all of it, without Content-Range");
  await service.endOfPass();
  const value = await exchange.readBody(maxBodyBytes, bodyTimeoutMs, growTo);
  if (isJson(exchange.header("content-type"))) requireJson(value);
  const reservedBytes = service.quota?.reserve(write.key, value, ttlMs !== undefined) ?? 0;
  try {
    const result = resultOf(exchange, await propose(exchange, service, { type: "put", value, ...write }, ttlMs));
    if (result.type !== "stored") throw unexpected(result);
    exchange.set("ETag", etagOf(result.revision));
    exchange.json(
      { key: write.key, revision: result.revision, expiresAt: result.expiresAt },
      result.created ? 201 : 200,
    );
  } finally {
    service.quota?.release(reservedBytes);
  }
}

async function remove(exchange: Exchange, service: HttpService): Promise<void> {
  if (exchange.query !== "") paramsOf(exchange.query, []);
  const write = writeOf(exchange);
  if (write.expect === "absent")
    throw badPrecondition("If-None-Match: * would delete a key only if the key is absent; leave the header out");
  await service.endOfPass();
  // `put` awaits once more here, to read its body. Without the same delay, a DELETE could overtake a PUT that was
  // pipelined before it on the same connection.
  await Promise.resolve();
  const result = resultOf(exchange, await propose(exchange, service, { type: "delete", ...write }));
  if (result.type !== "deleted") throw unexpected(result);
  if (!result.existed) throw notFound(write.key);
  exchange.empty(204);
}

/**
 * A page is one response to `GET /kv`. Pages above this size are encoded as JSON one at a time, with pauses in between.
 * Encoding hundreds of large pages back to back would delay heartbeats and health checks.
 */
const LARGE_PAGE_BYTES = 32 * 1024;

async function list(exchange: Exchange, service: HttpService): Promise<void> {
  const params = paramsOf(exchange.query, ["prefix", "limit", "after", "values", "watch", ...READ_PARAMS]);
  const query: KvQuery = {
    type: "list",
    prefix: params.get("prefix") ?? "",
    after: params.get("after") ?? null,
    limit: countParam(params, "limit", 100, KV_LIMITS.maxPageEntries),
    values: wantsValues(params),
  };
  const options = readOptionsOf(params, "linearizable", service.limits.callTimeoutMs);
  const answer = await read(exchange, service, query, options);
  if (answer.type !== "page") throw unexpected(answer);
  const pageBytes = answer.entries.reduce((sum, { key, value }) => sum + key.length + (value?.length ?? 0), 0);
  if (pageBytes > LARGE_PAGE_BYTES) await service.paced(() => sendPage(exchange, answer));
  else sendPage(exchange, answer);
}

function sendPage(exchange: Exchange, answer: Extract<KvAnswer, { type: "page" }>): void {
  exchange.gone.throwIfAborted();
  const entries = answer.entries.map(({ value, ...entry }) =>
    value === null ? entry : { ...entry, value: Buffer.from(value).toString("base64") },
  );
  exchange.set("X-Raft-Index", String(answer.index));
  exchange.json({ entries, next: answer.next });
}

function isWatch({ query }: Exchange): boolean {
  return new URLSearchParams(query).has("watch");
}

async function watch(exchange: Exchange, { watches }: HttpService): Promise<void> {
  const params = paramsOf(exchange.query, ["watch", "prefix", "values"]);
  if (!["", "true"].includes(params.get("watch") ?? ""))
    throw badParameter("watch takes no value; leave the parameter out to get a list");
  const prefix = params.get("prefix") ?? "";
  const problem = prefixProblem(prefix);
  if (problem !== null) throw badParameter(problem);
  if (exchange.incoming.method === "HEAD")
    throw new HttpProblem(405, "method_not_allowed", "a watch takes GET, not HEAD", { Allow: "GET" });
  if (watches === null)
    throw new HttpProblem(409, "no_watches", "this node has no watches, because its stateMachine is no KvMachine");
  await watches.open(exchange, prefix, wantsValues(params));
}

function wantsValues(params: ReadonlyMap<string, string>): boolean {
  return choiceParam(params, "values", ["none", "base64"], "none") === "base64";
}

/** Returns the key in `/kv/<key>`, which may contain slashes. @throws {HttpProblem} 400 when the key is not valid. */
function keyOf(exchange: Exchange): string {
  const key = decodePercent(exchange.path.slice("/kv/".length), "bad_key", "the key");
  const problem = keyProblem(key);
  if (problem !== null) throw new HttpProblem(400, "bad_key", problem);
  return key;
}

/** @throws {HttpProblem} when the parameters of a put are not valid. */
function ttlOf({ query }: Exchange, { expiry }: HttpService): number | undefined {
  const params = query === "" ? undefined : paramsOf(query, ["ttlMs"]);
  if (params?.has("ttlMs") !== true) return undefined;
  if (expiry === undefined)
    throw new HttpProblem(409, "no_ttls", "this node has no TTLs, because its stateMachine is no KvMachine");
  return countParam(params, "ttlMs", 0, KV_LIMITS.maxTtlMs);
}

/** Parses the key and the precondition of a write. @throws {HttpProblem} when either is not valid. */
function writeOf(exchange: Exchange): { readonly key: string; readonly expect?: Expectation } {
  const key = keyOf(exchange);
  const expect = expectationOf(exchange.header("if-match"), exchange.header("if-none-match"));
  return expect === undefined ? { key } : { key, expect };
}

/**
 * Sends a query to the node. The query is aborted when the client closes the connection. For a stale read, the response
 * header `X-Raft-Staleness-Ms` gives an upper bound on the age of the answer.
 */
async function read(
  exchange: Exchange,
  { node }: HttpService,
  query: KvQuery,
  options: ReadOptions,
): Promise<KvAnswer> {
  const startedAt = performance.now();
  const { stalenessMs } = node;
  const answer = await node.read(query, { ...options, signal: exchange.gone });
  if (options.consistency === "stale") {
    // If the node's data was older than `maxStalenessMs`, the node fell back to a linearizable read. That read saw
    // every write acknowledged before `startedAt`, so its age counts from `startedAt`.
    const wasRefreshed = stalenessMs > (options.maxStalenessMs ?? Infinity);
    const ageMs = (wasRefreshed ? 0 : stalenessMs) + performance.now() - startedAt;
    exchange.set("X-Raft-Staleness-Ms", Number.isFinite(ageMs) ? String(Math.ceil(ageMs)) : "unknown");
  }
  return answer;
}

/** Proposes a command. The call is aborted when the client closes the connection. */
function propose(
  exchange: Exchange,
  { node, limits, expiry }: HttpService,
  command: KvCommand,
  ttlMs?: number,
): Promise<Applied<KvResult>> {
  if (expiry?.concerns(exchange, ttlMs) === true) return expiry.propose(exchange, command, ttlMs, limits.callTimeoutMs);
  return node.propose(command, { timeoutMs: limits.callTimeoutMs, signal: exchange.gone });
}

/** Sets the headers that every applied write gets. @throws {HttpProblem} 412 when the precondition did not hold. */
function resultOf(exchange: Exchange, applied: Applied<KvResult>): KvResult {
  exchange.set("X-Raft-Index", String(applied.index));
  exchange.set("X-Raft-Term", String(applied.term));
  if (applied.value.type !== "conflict") return applied.value;
  const { revision } = applied.value;
  if (revision !== null) exchange.set("ETag", etagOf(revision));
  throw preconditionFailed(revision);
}

function preconditionFailed(revision: number | null): HttpProblem {
  const found = revision === null ? "the key is absent" : `the key is at revision ${revision}`;
  return new HttpProblem(412, "precondition_failed", `${found}; nothing was changed`);
}

function notFound(key: string): HttpProblem {
  return new HttpProblem(404, "not_found", `there is no key ${JSON.stringify(key)}`);
}

function unexpected(value: KvAnswer | KvResult): Error {
  if (value.type === "refused") return new HttpProblem(400, "refused", value.reason);
  return new Error(`the store answered with ${value.type}`);
}

function isJson(contentType: string | undefined): boolean {
  return contentType !== undefined && /^application\/(json|[^;]+\+json)\s*(;|$)/i.test(contentType);
}

/** Checks that the body is valid JSON, so that a garbled value is not stored. @throws {HttpProblem} 400 */
function requireJson(body: Uint8Array): void {
  try {
    JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(body));
  } catch (error) {
    const reason = messageOf(error);
    throw new HttpProblem(400, "invalid_json", `the Content-Type is JSON, but the body is not valid JSON: ${reason}`);
  }
}

/** The entity tag of a key is its revision in quotes. */
function etagOf(revision: number): string {
  return `"${revision}"`;
}

/**
 * Returns the precondition of a write (RFC 9110 §13.1): `If-Match: "12"`, `If-Match: *` or `If-None-Match: *`. Returns
 * undefined when the request has neither header.
 * @throws {HttpProblem} 400 when a header is wrong, 412 when none of the ETags in `If-Match` is a revision.
 */
function expectationOf(ifMatch: string | undefined, ifNoneMatch: string | undefined): Expectation | undefined {
  if (ifMatch !== undefined && ifNoneMatch !== undefined)
    throw badPrecondition("give If-Match or If-None-Match, not both");
  if (ifNoneMatch !== undefined) {
    if (ifNoneMatch.trim() === "*") return "absent";
    throw badPrecondition(`If-None-Match is ${ifNoneMatch}; a write takes only *`);
  }
  if (ifMatch === undefined) return undefined;
  if (ifMatch.trim() === "*") return "present";
  const tags = tagsOf(ifMatch);
  if (tags.length > KV_LIMITS.maxExpectedRevisions)
    throw badPrecondition(
      `If-Match names ${tags.length} revisions; at most ${KV_LIMITS.maxExpectedRevisions} are allowed`,
    );
  const revisions = tags
    .filter((tag) => /^"[1-9]\d{0,15}"$/.test(tag))
    .map((tag) => Number(tag.slice(1, -1)))
    .filter(Number.isSafeInteger);
  if (revisions.length > 0) return revisions;
  throw new HttpProblem(
    412,
    "precondition_failed",
    `no key has the ETag ${ifMatch}; an ETag is a revision, such as "12"`,
  );
}

/** True unless the `If-Match` header of a read asks for other revisions. A weak tag never matches (RFC 9110 §13.1.1). */
function isMatch(ifMatch: string | undefined, revision: number): boolean {
  return ifMatch === undefined || ifMatch.trim() === "*" || tagsOf(ifMatch).includes(etagOf(revision));
}

/** True if the `If-None-Match` header of a read says that the client already has this revision. */
function isUnchanged(ifNoneMatch: string | undefined, revision: number): boolean {
  if (ifNoneMatch === undefined) return false;
  return ifNoneMatch.trim() === "*" || tagsOf(ifNoneMatch).some((tag) => tag.replace(/^W\//, "") === etagOf(revision));
}

/** Splits a list at the commas outside of quotes, and ignores its empty items (RFC 9110 §5.6.1.2). */
function tagsOf(list: string): string[] {
  const tags = (list.match(/(?:"[^"]*"|[^,])+/g) ?? []).map((tag) => tag.trim()).filter((tag) => tag !== "");
  const wrong = tags.find((tag) => !/^(W\/)?"[\x21\x23-\x7e\x80-\xff]*"$/.test(tag));
  if (wrong !== undefined) throw badPrecondition(`${wrong} is not an ETag; write it in double quotes, such as "12"`);
  return tags;
}

function badPrecondition(message: string): HttpProblem {
  return new HttpProblem(400, "bad_precondition", message);
}
