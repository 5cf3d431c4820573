/** The `statements` of a transition. */
import type { Transition } from "../../transitions.js";
import type { Effect } from "./entries.js";

/** Leaves out the writes to rxraft's table of timers. */
export function statementsOf({ texts, writes }: Effect): NonNullable<Transition["statements"]> {
  return writes
    .filter(([position]) => position >= 0)
    .map(([position, logged, outcome]) => {
      const values = logged.map(copyOf);
      const text = texts[position] as string;
      return typeof outcome === "string" ? { text, values, error: outcome } : { text, values, changes: outcome };
    });
}

/** A subscriber may change its values, for example to hide a password, but a rollback needs the logged ones again. */
function copyOf(value: unknown): unknown {
  if (typeof value !== "object" || value === null) return value;
  if (ArrayBuffer.isView(value)) return Uint8Array.prototype.slice.call(value);
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, copyOf(each)]));
}
