/**
 * Health checks, metrics, events and administration of a node over HTTP.
 * @module rxraft/ops
 */
export { type AccessRole, type Authorize, bearerTokens } from "./access.js";
export type { AccessRecord } from "./access-trace.js";
export type { OpsRequest, OpsResponse } from "./exchange.js";
export { type MetricsRegistry, type OpsHandler, opsHandler, type OpsNode, type OpsOptions } from "./handler.js";
export type { OpsLimits } from "./limits.js";
