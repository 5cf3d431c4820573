import { settingsOf, whole } from "../../base/check.js";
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

const RULES = {
  sessionTimeoutMs: whole({ min: 1 }, 300_000),
  maxSessions: whole({ min: 1 }, 10_000),
  maxResultsPerSession: whole({ min: 1 }, 1_000),
};

export const DEFAULT_SESSION_LIMITS: SessionLimits = Object.freeze(settingsOf({}, RULES, []));

export const LIMITS = ["sessionTimeoutMs", "maxSessions", "maxResultsPerSession"] as const;

/** Fills in the defaults. @throws {ConfigError} */
export function checkedLimits(options: Partial<SessionLimits>): SessionLimits {
  const problems: ConfigProblem[] = [];
  const limits = settingsOf(options, RULES, problems);
  if (problems.length > 0) throw new ConfigError(problems);
  return limits;
}
