import type { RaftMetrics } from "../../events/metrics.js";

/** A member has answered with the metrics of a release that this one doesn't support. */
export class EarlierReleaseError extends Error {
  constructor() {
    super("it runs an earlier release of rxraft");
  }
}

/**
 * Call it wherever the metrics of a member enter. `writesShed` is the newest of the required fields, so metrics that have
 * it have all the others too.
 * @throws {EarlierReleaseError}
 */
export function refuseEarlierRelease({ application }: Partial<RaftMetrics>): void {
  if (application?.writesShed === undefined) throw new EarlierReleaseError();
}
