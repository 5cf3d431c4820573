import { LockLostError } from "../../base/errors.js";
import type { Coordinator } from "../../store/coordination/coordinator.js";
import { isLoginChanged } from "../member/wire-errors.js";
import type { Links } from "./links.js";

/**
 * The calls of one claim, over the links of a client.
 *
 * The claim belongs to the user of its first request. If that gets no answer, it belongs to the user who was known then.
 * Members refuse its further requests under another login.
 */
export function remoteCoordinator(links: Links): Coordinator {
  let login = links.logins.current;
  let isFirst = true;
  return {
    async claim(request, attempt) {
      const sent = { ...request, user: isFirst ? undefined : login.user };
      isFirst = false;
      try {
        const reply = await links.call("claim", sent, attempt, () => {
          sent.user = login.user;
          attempt.onDoubt?.();
        });
        if (sent.user === undefined) login = reply.login;
        return reply.value;
      } catch (cause) {
        const isLost = request.token !== undefined && isLoginChanged(cause);
        throw isLost ? new LockLostError(request.name, "another user has logged in", { cause }) : cause;
      }
    },
    wait: async (request, attempt) => (await links.call("wait", { ...request, user: login.user }, attempt)).value,
    release: async (request, attempt) => {
      await links.call("release", request, attempt);
    },
    schedule: async (request, attempt) => (await links.call("schedule", request, attempt)).value,
  };
}
