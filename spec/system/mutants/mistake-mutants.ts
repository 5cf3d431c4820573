import type { Plan } from "../simulation/plan.js";
import type { Circumstances, Mutant } from "./mutants.js";

/** A calm run that ends with a mistake of the operator. A sole founder first gets members. */
export function endingWith(endsWithMistake: NonNullable<Plan["endsWithMistake"]>): Circumstances {
  const plan = { endsWithMistake, workload: "journal", databaseShare: 0, timeoutFactors: [1], faults: [] } as const;
  if (endsWithMistake !== "emptied founder") return { turns: 150, plan: { ...plan, operations: [] } };
  const growth = { operations: ["add"], operationGapMs: [5, 100], hasRollouts: false } as const;
  return { turns: 1500, nodes: 1, plan: { ...plan, ...growth, isFoundedManually: false } };
}

/** Emptied disks and other clusters, while operators remove members. */
const MISTAKES: Circumstances = {
  turns: 1000,
  plan: {
    faults: ["lost disk", "foreign cluster", "isolation"],
    faultGapMs: [0, 200],
    operations: ["remove", "demote", "add"],
    operationGapMs: [20, 200],
  },
};

/** Mistakes in the rules that limit the harm of an operator's mistake. */
export const MISTAKE_MUTANTS: readonly Mutant[] = [
  {
    name: "accepts the messages of another cluster",
    file: "lib/core/identity.ts",
    edits: [
      ["return history !== 0 && own !== 0 && history !== own;", "return false;"],
      ["incarnation === 0 || incarnation === raft.incarnation;", "true;"],
    ],
    circumstances: MISTAKES,
    expectedFailure:
      /never mix|both lead|Log Matching|Leader Completeness|another cluster|correct servers|refused proposals|committed entries|Election Safety/,
  },
  {
    name: "never takes an emptied voter back",
    file: "lib/core/reconfiguration.ts",
    edits: [["mayAppend && demoteEmptied(raft, leadership)", "false"]],
    circumstances: MISTAKES,
    expectedFailure: /every server applies the same log/,
  },
  {
    name: "votes for a log that lacks what another member has committed",
    file: "lib/core/election.ts",
    edits: [['return lacksCommitted(raft, lastLog) ? "lacksCommitted" : null;', "return null;"]],
    circumstances: endingWith("old disks"),
    expectedFailure: /Leader Completeness/,
  },
  {
    name: "elects itself although it lacks what another member has committed",
    file: "lib/core/election.ts",
    edits: [['result === "won" && lacksCommitted(raft, raft.persistedLast) ? "lost" : result;', "result;"]],
    circumstances: endingWith("old disks"),
    expectedFailure: /Leader Completeness/,
  },
  {
    name: "lets a member follow it that has committed more than its log has",
    file: "lib/core/replication.ts",
    edits: [["return denyEntry(raft, leadership, peer, matched);", "return;"]],
    circumstances: endingWith("old disks first"),
    expectedFailure: /never serve different pasts/,
  },
  {
    name: "founds a cluster alone without listening first",
    file: "lib/core/founding.ts",
    edits: [["return mayBeCalled && !isManual ?", "return false ?"]],
    circumstances: endingWith("emptied founder"),
    expectedFailure: /Log Matching/,
  },
  {
    name: "overlooks the old cluster after a restore",
    file: "lib/core/identity.ts",
    edits: [["noteForeignPeer(raft, from);", ""]],
    circumstances: endingWith("restored node"),
    expectedFailure: /notices the old cluster/,
  },
];
