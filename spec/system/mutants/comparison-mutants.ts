import type { Circumstances, Mutant } from "./mutants.js";

/** Stores that are upgraded one by one, and often restarted. */
const MIGRATIONS: Circumstances = {
  turns: 1000,
  plan: {
    workload: "store",
    hasTimers: false,
    hasQueries: false,
    hasRollouts: true,
    hasWrongReducer: false,
    faults: ["stop", "crash", "slow link"],
    faultGapMs: [0, 2000],
    operations: ["snapshot"],
  },
};

/** Slow links make a trial long, and clients keep dispatching meanwhile. */
const BUSY_TRIALS: Circumstances = {
  turns: 2000,
  plan: {
    ...MIGRATIONS.plan,
    link: { lossRate: 0, duplicateRate: 0, delayMs: [10, 12] },
    syncLatencyMs: [0, 0],
    faults: ["flood"],
    faultGapMs: [0, 500],
  },
};

/** Mistakes in the comparison of states, and with migrations. */
export const COMPARISON_MUTANTS: readonly Mutant[] = [
  {
    name: "shows its state at the end of a batch, and not at the index of the check",
    file: "lib/node/engine/applier.ts",
    edits: [
      ["Math.min(length, stop.index - first + 1)", "length"],
      ["last.index === index && !this.isClosed", "!this.isClosed"],
    ],
    expectedFailure: /no healthy run raises an alarm/,
  },
  {
    name: "never checks again after its first verdict",
    file: "lib/node/comparison/comparison-leader.ts",
    edits: [["await this.rest(PASS_REST_MS);", "await this.waits.pause(1e9);"]],
    expectedFailure: /the members reach the right verdict/,
  },
  {
    name: "outvotes the majority in place of the member that differs",
    file: "lib/node/comparison/pass.ts",
    edits: [["!majority.includes(id) && !this.outvoted.has(id)", "majority.includes(id) && !this.outvoted.has(id)"]],
    circumstances: {
      turns: 500,
      plan: { workload: "store", hasRollouts: false, hasQueries: false, hasWrongReducer: true },
    },
    expectedFailure: /names the right members|reach the right verdict/,
  },
  {
    name: "logs a migration without holding back the actions during its trial",
    file: "lib/node/engine/comparison/link.ts",
    edits: [["    this.parts.calls.hold.begin();\n", ""]],
    circumstances: BUSY_TRIALS,
    expectedFailure: /only for the state that all members have tried/,
  },
  {
    name: "applies actions with its newest reducer before the migration",
    file: "lib/store/reducer/reducer-state.ts",
    edits: [["this.evolution.migrationFrom(version)?.before ?? this.options.reducer", "this.options.reducer"]],
    circumstances: MIGRATIONS,
    expectedFailure: /gets the reducer of the state's version/,
  },
  {
    name: "logs a migration, but leaves the state as it is",
    file: "lib/store/reducer/evolution.ts",
    edits: [["changedAt) : this.tryNext(state)", "changedAt) : state"]],
    circumstances: MIGRATIONS,
    expectedFailure: /each migration runs once/,
  },
];
