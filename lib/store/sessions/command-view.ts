import { filter, map, type Observable } from "rxjs";
import type { Committed } from "../../base/ports.js";
import { isPipeCommand } from "../coordination/pipes/commands.js";
import { isStamped } from "../coordination/stamps.js";
import { isStateChange } from "../reducer/changes.js";
import { isSessionCommand } from "./session-command.js";

/**
 * Hides from `committed()` what rxraft adds to the log unasked: expiries, timers, clean stops, pipes, changes of a store's
 * state, and the stamps of time. A command keeps its `format`, which a reader's own `withSessions` needs.
 */
export function asProposed(entries: Observable<Committed<unknown>>): Observable<Committed<unknown>> {
  return entries.pipe(
    filter(({ command }) => !(isSessionCommand(command) && command.type === "expire" && command.minute === undefined)),
    filter(
      ({ command }) =>
        !isStateChange(command) && !isOfTimers(command) && !isCleanStop(command) && !isPipeCommand(command),
    ),
    map((entry) => ({ ...entry, command: withoutTime(entry.command) })),
  );
}

function isOfTimers(command: unknown): boolean {
  return isSessionCommand(command) && (command.type === "fire" || command.type === "stay");
}

function isCleanStop(command: unknown): boolean {
  return isSessionCommand(command) && command.type === "slots" && command.step.type === "stopSlot";
}

function withoutTime(command: unknown): unknown {
  if (!isStamped(command)) return command;
  const { clusterTime: _time, randomSeed: _seed, ...others } = command;
  return others;
}
