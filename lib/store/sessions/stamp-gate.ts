import type { CommandGate } from "../../base/node-hook.js";
import type { Stamps } from "../coordination/stamps.js";
import { isSessionCommand } from "./session-command.js";

/**
 * Holds back the application's commands until they can get a stamp, and then lets `next` decide. A new session waits
 * too, so that its commands keep their order.
 */
export function stampGate(stamps: Stamps, next: CommandGate | null): CommandGate {
  const lacksStamp = (command: unknown): boolean =>
    !stamps.isKnown && isSessionCommand(command) && ("command" in command || command.type === "openSession");
  return {
    preparesAnew: true,
    holds: (command) => lacksStamp(command) || next?.holds(command) === true,
    async whenOpen(command, limits) {
      if (lacksStamp(command)) await stamps.whenReady(limits);
      if (next?.holds(command) === true) await next.whenOpen(command, limits);
      if (lacksStamp(command)) await stamps.whenReady(limits); // a migration may have brought the need
    },
    afterUpgrade: async (limits) => next?.afterUpgrade(limits),
  };
}
