import { fromBase64 } from "../../../base/base64.js";
import { fieldsOf } from "../../../base/fields.js";
import { judge } from "../../../base/retry-rules.js";
import { msgpackCodec } from "../../../base/codec/index.js";
import { kindOf } from "../../../base/codec/plain-data.js";
import { decodedBytes } from "../../../base/codec/weight.js";
import { isCaller } from "../../../remote/member/calls.js";
import { type Answer, type Caller, MAX_BATCH, PROTOCOL } from "../../../remote/member/protocol.js";
import type { Rights } from "../../../remote/member/rights.js";
import { fromWire } from "../../../remote/member/wire-errors.js";
import { type Exchange, HttpProblem } from "../exchange.js";
import { DEFAULT_OPS_LIMITS } from "../limits.js";
import type { StoreRoutes } from "./routes.js";

interface Batch {
  readonly caller: Caller;
  readonly calls: readonly unknown[];
  /** They travel with a lone call that is a query. */
  readonly moreQueries: readonly unknown[];
  /** The memory of the request, once its actions are decoded too. */
  readonly bytes: number;
}

/** A request may need this many times `maxBodyBytes` of memory. Rows of small objects need about ten times their bytes. */
const MAX_DECODED_FACTOR = 32;
/** The memory of a request whose call travels alone. The longest names fit; a list of queries gets more. */
const MAX_LONE_BYTES = 8 << 10;
const MAX_QUERIES_BYTES = 192 << 10;
/** After this time, the rights with which a request has begun are too old to show the state. */
const MAX_UPLOAD_MS = 10_000;

const CODEC = msgpackCodec<unknown>();

/** `POST /calls`: a batch of calls as MessagePack in base64, and their answers as MessagePack. */
export async function answerCalls(exchange: Exchange, routes: StoreRoutes, rights: Rights): Promise<void> {
  requireProtocol(exchange);
  const { service, admission, lingering } = routes;
  const { maxBodyBytes } = routes.limits;
  const { clock } = service.coordinationService;
  const startedAt = clock.now();
  const answers = await admission.admit(rights.user, exchange.declaredLength(maxBodyBytes), async (growTo) => {
    const body = await exchange.readBody(maxBodyBytes, DEFAULT_OPS_LIMITS.bodyTimeoutMs, growTo);
    const { caller, calls, moreQueries, bytes } = batchIn(body, MAX_DECODED_FACTOR * maxBodyBytes);
    growTo(bytes);
    if (calls.some(hasQueries)) requireFresh(clock.now() - startedAt);
    const { type } = calls.length === 1 ? fieldsOf(calls[0]) : fieldsOf(null);
    // A wait lasts long and needs next to no memory, so it leaves the admission.
    if (type === "wait") return () => wait(exchange, routes, calls[0], caller, rights);
    if (type === "query") return service.answerQueries([...calls, ...moreQueries], caller, rights, exchange.gone);
    const given = await Promise.all(calls.map((call) => service.answer(call, caller, rights, exchange.gone)));
    // A TCP balancer has led this connection to a member without the stream. The next one may lead to the right member.
    if ((type === "renew" || type === "follow") && fieldsOf(given[0])["value"] === false)
      exchange.outgoing.shouldKeepAlive = false;
    return given;
  });
  const given = typeof answers === "function" ? [await answers()] : answers;
  // A page can't choose its connection, and only a new one can lead through a TCP balancer to another member.
  if (given.some((answer) => "error" in answer && judge(fromWire(answer.error)) !== "giveUp"))
    exchange.outgoing.shouldKeepAlive = false;
  lingering.dismissIfClosed(exchange);
  if (!exchange.gone.aborted) exchange.bytes(CODEC.encode(given));
}

