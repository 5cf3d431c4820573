import type { Observable } from "rxjs";

/** Gets each node that is created with a state machine, before the node starts. */
type Companion = (node: never) => void;

const COMPANION = Symbol.for("rxraft.companion");

/**
 * Lets a state machine have a part that works outside the log, such as the timers that end idle sessions. The part is
 * attached to the machine's `notices`, which every wrapper of the machine passes on.
 */
export function attachCompanion(notices: Observable<unknown>, companion: Companion): void {
  Object.defineProperty(notices, COMPANION, { value: companion });
}

export function companionOf({ notices }: { readonly notices?: unknown }): ((node: unknown) => void) | undefined {
  return (notices as { readonly [COMPANION]?: (node: unknown) => void } | undefined)?.[COMPANION];
}
