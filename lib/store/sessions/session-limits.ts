import { ConfigError, type ConfigProblem } from "../../base/errors.js";

/**
 * The limits of client sessions. Nodes may be configured with different limits. To keep the replicas consistent, the
 * node that opens a session writes its own limits into the log entry, and all nodes apply the entry with these limits.
 * The entry's `sessionTimeoutMs` and `maxResultsPerSession` then hold for the whole life of the session.
 */
export interface SessionLimits {
  /**
   * A session expires after being idle for this long. Time without a leader does not count. Until the cluster has
   * format 2 (see `upgrade`), it does count, and so does the difference between the nodes' clocks. Default 300 000.
   */
  readonly sessionTimeoutMs: number;
  /**
   * The maximum number of open sessions in the cluster. Opening a session evicts the least recently used sessions until
   * the new session fits. The sessions of remote stores are counted apart, and evict nothing. Default 10 000.
   */
  readonly maxSessions: number;
  /**
   * The maximum number of results that the cluster stores for each session. A session can't have more pending commands
   * than this. Default 1 000.
   */
  readonly maxResultsPerSession: number;
}

export const DEFAULT_SESSION_LIMITS: SessionLimits = Object.freeze({
  sessionTimeoutMs: 300_000,
  maxSessions: 10_000,
  maxResultsPerSession: 1_000,
});

export const LIMITS = ["sessionTimeoutMs", "maxSessions", "maxResultsPerSession"] as const;

/** Fills in the defaults. @throws {ConfigError} */
export function checkedLimits(options: Partial<SessionLimits>): SessionLimits {
  const limits = { ...DEFAULT_SESSION_LIMITS };
  const problems: ConfigProblem[] = [];
  for (const option of LIMITS) {
    const value: unknown = options[option];
    if (value === undefined) continue;
    if (Number.isSafeInteger(value) && (value as number) >= 1) Object.assign(limits, { [option]: value });
    else problems.push({ option, value, allowed: "a whole number of at least 1" });
  }
  if (problems.length > 0) throw new ConfigError(problems);
  return limits;
}
