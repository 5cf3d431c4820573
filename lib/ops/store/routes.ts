import { fromBase64 } from "../../base/base64.js";
import { ConfigError } from "../../base/errors.js";
import { msgpackCodec } from "../../codec/index.js";
import type { Desk } from "../../coordination/desk.js";
import { fieldsOf } from "../../coordination/fields.js";
import { isCaller } from "../../remote/calls.js";
import { type Answer, type Caller, MAX_BATCH, PROTOCOL } from "../../remote/protocol.js";
import type { Rights } from "../../remote/rights.js";
import { DEFAULT_SERVICE_LIMITS, type ServedStore, type ServiceLimits, StoreService } from "../../remote/service.js";
import { type Exchange, HttpProblem } from "../exchange.js";
import { AdmissionControl, DEFAULT_OPS_LIMITS, overloaded, resolveLimits } from "../limits.js";
import { LingeringRequests } from "./lingering.js";
import { deleteClaim, listLocks, putClaim } from "./lock-routes.js";
import { openStream } from "./stream-route.js";

/** Limits the memory that clients can take up. The limits of locks, keys and sessions are the same on every member. */
export interface StoreLimits extends ServiceLimits {
  /** The largest request. An action may have about three quarters of it. Default 1 MiB, which is also the least. */
  readonly maxBodyBytes: number;
  /** The most requests that are read or carried out at once. Streams and waits for locks don't count. Default 4096. */
  readonly maxInFlight: number;
  /** The memory for the bodies of those requests. Default 64 MiB. One user gets an eighth of both limits. */
  readonly maxBufferedBytes: number;
}

const MIN_BODY_BYTES = 1 << 20;

/** @throws {ConfigError} */
export function resolveStoreLimits(given: Partial<StoreLimits> = {}): StoreLimits {
  const defaults = {
    ...DEFAULT_SERVICE_LIMITS,
    maxBodyBytes: MIN_BODY_BYTES,
    maxInFlight: 4096,
    maxBufferedBytes: 64 << 20,
  };
  const limits = resolveLimits(defaults, given, { maxViewBytes: 64 << 20 });
  if (limits.maxBodyBytes >= MIN_BODY_BYTES) return limits;
  const allowed = `at least ${MIN_BODY_BYTES}, because clients send batches of this size; refuse large actions in \`allow\``;
  throw new ConfigError([{ option: "limits.maxBodyBytes", value: limits.maxBodyBytes, allowed }]);
}

interface StoreRoutesParts {
  readonly desk: Desk;
  readonly store: ServedStore | null;
  readonly limits: StoreLimits;
  /** The most requests that may wait for locks at once. Default: as many as there are claims. */
  readonly maxWaits?: number;
  readonly onError: (error: unknown) => void;
}

/** Asks anew what the sender of a request may do. @throws {HttpProblem} */
export type RightsOf = () => Promise<Rights>;

const HELP = {
  "/locks":
    "GET: the locks, with their holders and queues. PUT, DELETE ?name=: like /locks/<name>, for a name that a proxy would change in a path",
  "/locks/<name>":
    "PUT ?claim=&ttlMs=&waitMs=: makes or renews a claim, and answers 200 once it holds the lock; a holder adds token=. DELETE ?claim=: releases the claim",
  "/calls": "POST: for rxraft/client",
  "/stream": "GET: for rxraft/client",
};

const USER_SHARE = 1 / 8;

/** The routes of a store for clients. `storeHandler` and the key-value service serve them. */
export class StoreRoutes {
  readonly service: StoreService;
  readonly lingering = new LingeringRequests();
  private readonly codec = msgpackCodec<unknown>();
  private readonly admission: AdmissionControl;
  /** Only the users that have requests in progress. */
  private readonly users = new Map<string, { readonly admission: AdmissionControl; requests: number }>();

  constructor(private readonly parts: StoreRoutesParts) {
    const { limits } = parts;
    this.service = new StoreService(parts);
    this.admission = new AdmissionControl(limits.maxInFlight, limits.maxBufferedBytes);
  }

  /** @param path below the store's own. @throws what `problemOf` turns into a response. */
  async answer(exchange: Exchange, path: string, rightsOf: RightsOf): Promise<void> {
    this.lingering.dismissIfClosed(exchange);
    const route = this.routeOf(exchange, path, rightsOf);
    const rights = await rightsOf();
    // The application may have responded while `authorize` ran, for example after a timeout of its own.
    if (exchange.gone.aborted || exchange.outgoing.headersSent) return;
    exchange.set("Cache-Control", "no-store");
    await route(rights);
  }

  /** Sends the clients to other members. */
  close(): void {
    this.service.close();
    this.lingering.endAll();
  }

  /** @throws {HttpProblem} 503 */
  requireRoomToWait(): void {
    const { maxWaits = Infinity } = this.parts;
    if (this.lingering.count >= maxWaits) throw overloaded(`${maxWaits} requests already wait for locks`);
  }

