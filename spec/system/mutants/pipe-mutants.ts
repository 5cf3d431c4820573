import type { Circumstances, Mutant } from "./mutants.js";
import { SNAPSHOTS } from "./store-mutants.js";

/** Pipes on members that often crash, and start from a snapshot. */
const PIPES: Circumstances = {
  turns: 1000,
  nodes: 3,
  plan: { ...SNAPSHOTS.plan, hasPipes: true, hasRollouts: false, hasWrongReducer: false },
};

const LOST = /each transition is delivered or lies in an announced gap/;

/** Mistakes with pipes and their journal. */
export const PIPE_MUTANTS: readonly Mutant[] = [
  {
    name: "notes a pipe's progress before the consumer has finished",
    file: "lib/store/pipes/delivery.ts",
    edits: [
      [
        "if (batch.length > 0)",
        "tenure.saver.note(items.reduce(progressAfter, tenure.progress)); if (batch.length > 0)",
      ],
    ],
    circumstances: PIPES,
    expectedFailure: LOST,
  },
  {
    name: "leaves the journal's tail out of a snapshot",
    file: "lib/store/reducer/state-snapshots.ts",
    edits: [["{ journal: view }", "{ journal: { ...view, tail: new Uint8Array(0) } }"]],
    circumstances: PIPES,
    expectedFailure: /all replicas have equal tables/,
  },
  {
    name: "does not announce the overflow of a pipe",
    file: "lib/store/coordination/pipes/reader.ts",
    edits: [["if (isBefore(progress, start))", "if (false)"]],
    circumstances: PIPES,
    expectedFailure: LOST,
  },
  {
    name: "announces one transition too few in a pipe's gap",
    file: "lib/store/coordination/pipes/reader.ts",
    edits: [["start.count - progress.count", "start.count - progress.count - 1"]],
    circumstances: PIPES,
    expectedFailure: LOST,
  },
  {
    name: "pipes a refused action without its refusal",
    file: "lib/store/reducer/transition-recorder.ts",
    edits: [["{ ...row, refusal }", "row"]],
    circumstances: PIPES,
    expectedFailure: /a pipe delivers only what has happened/,
  },
];
