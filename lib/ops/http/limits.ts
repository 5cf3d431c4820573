import { MAX_TIMER_MS } from "../../base/call.js";
import { checked, whole } from "../../base/check.js";
import { HttpProblem, RETRY_SOON } from "./exchange.js";

/** Limits the memory and the time that clients can take up. */
export interface OpsLimits {
  /** The largest body of an administrative request. Default 64 KiB. */
  readonly maxAdminBodyBytes: number;
  /** The maximum combined length of path and query. Default 8192. */
  readonly maxUrlBytes: number;
  /** The maximum number of concurrent POST requests and key-value (`/kv`) requests. Default 1024. */
  readonly maxInFlight: number;
  /** The maximum total size of the request bodies in memory. Default 64 MiB. */
  readonly maxBufferedBytes: number;
  /**
   * The maximum number of open event streams. At the limit, the client with the most streams loses one to a client with
   * fewer. Default 32.
   */
  readonly maxEventStreams: number;
  /** How many past events are kept for clients that lag or reconnect; with `inspect`, as many transitions. Default 16384. */
  readonly maxBufferedEvents: number;
  /** The memory limit for the buffered past events, and again for the transitions, by their estimated size. Default 16 MiB. */
  readonly maxBufferedEventBytes: number;
  /**
   * When past events are dropped from the buffer, the important ones, such as elections, are kept in a summary for the
   * dashboard. This is the memory limit for that summary, based on its estimated size. Default 4 MiB.
   */
  readonly maxEventSummaryBytes: number;
  /**
   * The memory limit for queued pipelined requests and for responses that clients have not read yet. When it is
   * exceeded, the connection with the oldest unread response is closed. Default 64 MiB.
   */
  readonly maxUnreadBytes: number;
  /** How long `/readyz` waits for the node to catch up. Default 800 ms, because Kubernetes waits 1 s for a probe. */
  readonly readyTimeoutMs: number;
  /** How long a body, or each 16 KiB of a longer one, may take to arrive. Default 10 s. */
  readonly bodyTimeoutMs: number;
  /** How long the node may take for a command, a read, or a membership change. Default 10 s. */
  readonly callTimeoutMs: number;
  /** How often an event stream, or a `/compare` that is still at work, sends a heartbeat. Default 15 s. */
  readonly heartbeatMs: number;
  /**
   * How long a client may stop reading before it is disconnected. A backup download may stall for this long, an event
   * stream for this long plus `heartbeatMs`. Default 30 s.
   */
  readonly streamStallMs: number;
}

export const DEFAULT_OPS_LIMITS: OpsLimits = Object.freeze({
  maxAdminBodyBytes: 64 * 1024,
  maxUrlBytes: 8192,
  maxInFlight: 1024,
  maxBufferedBytes: 64 * 1024 * 1024,
  maxEventStreams: 32,
  maxBufferedEvents: 16_384,
  maxBufferedEventBytes: 16 * 1024 * 1024,
  maxEventSummaryBytes: 4 * 1024 * 1024,
  maxUnreadBytes: 64 * 1024 * 1024,
  readyTimeoutMs: 800,
  bodyTimeoutMs: 10_000,
  callTimeoutMs: 10_000,
  heartbeatMs: 15_000,
  streamStallMs: 30_000,
});

/**
 * Fills in the defaults, and validates the limits.
 * @param maxima upper bounds for individual limits, in place of the longest delay that Node.js timers support.
 * @throws {ConfigError} listing the limits that are unknown, out of range or not integers.
 */
export function resolveLimits<Name extends string>(
  defaults: Readonly<Record<Name, number>>,
  given: Partial<Record<Name, number | undefined>> = {},
  maxima: Partial<Record<Name, number>> = {},
): Record<Name, number> {
  const rules = Object.entries<number>(defaults).map(
    ([name, fallback]) => [name, whole({ min: 1, max: maxima[name as Name] ?? MAX_TIMER_MS }, fallback)] as const,
  );
  return checked(given, Object.fromEntries(rules), [], "limits") as Record<Name, number>;
}

/** Limits the number of requests in progress and the memory for their bodies. */
export class AdmissionControl {
  #requests = 0;
  /** The bytes of memory that are reserved for request bodies. */
  bytes = 0;

  constructor(
    private readonly maxRequests: number,
    private readonly maxBytes: number,
  ) {}

  /**
   * Handles a request whose body is known to need `bytes` of memory. If the body turns out longer, `handle` calls
   * `growTo`, which throws at the limit too.
   * @throws {HttpProblem} 503 when a limit is reached. `handle` is not called then.
   */
  async admit<T>(bytes: number, handle: (growTo: (bytes: number) => void) => Promise<T>): Promise<T> {
    if (this.#requests >= this.maxRequests) throw overloaded(`${this.maxRequests} requests are already in progress`);
    let reserved = 0;
    const growTo = (needed: number): void => {
      if (needed <= reserved) return;
      if (this.bytes + needed - reserved > this.maxBytes)
        throw overloaded(`the request bodies in memory would exceed the limit of ${this.maxBytes} bytes`);
      this.bytes += needed - reserved;
      reserved = needed;
    };
    growTo(bytes);
    this.#requests += 1;
    try {
      return await handle(growTo);
    } finally {
      this.#requests -= 1;
      this.bytes -= reserved;
    }
  }
}

export function overloaded(reason: string): HttpProblem {
  return new HttpProblem(503, "overloaded", `${reason}; retry later`, RETRY_SOON);
}