  /** Runs `handle` within the limits of all requests, and within the share of its user. */
  async admit<T>(user: string, bytes: number, handle: (growTo: (bytes: number) => void) => Promise<T>): Promise<T> {
    if (user === "") return this.admission.admit(bytes, handle);
    const { maxBodyBytes, maxInFlight, maxBufferedBytes } = this.parts.limits;
    const share = this.users.get(user) ?? {
      admission: new AdmissionControl(
        Math.ceil(USER_SHARE * maxInFlight),
        Math.max(maxBodyBytes, USER_SHARE * maxBufferedBytes),
      ),
      requests: 0,
    };
    this.users.set(user, share);
    share.requests += 1;
    try {
      return await share.admission.admit(bytes, (growOwn) =>
        this.admission.admit(bytes, (growAll) =>
          handle((needed) => {
            growOwn(needed);
            growAll(needed);
          }),
        ),
      );
    } finally {
      if (--share.requests === 0) this.users.delete(user);
    }
  }

  /** @throws {HttpProblem} 404 or 405 */
  private routeOf(exchange: Exchange, path: string, rightsOf: RightsOf): (rights: Rights) => Promise<void> | void {
    const methods = this.methodsAt(exchange, path, rightsOf);
    const { method = "" } = exchange.incoming;
    const route = Object.hasOwn(methods, method) ? methods[method] : undefined;
    if (route !== undefined) return route;
    const allowed = Object.keys(methods).join(", ");
    throw new HttpProblem(405, "method_not_allowed", `${path} takes ${allowed}, not ${method}`, { Allow: allowed });
  }

  private methodsAt(
    exchange: Exchange,
    path: string,
    rightsOf: RightsOf,
  ): Readonly<Record<string, (rights: Rights) => Promise<void> | void>> {
    if (path === "/calls") return { POST: (rights) => this.calls(exchange, rights) };
    if (path === "/stream") return { GET: (rights) => openStream(exchange, this, rights, rightsOf) };
    if (path === "/") return { GET: () => exchange.json({ resources: HELP }) };
    const name = path === "/locks" ? null : /^\/locks\/(.*)$/s.exec(path)?.[1];
    if (name !== undefined)
      return {
        ...(name === null && { GET: (rights) => listLocks(exchange, this, rights) }),
        PUT: (rights) => putClaim(exchange, name, this, rights),
        DELETE: (rights) => deleteClaim(exchange, name, this, rights),
      };
    const mount = /^(.+?)\/(calls|stream|locks(\/.*)?)$/s.exec(path)?.[1];
    const advice =
      mount === undefined
        ? "GET / lists the resources"
        : `if the handler is mounted at ${mount}, give this path to storeHandler as basePath`;
    throw new HttpProblem(404, "no_such_resource", `there is no resource ${path}; ${advice}`);
  }

  private async calls(exchange: Exchange, rights: Rights): Promise<void> {
    // A foreign page can't send this header without a preflight.
    if (exchange.header("rxraft-protocol") !== String(PROTOCOL))
      throw new HttpProblem(
        400,
        "bad_protocol",
        `this member speaks version ${PROTOCOL} of the protocol of rxraft/client`,
      );
    const { service } = this;
    const { maxBodyBytes } = this.parts.limits;
    const answers = await this.admit(rights.user, exchange.declaredLength(maxBodyBytes), async (growTo) => {
      const { caller, calls } = this.batchIn(
        await exchange.readBody(maxBodyBytes, DEFAULT_OPS_LIMITS.bodyTimeoutMs, growTo),
      );
      // A wait lasts long and needs next to no memory, so it leaves the admission.
      if (calls.length === 1 && fieldsOf(calls[0])["type"] === "wait")
        return () => this.wait(exchange, calls[0], caller, rights);
      return Promise.all(calls.map((call) => service.answer(call, caller, rights, exchange.gone)));
    });
    const bytes = this.codec.encode(typeof answers === "function" ? [await answers()] : answers);
    this.lingering.dismissIfClosed(exchange);
    if (!exchange.gone.aborted) exchange.bytes(bytes);
  }

  private wait(exchange: Exchange, call: unknown, caller: Caller, rights: Rights): Promise<Answer> {
    if (fieldsOf(call)["waitMs"] !== 0) this.requireRoomToWait();
    return this.lingering.during(exchange, (ended) => this.service.answer(call, caller, rights, ended));
  }

  /** @throws {HttpProblem} 400 */
  private batchIn(body: Uint8Array): { readonly caller: Caller; readonly calls: readonly unknown[] } {
    const malformed = (): HttpProblem =>
      new HttpProblem(400, "bad_request", "the body is not a batch of calls of rxraft/client");
    let batch: unknown;
    try {
      batch = this.codec.decode(fromBase64(new TextDecoder().decode(body)));
    } catch {
      throw malformed();
    }
    const { caller, calls } = fieldsOf(batch);
    if (!isCaller(caller) || !Array.isArray(calls) || calls.length > MAX_BATCH) throw malformed();
    // The answer to a read may be large, and a real wait is slow.
    const travelsAlone = (call: unknown): boolean =>
      fieldsOf(call)["type"] === "read" || Boolean(fieldsOf(call)["waitMs"]);
    if (calls.length > 1 && calls.some(travelsAlone)) throw malformed();
    return { caller: { id: caller.id, owner: caller.owner }, calls };
  }
}
