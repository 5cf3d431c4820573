import type { Circumstances, Mutant } from "./mutants.js";
import { SNAPSHOTS, STORES } from "./store-mutants.js";

/** A member that was cut off needs a snapshot. */
const SHORT_LOGS: Circumstances = {
  ...STORES,
  plan: {
    ...STORES.plan,
    faults: ["isolation"],
    node: { ...STORES.plan.node, snapshotPolicy: { entries: 5, keepEntries: 0 } },
  },
};

/** Mistakes in the events about locks and schedules. */
export const EVENT_MUTANTS: readonly Mutant[] = [
  {
    name: "reports only the first expiry of a batch, so that members which cut their batches differently disagree",
    file: "lib/store/coordination/coordination-events.ts",
    edits: [["token !== null && !isStandIn(claim))", "token !== null && this.lockChanges.length === 1)"]],
    circumstances: SNAPSHOTS,
    expectedFailure: /the facts of the log are alike on all members/,
  },
  {
    name: "does not report that a lock has passed to a waiting claim",
    file: "lib/store/coordination/lock-table.ts",
    edits: [['this.listener?.noteLock("granted", holder, 1, index);', ""]],
    circumstances: STORES,
    expectedFailure: /folding the changes gives the tables/,
  },
  {
    name: "does not say that an installed snapshot has replaced its tables",
    file: "lib/store/coordination/coordination-events.ts",
    edits: [
      [
        "isLoaded: true, ...this.restored.sizes",
        "isLoaded: this.audience?.stream.fold.current.counters.snapshotsReceived === 0, ...this.restored.sizes",
      ],
    ],
    circumstances: SHORT_LOGS,
    expectedFailure: /folding the changes gives the tables/,
  },
];
