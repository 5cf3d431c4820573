/** Tells the answers of a member whose release is no longer supported, so that no other code meets them. */
import type { RaftMetrics } from "../../events/metrics.js";
import type { Identity } from "./trusted-addresses.js";

export class EarlierReleaseError extends Error {
  constructor() {
    super("it runs an earlier release of rxraft");
  }
}

/** `writesShed` is the newest of the required fields, so metrics that have it have all the others too. */
export function isOfEarlierRelease({ application }: Partial<RaftMetrics>): boolean {
  return application?.writesShed === undefined;
}

/** A member that names no history might belong to any cluster. @throws {EarlierReleaseError} */
export function refuseEarlierIdentity(identity: Partial<Identity>): asserts identity is Identity {
  if (typeof identity.history !== "number") throw new EarlierReleaseError();
}

/** True if a member has refused a request with this message because it doesn't know `addressedTo`. It has not acted. */
export function isEarlierRefusal(message: string): boolean {
  return message.startsWith('unknown parameter "node"');
}
