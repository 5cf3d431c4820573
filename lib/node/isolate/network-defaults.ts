import dns from "node:dns";
import net from "node:net";

/**
 * Node.js's settings for DNS and connections. Each thread has its own, and the node's thread starts without the
 * application's flags.
 */
export interface NetworkDefaults {
  readonly resultOrder: ReturnType<typeof dns.getDefaultResultOrder>;
  readonly autoSelectFamily: boolean;
  readonly attemptTimeoutMs: number;
}

/** Those of this thread, whether a flag or a call has set them. */
export function networkDefaults(): NetworkDefaults {
  return {
    resultOrder: dns.getDefaultResultOrder(),
    autoSelectFamily: net.getDefaultAutoSelectFamily(),
    attemptTimeoutMs: net.getDefaultAutoSelectFamilyAttemptTimeout(),
  };
}

export function setNetworkDefaults({ resultOrder, autoSelectFamily, attemptTimeoutMs }: NetworkDefaults): void {
  dns.setDefaultResultOrder(resultOrder);
  net.setDefaultAutoSelectFamily(autoSelectFamily);
  net.setDefaultAutoSelectFamilyAttemptTimeout(attemptTimeoutMs);
}
