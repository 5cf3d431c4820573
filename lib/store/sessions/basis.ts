import { fieldsOf } from "../../base/fields.js";

/** The head of a table that has applied no command with a basis. */
export const NO_HEAD = "";

/**
 * Makes a command conditional, like a compare-and-swap. The `head` of the session table names the state of the inner
 * machine. If the command was worked out on another state, it is stale: it has no effect, and uses up neither its
 * sequence number nor its key. Once the table has a head, every command without a basis is stale too.
 *
 * The head follows from the log alone. So a replay that skips the database finds the same verdicts.
 */
export interface Basis {
  /** The head that the command needs. Null if it never takes effect, and at most fetches a stored answer. */
  readonly after: string | null;
  /** The head afterwards, which no other state has ever had. Missing if the command changes nothing. */
  readonly head?: string;
  /** For `LogRules.noteBasis`: who writes next. Logs store this name; it has nothing to do with the core's turns. */
  readonly turn?: unknown;
}

export function basisOf(command: object): Basis | undefined {
  const { basis } = command as { readonly basis?: Basis };
  const { after, head = "" } = fieldsOf(basis);
  return (after === null || typeof after === "string") && typeof head === "string" ? basis : undefined;
}

export function isStale(result: unknown): boolean {
  return fieldsOf(result)["reason"] === "stale";
}