/** Returns the decoded body of a request that lists queries. @throws {HttpProblem} */
export function readShortRequest(exchange: Exchange, routes: StoreRoutes, { user }: Rights): Promise<unknown> {
  requireProtocol(exchange);
  return routes.admission.admit(user, MAX_QUERIES_BYTES, async (growTo) => {
    const { clock } = routes.service.coordinationService;
    const startedAt = clock.now();
    const body = await exchange.readBody(MAX_QUERIES_BYTES, MAX_UPLOAD_MS, growTo);
    requireFresh(clock.now() - startedAt);
    const encoded = orMalformed(() => fromBase64(new TextDecoder().decode(body)));
    if (decodedBytes(encoded) > MAX_QUERIES_BYTES) throw malformed();
    return orMalformed(() => CODEC.decode(encoded));
  });
}

function requireProtocol(exchange: Exchange): void {
  // A foreign page can't send this header without a preflight.
  if (exchange.header("rxraft-protocol") !== String(PROTOCOL))
    throw new HttpProblem(
      400,
      "bad_protocol",
      `this member speaks version ${PROTOCOL} of the protocol of rxraft/client`,
    );
}

function requireFresh(uploadMs: number): void {
  if (uploadMs > MAX_UPLOAD_MS) throw new HttpProblem(408, "slow_client", "the request has taken too long to arrive");
}

function wait(exchange: Exchange, routes: StoreRoutes, call: unknown, caller: Caller, rights: Rights): Promise<Answer> {
  if (fieldsOf(call)["waitMs"] !== 0) routes.requireRoomToWait();
  return routes.lingering.during(exchange, (ended) => routes.service.answer(call, caller, rights, ended));
}

/** Weighs before it decodes, because one byte can become an object. @throws {HttpProblem} 400 or 413 */
function batchIn(body: Uint8Array, maxBytes: number): Batch {
  let bytes = body.length;
  const weigh = (encoded: Uint8Array): void => {
    bytes += decodedBytes(encoded);
    if (bytes > maxBytes)
      throw new HttpProblem(
        413,
        "too_large",
        `decoded, it would need more than ${MAX_DECODED_FACTOR} times maxBodyBytes`,
      );
  };
  const encoded = orMalformed(() => fromBase64(new TextDecoder().decode(body)));
  weigh(encoded);
  const { caller, calls, moreQueries = [] } = fieldsOf(orMalformed(() => CODEC.decode(encoded)));
  if (!isCaller(caller) || !Array.isArray(calls) || !Array.isArray(moreQueries)) throw malformed();
  if (calls.length + moreQueries.length > MAX_BATCH) throw malformed();
  if (moreQueries.length > 0 && fieldsOf(calls[0])["type"] !== "query") throw malformed();
  const withoutActions = bytes;
  for (const { action } of calls.map(fieldsOf)) if (kindOf(action) === "bytes") weigh(action as Uint8Array);
  bytes += bytes - withoutActions; // the node decodes a copy of each action for itself
  const maxLoneBytes = calls.some(hasQueries) ? MAX_QUERIES_BYTES : MAX_LONE_BYTES;
  if (calls.some(travelsAlone) && (calls.length > 1 || bytes > maxLoneBytes)) throw malformed();
  return { caller: { id: caller.id, owner: caller.owner }, calls, moreQueries, bytes };
}

/**
 * The answer to a read may be large, and a real wait is slow. Their requests must be short, too: a long one may take
 * minutes to arrive, and would show the state by the rights of its beginning.
 */
function travelsAlone(call: unknown): boolean {
  const { type, waitMs } = fieldsOf(call);
  return type === "read" || type === "renew" || Boolean(waitMs) || hasQueries(call);
}

function hasQueries(call: unknown): boolean {
  const { type, following } = fieldsOf(call);
  return type === "query" || type === "follow" || (type === "read" && following !== undefined);
}

function orMalformed<T>(decode: () => T): T {
  try {
    return decode();
  } catch {
    throw malformed();
  }
}

function malformed(): HttpProblem {
  return new HttpProblem(400, "bad_request", "the body is not a batch of calls of rxraft/client");
}
