import type { LogId } from "../../core/entry.js";
import type { Timers } from "../coordination/timer-table.js";
import type { ActionGaps } from "./action-gaps.js";
import type { Basis } from "./basis.js";
import type { Refusals } from "./refusals.js";

/** What the sessions must know of a store's machine to apply its log. A machine of the application has none of this. */
export interface LogRules<R> {
  /** The machine must store them together with its state. */
  readonly timers: Timers;
  /** Gets the outcomes of each batch. */
  readonly refusals: Refusals;
  /** Gets the entries of each batch. */
  readonly actionGaps: ActionGaps;
  /**
   * A reducer takes `initial` and `migrate` entries, and runs the timers of a `fire` entry itself. The entries of a
   * database have a `Basis`, and have no effect if it is stale.
   */
  readonly type: "reducer" | "database";
  /** True if each action gets a context, and so needs a stamp with the cluster's time. */
  readonly hasContext: boolean;
  /** A table drops a large result, and then says that its action has taken effect. So a refusal must never be large. */
  readonly shortened: (result: R, characters: number) => R;
  /** Hears of each `Basis`, which only the commands of a database have. It must not change the state. */
  readonly noteBasis: (basis: Basis, isStale: boolean, entry: LogId) => void;
  readonly beforeRestore: (neededVersion: number, format: number) => void;
}
