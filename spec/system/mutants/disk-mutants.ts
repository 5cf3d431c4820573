import type { Circumstances, Mutant } from "./mutants.js";

/** Nodes that keep their state in databases, take many checkpoints on slow disks, and often crash. */
const DATABASES: Circumstances = {
  turns: 600,
  plan: {
    databaseShare: 1,
    syncLatencyMs: [5, 30],
    faults: ["crash", "slow disk"],
    faultGapMs: [0, 150],
    operations: ["snapshot"],
    operationGapMs: [5, 20],
  },
};

/** Mistakes with a state machine on disk. */
export const DISK_MUTANTS: readonly Mutant[] = [
  {
    name: "applies entries to its database before they are on its own disk",
    file: "lib/core/commit.ts",
    edits: [["raft.options.isStateOnDisk === true", "false"]],
    circumstances: DATABASES,
    expectedFailure: /never passes the durable log/,
  },
  {
    name: "saves a checkpoint without syncing its database",
    file: "lib/node/engine/databases/checkpoints.ts",
    edits: [["    await sync();\n  })();", "  })();"]],
    circumstances: DATABASES,
    expectedFailure: /without an injected fault: start: open: the database/,
  },
  {
    name: "lets its database delete results before the checkpoint is durable",
    file: "lib/node/engine/databases/checkpoints.ts",
    edits: [["this.database.sync(last, keepAfter)", "this.database.sync(last, last.index)"]],
    circumstances: DATABASES,
    expectedFailure: /a retry returns its first result/,
  },
];
