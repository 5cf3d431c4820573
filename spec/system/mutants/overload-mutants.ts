import type { Circumstances, Mutant } from "./mutants.js";

/** A slow state machine gets a few commands at a time, and its callers bring more than that. */
export const OVERLOAD: Circumstances = {
  turns: 1500,
  plan: {
    workload: "journal",
    applyLatencyMs: [30, 60],
    callGapMs: [5, 20],
    maxBurst: 3,
    readShare: 0.05,
    faults: ["crash", "isolation", "delay spike"],
    faultGapMs: [2000, 4000],
    operations: [],
    node: { maxApplyBytes: 64 },
  },
};

export const OVERLOAD_MUTANTS: readonly Mutant[] = [
  {
    name: "proposes a command that it has refused because of an overload",
    file: "lib/node/pending-calls.ts",
    edits: [
      [
        "return void refusal.catch((error: unknown) => caller.reject(error));",
        "refusal.catch((error) => caller.reject(error));",
      ],
    ],
    circumstances: OVERLOAD,
    expectedFailure: /refused proposals never take effect/,
  },
];
