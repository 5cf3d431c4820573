/** What messages add for a developer, whose cure differs from an operator's. */

/** For code that no longer fits the stored data, as after an edit or on another branch. */
export const START_AFRESH = "On a development machine, you can instead move the data directory aside, and start empty";

/** For a directory or a port that this process may hold itself. */
export const STOP_BEFORE_RELOAD =
  "If a dev server has reloaded your module, keep the node on globalThis, and stop it before you open the next; see docs/guides/development.md";
