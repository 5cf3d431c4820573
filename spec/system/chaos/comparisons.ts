import { poll } from "../../../lib/cli/cluster.js";
import { describeEvent, type RaftEvent } from "../../../lib/index.js";

/** Each process has a member of three clusters: the key-value service, the store, and the SQLite database. */
export type Workload = "keys" | "store" | "database";

/** What a member has learned from a comparison of the states. */
export type Finding = { readonly workload: Workload } & (
  { readonly type: "equal"; readonly index: number } | { readonly type: "differ"; readonly sentence: string }
);

export function findingOf(workload: Workload, event: RaftEvent): Finding | null {
  if (event.type === "StatesDiffer" || event.type === "TransactionDiverged")
    return { workload, type: "differ", sentence: `node ${event.nodeId}: ${describeEvent(event)}` };
  const isEqual = event.type === "ComparisonChanged" && event.comparison.verdict === "equal";
  return isEqual ? { workload, type: "equal", index: event.comparison.equalIndex } : null;
}

/** No fault may make the members differ, or raise a false alarm. Silence proves that only if they are compared. */
export class Comparisons {
  /** Every member reports each verdict, so they count by their index. */
  readonly #equalAt: Record<Workload, Set<number>> = { keys: new Set(), store: new Set(), database: new Set() };
  readonly #latest: Record<Workload, number> = { keys: 0, store: 0, database: 0 };
  #hasDiffered = false;

  constructor(private readonly onProblem: (sentence: string) => void) {}

  get equalVerdicts(): Record<Workload, number> {
    return { keys: this.#equalAt.keys.size, store: this.#equalAt.store.size, database: this.#equalAt.database.size };
  }

  /** Call it after `untilEqual`. */
  get verified(): string[] {
    return this.#hasDiffered ? [] : ["no member has reported a difference, and the last states are equal"];
  }

  add(finding: Finding): void {
    const { workload } = finding;
    if (finding.type === "equal") {
      this.#equalAt[workload].add(finding.index);
      this.#latest[workload] = Math.max(this.#latest[workload], finding.index);
    } else {
      this.#hasDiffered = true;
      this.onProblem(`a difference in the ${workload}, ${finding.sentence}`);
    }
  }

  /**
   * Waits for verdicts on the final states, unless the run has failed already. The store's schedule writes every second,
   * so the store needs a new verdict. The database needs none, because its clients compare all rows.
   * Rejects if the signal aborts first.
   */
  async untilEqual(lastKeyIndex: number, signal: AbortSignal): Promise<void> {
    const needed = { keys: Math.max(1, lastKeyIndex), store: this.#latest.store + 1 };
    for (const workload of ["keys", "store"] as const) {
      const isDecided = (): boolean => this.#hasDiffered || this.#latest[workload] >= needed[workload];
      const goal = `an equal verdict on the ${workload} from entry ${needed[workload]} on`;
      if (!isDecided()) await poll(() => Promise.resolve(isDecided() || null), signal, goal);
    }
  }
}
