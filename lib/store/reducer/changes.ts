import { fieldsOf, isCount } from "../../base/fields.js";
import { EVOLUTION_FORMAT, STRICT_FORMAT, TIMER_EDITS_FORMAT } from "../../base/formats.js";
import type { LogIndex } from "../../core/entry.js";

/** The most bytes of a state that are encoded in one step: for the log, or for a check with a `stateCodec`. */
export const MAX_WHOLE_STATE_BYTES = 4 << 20;

/** An entry that changes the state of a store. Only rxraft writes it, and no code of the application sees it. */
export type StateChange = Common &
  (
    | {
        /**
         * Ends the part that the option `initial` plays. A new cluster writes it before its first action. An older one
         * writes it with its current state, once its members are equal; that corrects a replay from another `initial`.
         */
        readonly type: "initial";
        readonly stateVersion: number;
        /** Null if the state is too large or can't be compared. Each member then keeps a snapshot in its place. */
        readonly state: Uint8Array | null;
        /** The timers that go with `state`, as MessagePack. Missing if there are none. */
        readonly timers?: Uint8Array;
      }
    /** Applies the migration `version`. */
    | { readonly type: "migrate" }
  );

interface Common {
  /** The `state` of an `initial` with `STRICT_FORMAT` keeps its shared objects shared. */
  readonly format: typeof EVOLUTION_FORMAT | typeof TIMER_EDITS_FORMAT | typeof STRICT_FORMAT;
  /** The lowest version of the application that can go on after this entry. */
  readonly version: number;
  /** The entry has no effect unless the state was last changed at this index. Null for any index. */
  readonly after: LogIndex | null;
  /** The digest of the proposer's `initial`, by which a member notices that its own has changed. Empty if it says nothing. */
  readonly initial: string;
}

export function isStateChange(value: unknown): value is StateChange {
  const { type, format, version, after, initial, stateVersion, state, timers } = fieldsOf(value);
  const isKnown = format === EVOLUTION_FORMAT || format === (type === "migrate" ? TIMER_EDITS_FORMAT : STRICT_FORMAT);
  if (!isKnown || !isCount(version) || typeof initial !== "string") return false;
  if (type === "migrate") return isCount(after);
  if (type !== "initial" || !isCount(stateVersion) || !(timers === undefined || ArrayBuffer.isView(timers)))
    return false;
  return state === null ? after === null || isCount(after) : isCount(after) && ArrayBuffer.isView(state);
}
