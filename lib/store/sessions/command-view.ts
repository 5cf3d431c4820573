import { filter, map, type Observable } from "rxjs";
import type { Committed } from "../../base/ports.js";
import { fieldsOf } from "../../coordination/fields.js";
import { isSessionCommand } from "./session-command.js";

/** Hides from `committed()` what rxraft adds to the log unasked: the expiry of sessions, and the stamp of a format. */
export function asProposed(entries: Observable<Committed<unknown>>): Observable<Committed<unknown>> {
  return entries.pipe(
    filter(({ command }) => !(isSessionCommand(command) && command.type === "expire" && command.minute === undefined)),
    map((entry) => ({ ...entry, command: unstamped(entry.command) })),
  );
}

/** The stamp stays readable, because a reader may pass the commands to a `withSessions` of its own, which needs it. */
function unstamped(command: unknown): unknown {
  const { format, ...others } = fieldsOf(command);
  const isMereStamp = format !== undefined && "wallTime" in others && !("terms" in others);
  return isMereStamp ? Object.defineProperty(others, "format", { value: format }) : command;
}
