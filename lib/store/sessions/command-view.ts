import { filter, map, type Observable } from "rxjs";
import type { Committed } from "../../base/ports.js";
import { fieldsOf } from "../../coordination/fields.js";
import { isStateChange } from "../evolution/changes.js";
import { isSessionCommand } from "./session-command.js";

/** Hides from `committed()` what rxraft adds to the log unasked: expiries, changes of a store's state, and format stamps. */
export function asProposed(entries: Observable<Committed<unknown>>): Observable<Committed<unknown>> {
  return entries.pipe(
    filter(({ command }) => !(isSessionCommand(command) && command.type === "expire" && command.minute === undefined)),
    filter(({ command }) => !isStateChange(command)),
    map((entry) => ({ ...entry, command: unstamped(entry.command) })),
  );
}

/** The stamp stays readable, because a reader may pass the commands to a `withSessions` of its own, which needs it. */
function unstamped(command: unknown): unknown {
  const { format, ...others } = fieldsOf(command);
  const isMereStamp = format !== undefined && "wallTime" in others && !("terms" in others);
  return isMereStamp ? Object.defineProperty(others, "format", { value: format }) : command;
}
