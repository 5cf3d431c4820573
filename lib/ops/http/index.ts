/**
 * HTTP handlers: health checks, metrics, events and administration of a node, and a store for clients.
 * @module rxraft/ops
 */
// eslint-disable-next-line @typescript-eslint/triple-slash-reference -- lets users' declarations name its types
/// <reference path="../../index.ts" preserve="true" />
export { type AccessRole, type Authorize, bearerTokens } from "./access.js";
export type { AccessRecord } from "./access-trace.js";
export type { OpsRequest, OpsResponse } from "./exchange.js";
export type { FetchHandler } from "./fetch/serve.js";
export { type MetricsRegistry, type OpsHandler, opsHandler, type OpsNode, type OpsOptions } from "./handler.js";
export type { OpsLimits } from "./limits.js";
export type { Grant } from "../../remote/member/rights.js";
export { type StoreHandler, storeHandler, type StoreHandlerOptions } from "./store/handler.js";
export type { StoreLimits } from "./store/routes.js";

// Types that the signatures above name
export type { TypesOf } from "./store/handler.js";
export type { ServiceLimits } from "../../remote/member/service.js";
