import { LockLostError } from "../../base/errors.js";
import type { Attempt, Coordinator } from "../../store/coordination/coordinator.js";
import { isLoginChanged } from "../member/wire-errors.js";
import { CallOwner } from "./call-owner.js";
import type { Links } from "./links.js";

/** The calls of one claim, over the links of a client. */
export function remoteCoordinator(links: Links): Coordinator {
  const user = links.user.name;
  let owner: CallOwner | undefined;
  let isRepeat = false;
  let latest: Attempt;
  return {
    async claim(request, attempt) {
      latest = attempt;
      const own = (owner ??= new CallOwner(links, () => links.identify(latest.timeoutMs, latest.signal)));
      if (!own.isKnown) await own.find(attempt);
      const sent = { user, isRepeat, ...request };
      isRepeat = true;
      try {
        const reply = await links.call(
          "claim",
          sent,
          { identify: () => own.identifyAttempt(), ...attempt },
          attempt.onDoubt,
        );
        isRepeat = false;
        return reply.value;
      } catch (cause) {
        const isLost = request.token !== undefined && isLoginChanged(cause);
        throw isLost ? new LockLostError(request.name, "another user has logged in", { cause }) : cause;
      }
    },
    wait: async (request, attempt) => (await links.call("wait", { user, ...request }, attempt)).value,
    release: async (request, attempt) => {
      await links.call("release", request, attempt);
    },
    schedule: async (request, attempt) => (await links.call("schedule", { user, ...request }, attempt)).value,
  };
}
