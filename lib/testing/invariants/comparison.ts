import type { LogIndex, NodeId } from "../../core/entry.js";
import type { Comparison, RaftEvent } from "../../core/events.js";
import { describeComparison, describeDifference } from "../../events/comparison-text.js";
import { must } from "../invariants.js";
import type { SimulatedCluster } from "../simulated-cluster.js";

/** The time for a few passes, of which the first may wait for members that are gone. */
const VERDICT_MS = 30_000;

/** Checks what the nodes find when they compare their states: no difference, and a verdict in the end. */
export class ComparisonInvariants {
  constructor(private readonly cluster: SimulatedCluster) {}

  observeEvent(id: NodeId, event: RaftEvent): void {
    const { purity } = this.cluster;
    // The difference of a user's machine may come from a `restore` that no action follows.
    if (event.type === "StatesDiffer" && purity?.hasReported === false)
      purity.report(event.path, `${id}: ${describeDifference(event, id)}`);
  }

  /** Call this once the faults have ended. Waits until each member has the right verdict on all that is committed now. */
  async settle(): Promise<void> {
    const { cluster } = this;
    const { clock, invariants, hasBuiltInMachine, plan, purity } = cluster;
    // A user's machine may differ, or be one that can't be compared, unless it is `strict`.
    if (hasBuiltInMachine ? plan.node.compare === false : purity?.isStrict !== true) return;
    const index = invariants.log.commitIndex;
    const deadline = clock.now() + VERDICT_MS + (cluster.stores?.retrialMs ?? 0);
    const late = (): SimulatedCluster["members"] =>
      cluster.members.filter(({ run }) => !this.#isRight(run?.node.metrics.value.comparison ?? null, index));
    await cluster.runUntil(() => late().length === 0 || clock.now() > deadline);
    for (const { id, run } of late()) {
      const comparison = run?.node.metrics.value.comparison;
      const says = comparison ? describeComparison(comparison) : "nothing";
      must(false, "the members reach the right verdict", () => `at entry ${index} or later, ${id} says: ${says}`);
    }
    cluster.count("checked", "verdict of all members");
  }

  #isRight(comparison: Comparison | null, index: LogIndex): boolean {
    if (comparison === null) return false;
    const { verdict, equalIndex, outvoted } = comparison;
    const isFound = this.cluster.stores?.wrongReducer?.isFoundBy(comparison, index);
    return isFound ?? (verdict === "equal" && equalIndex >= index && outvoted.length === 0);
  }
}
