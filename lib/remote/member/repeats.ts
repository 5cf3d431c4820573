import { TimeoutError } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import { backoffMs, pause } from "../../base/waits.js";
import type { CoordinationService } from "../../store/coordination/coordination-service.js";
import { diagnoseMetrics } from "../../events/diagnosis.js";

const PAUSE_MS = { first: 2, max: 100 };

/**
 * Looks for the outcome of a call that a client repeats. The client can't tell a lost call from a slow commit, but a
 * member can: if the first copy is in its log, applying that log brings the outcome. A second copy would only make the
 * slow log longer.
 * @param find looks at what this member has applied.
 * @returns undefined if the first copy may be lost.
 * @throws {TimeoutError}
 */
export async function earlierOutcome<T>(
  find: () => T | undefined,
  coordinationService: CoordinationService,
  limits: Limits,
): Promise<T | undefined> {
  const { clock, node, lifetime } = coordinationService;
  const loggedIndex = node.metrics.value.lastLog.index;
  // A subscription to the metrics would cost time in every turn, for each of thousands of calls after a failover.
  for (let retries = 0; ; retries += 1) {
    const [outcome, metrics] = [find(), node.metrics.value];
    const isApplied = metrics.applied.index >= Math.min(loggedIndex, metrics.lastLog.index);
    if (outcome !== undefined || isApplied || lifetime.closed) return outcome;
    const leftMs = limits.deadline - clock.now();
    if (leftMs < 1) throw new TimeoutError(limits.operation, limits.timeoutMs, { diagnosis: diagnoseMetrics(metrics) });
    await pause(Math.min(backoffMs(PAUSE_MS.first, PAUSE_MS.max, retries), leftMs), clock);
  }
}
