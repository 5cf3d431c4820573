import { ConfigError, type ConfigProblem } from "../errors.js";
import { KV_LIMITS } from "./kv-machine.js";
import { HttpProblem } from "./exchange.js";

/** Limits the memory, the connections and the time that clients of the HTTP service can take up. */
export interface HttpLimits {
  /** The largest value that a PUT may have. Default and maximum: 1 MiB, the limit of the store. */
  readonly maxBodyBytes: number;
  /** The largest body of an administrative request. Default 64 KiB. */
  readonly maxAdminBodyBytes: number;
  /** The greatest length of path and query together. Default 8192. */
  readonly maxUrlBytes: number;
  /** The most requests in progress at the same time. Only requests for keys and POST requests count. Default 1024. */
  readonly maxInFlight: number;
  /** The most checksums of the whole store in progress at the same time. Default 4. */
  readonly maxChecksums: number;
  /** The greatest total size of the request bodies in memory. Default 64 MiB. */
  readonly maxBufferedBytes: number;
  /** The most open connections; further connections are closed at once. Default 1024. */
  readonly maxConnections: number;
  /** The most open event streams. Default 32. */
  readonly maxEventStreams: number;
  /** How many past events the service keeps, and how many events can wait for each slow client. Default 16384. */
  readonly maxBufferedEvents: number;
  /** How long the headers of a request may take to arrive. Default 10 s. */
  readonly headersTimeoutMs: number;
  /** How long the body may take to arrive, counted from the end of the headers. Default 10 s. */
  readonly bodyTimeoutMs: number;
  /** How long the node may take for one command, read or change of the members. Default 10 s. */
  readonly callTimeoutMs: number;
  /** How long a connection may idle between two requests. Default 30 s. */
  readonly keepAliveTimeoutMs: number;
  /** How often each event stream sends a heartbeat. Default 15 s. */
  readonly heartbeatMs: number;
  /** An event stream is closed if its client takes no data for `heartbeatMs` plus this time. Default 30 s. */
  readonly streamStallMs: number;
}

const DEFAULT_HTTP_LIMITS: HttpLimits = Object.freeze({
  maxBodyBytes: KV_LIMITS.maxValueBytes,
  maxAdminBodyBytes: 64 * 1024,
  maxUrlBytes: 8192,
  maxInFlight: 1024,
  maxChecksums: 4,
  maxBufferedBytes: 64 * 1024 * 1024,
  maxConnections: 1024,
  maxEventStreams: 32,
  maxBufferedEvents: 16_384,
  headersTimeoutMs: 10_000,
  bodyTimeoutMs: 10_000,
  callTimeoutMs: 10_000,
  keepAliveTimeoutMs: 30_000,
  heartbeatMs: 15_000,
  streamStallMs: 30_000,
});

/** The longest delay of Node.js timers. No limit may be higher. `LOWER_MAXIMA` restricts some limits further. */
const MAX_LIMIT = 2 ** 31 - 1;
const LOWER_MAXIMA: Partial<HttpLimits> = { maxBodyBytes: KV_LIMITS.maxValueBytes, maxUrlBytes: 15_360 };

/**
 * Completes the limits with their defaults.
 * @throws {ConfigError} lists every limit that is not an integer in its range.
 */
export function resolveLimits(given: Partial<HttpLimits> = {}): HttpLimits {
  const limits: HttpLimits = { ...DEFAULT_HTTP_LIMITS, ...given };
  const problems: ConfigProblem[] = [];
  for (const name of Object.keys(DEFAULT_HTTP_LIMITS) as (keyof HttpLimits)[]) {
    const maximum = LOWER_MAXIMA[name] ?? MAX_LIMIT;
    const value = limits[name];
    if (!Number.isInteger(value) || value < 1 || value > maximum)
      problems.push({ option: name, value, allowed: `an integer from 1 to ${maximum}` });
  }
  if (problems.length > 0) throw new ConfigError(problems);
  return limits;
}

/** Limits the number of requests in progress and the memory for their bodies. */
export class AdmissionControl {
  #requests = 0;
  #bytes = 0;

  constructor(
    private readonly maxRequests: number,
    private readonly maxBytes: number,
  ) {}

  /** The bytes of memory that are reserved for request bodies. */
  get bytes(): number {
    return this.#bytes;
  }

  /**
   * Handles a request whose body needs up to `bytes` of memory.
   * @throws {HttpProblem} 503 when a limit is reached. `handle` is not called then.
   */
  async admit<T>(bytes: number, handle: () => Promise<T>): Promise<T> {
    if (this.#requests >= this.maxRequests) throw overloaded(`${this.maxRequests} requests are already in progress`);
    if (this.#bytes + bytes > this.maxBytes)
      throw overloaded(`the request bodies in memory would exceed the limit of ${this.maxBytes} bytes`);
    this.#requests += 1;
    this.#bytes += bytes;
    try {
      return await handle();
    } finally {
      this.#requests -= 1;
      this.#bytes -= bytes;
    }
  }
}

function overloaded(reason: string): HttpProblem {
  return new HttpProblem(503, "overloaded", `${reason}; retry later`, { "Retry-After": "1" });
}
