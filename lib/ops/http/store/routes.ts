import { ConfigError } from "../../../base/errors.js";
import type { CoordinationService } from "../../../store/coordination/coordination-service.js";
import type { ReportError, Rights } from "../../../remote/member/rights.js";
import {
  DEFAULT_SERVICE_LIMITS,
  type ServedStore,
  type ServiceLimits,
  StoreService,
} from "../../../remote/member/service.js";
import { type Exchange, HttpProblem } from "../exchange.js";
import { overloaded, resolveLimits } from "../limits.js";
import { StoreAdmission } from "./admission.js";
import { answerCalls } from "./calls-route.js";
import { LingeringRequests } from "./lingering.js";
import { deleteClaim, listLocks, putClaim } from "./lock-routes.js";
import { openStream, openStreamWithQueries } from "./stream-route.js";

/** Limits the memory that clients can take up. The limits of locks, keys and sessions are the same on every member. */
export interface StoreLimits extends Omit<ServiceLimits, "maxKeptBytes">, Partial<Pick<ServiceLimits, "maxKeptBytes">> {
  /** The largest request. An action may have about three quarters of it. Default 1 MiB, which is also the least. */
  readonly maxBodyBytes: number;
  /** The most requests that are read or carried out at once. Streams and waits for locks don't count. Default 4096. */
  readonly maxInFlight: number;
  /** The memory for those requests, as decoded. Default 64 MiB. One user gets an eighth of both limits. */
  readonly maxBufferedBytes: number;
}

const MIN_BODY_BYTES = 1 << 20;

/** @throws {ConfigError} */
export function resolveStoreLimits(given: Partial<StoreLimits> = {}): StoreLimits & ServiceLimits {
  const defaults = {
    ...DEFAULT_SERVICE_LIMITS,
    maxBodyBytes: MIN_BODY_BYTES,
    maxInFlight: 4096,
    maxBufferedBytes: 64 << 20,
    maxActionsPerMinute: 1, // lets a given value be checked; there is no default
  };
  const limits = resolveLimits(defaults, given, { maxViewBytes: 64 << 20 });
  if (limits.maxBodyBytes >= MIN_BODY_BYTES) return { ...limits, maxActionsPerMinute: given.maxActionsPerMinute };
  const allowed = `at least ${MIN_BODY_BYTES}, because clients send batches of this size; refuse large actions in \`allow\``;
  throw new ConfigError([{ option: "limits.maxBodyBytes", value: limits.maxBodyBytes, allowed }]);
}

interface StoreRoutesParts {
  readonly coordinationService: CoordinationService;
  readonly store: ServedStore | null;
  readonly limits: StoreLimits & ServiceLimits;
  /** The most requests that may wait for locks at once. Default: as many as there are claims. */
  readonly maxWaits?: number;
  readonly onError: ReportError;
}

const HELP = {
  "/locks":
    "GET: the locks, with their holders and queues. PUT, DELETE ?name=: like /locks/<name>, for a name that a proxy would change in a path",
  "/locks/<name>":
    "PUT ?claim=&ttlMs=&waitMs=: makes or renews a claim, and answers 200 once it holds the lock; a holder adds token=. DELETE ?claim=: releases the claim",
  "/calls": "POST: for rxraft/client",
  "/stream": "GET, POST: for rxraft/client",
};

/** The routes of a store for clients. `storeHandler` and the key-value service serve them. */
export class StoreRoutes {
  readonly service: StoreService;
  readonly lingering = new LingeringRequests();
  readonly admission: StoreAdmission;
  readonly limits: StoreLimits & ServiceLimits;

  constructor(private readonly parts: StoreRoutesParts) {
    this.service = new StoreService(parts);
    this.admission = new StoreAdmission(parts.limits);
    this.limits = parts.limits;
  }

  /** @param path below the store's own. @throws what `problemOf` turns into a response. */
  async answer(exchange: Exchange, path: string, rightsOf: () => Promise<Rights>): Promise<void> {
    this.lingering.dismissIfClosed(exchange);
    const route = this.routeOf(exchange, path);
    const rights = await rightsOf();
    // The application may have responded while `authorize` ran, for example after a timeout of its own.
    if (exchange.gone.aborted || exchange.outgoing.headersSent) return;
    exchange.user = rights.user;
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

  /** @throws {HttpProblem} 404 or 405 */
  private routeOf(exchange: Exchange, path: string): (rights: Rights) => Promise<void> | void {
    const methods = this.methodsAt(exchange, path);
    const { method = "" } = exchange.incoming;
    const route = Object.hasOwn(methods, method) ? methods[method] : undefined;
    if (route !== undefined) return route;
    const allowed = Object.keys(methods).join(", ");
    throw new HttpProblem(405, "method_not_allowed", `${path} takes ${allowed}, not ${method}`, { Allow: allowed });
  }

  private methodsAt(
    exchange: Exchange,
    path: string,
  ): Readonly<Record<string, (rights: Rights) => Promise<void> | void>> {
    if (path === "/calls") return { POST: (rights) => answerCalls(exchange, this, rights) };
    if (path === "/stream")
      return {
        GET: (rights) => openStream(exchange, this, rights),
        POST: (rights) => openStreamWithQueries(exchange, this, rights),
      };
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
}
