import { type LinkCondition, OPEN } from "./connection.js";
import type { RemoteProcess } from "./remote-process.js";

/** Injects one fault into a remote store, and repairs it once `last` has resolved. */
type RemoteFault = (remote: RemoteProcess, last: () => Promise<void>) => Promise<void>;

export const REMOTE_FAULTS = Object.freeze({
  kill: restart("SIGKILL"),
  stop: restart("SIGTERM"),
  async pause(remote, last) {
    remote.signal("SIGSTOP");
    await last();
    remote.signal("SIGCONT");
  },
  /** All packets vanish, while the connections stay open. */
  cut: disturb({ type: "cut" }, { type: "cut" }),
  /** Requests take effect, but their answers are lost. */
  "lose-answers": disturb(OPEN, { type: "cut" }),
  /** Requests arrive late, together with their retries. */
  "hold-requests": disturb({ type: "hold" }, OPEN),
  /** Grants and renewals are confirmed late. */
  "hold-answers": disturb(OPEN, { type: "hold" }),
} satisfies Record<string, RemoteFault>);

export type RemoteFaultKind = keyof typeof REMOTE_FAULTS;

function restart(signal: "SIGKILL" | "SIGTERM"): RemoteFault {
  return async (remote, last) => {
    await remote.end(signal);
    await last();
    await remote.start();
  };
}

function disturb(requests: LinkCondition, answers: LinkCondition): RemoteFault {
  return async (remote, last) => {
    remote.tell({ isClinging: true });
    remote.uplink.set(requests, answers);
    await last();
    remote.uplink.set(OPEN, OPEN);
    remote.tell({ isClinging: false });
  };
}
