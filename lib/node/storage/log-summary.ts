import type { RecoveredState, TermStart } from "../../base/ports.js";
import { type Configuration, decodeConfiguration } from "../../core/configuration.js";
import type { Entry, Term } from "../../core/entry.js";

/** Collects `terms` and `configurations` for `RecoveredState`. A storage calls `add` for each entry, oldest first. */
export class LogSummary {
  readonly terms: TermStart[] = [];
  readonly configurations: Entry[] = [];
  #term: Term | null = null;

  add(entry: Entry): void {
    const { index, term, kind } = entry;
    if (term !== this.#term) this.terms.push({ term, first: index });
    this.#term = term;
    // Copy the payload. It may be a view of a large read buffer, and would keep that whole buffer in memory.
    if (kind === "configuration")
      this.configurations.push({ index, term, kind, payload: new Uint8Array(entry.payload) });
  }
}

/** Undefined if the storage has no data. */
export function lastConfigurationOf({ configurations, snapshot }: RecoveredState): Configuration | undefined {
  const entry = configurations.at(-1);
  return entry === undefined ? snapshot?.configuration : decodeConfiguration(entry.payload);
}
