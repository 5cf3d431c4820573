import { LockLostError } from "../../base/errors.js";
import type { Attempt, Coordinator } from "../../store/coordination/coordinator.js";
import { isLoginChanged } from "../member/wire-errors.js";
import { CallOwner } from "./call-owner.js";
import type { Identify, Links } from "./links.js";

/**
 * The calls of one claim, over the links of a client.
 *
 * The claim belongs to its `CallOwner`. Only its first request may show that the same credentials are another user's by
 * now, as after a change of a page's cookies.
 */
export function remoteCoordinator(links: Links): Coordinator {
  let owner: CallOwner | undefined;
  let isRepeat = false;
  let latest: Attempt;
  return {
    async claim(request, attempt) {
      latest = attempt;
      const isFirst = owner === undefined;
      const own = (owner ??= new CallOwner(links, () => links.identify(latest.timeoutMs, latest.signal)));
      if (!own.isKnown) await own.find(attempt);
      let first = isFirst && own.stage === "recognised" ? own.identity : undefined;
      const sent = { user: first ? undefined : own.user, isRepeat, ...request };
      const identify: Identify = () => {
        const identity = first ?? links.identify(attempt.timeoutMs, attempt.signal);
        [first, sent.user] = [undefined, own.user]; // for the next link
        return identity;
      };
      isRepeat = true;
      try {
        const reply = await links.call("claim", sent, { identify, ...attempt }, attempt.onDoubt);
        own.user = reply.user ?? own.user;
        isRepeat = false;
        return reply.value;
      } catch (cause) {
        const isLost = request.token !== undefined && isLoginChanged(cause);
        throw isLost ? new LockLostError(request.name, "another user has logged in", { cause }) : cause;
      }
    },
    wait: async (request, attempt) => (await links.call("wait", { ...request, user: owner?.user }, attempt)).value,
    release: async (request, attempt) => {
      await links.call("release", request, attempt);
    },
    schedule: async (request, attempt) => (await links.call("schedule", request, attempt)).value,
  };
}
