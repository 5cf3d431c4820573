import type { Plan } from "../simulation/plan.js";
import type { Circumstances, Mutant } from "./mutants.js";

/** Clients that mostly read a journal, in a cluster in which nothing happens beyond `plan`. */
function readers(nodes: number, turns: number, plan: Partial<Plan>): Circumstances {
  const calm: Partial<Plan> = {
    workload: "journal",
    link: { lossRate: 0, duplicateRate: 0, delayMs: [1, 5] },
    node: { electionTimeoutMinMs: 100, electionTimeoutMaxMs: 150, heartbeatIntervalMs: 40 },
    timeoutFactors: [1],
    faults: [],
    operations: [],
    callGapMs: [5, 30],
    readShare: 0.7,
    maxBurst: 1,
    roamingClients: 0,
    threadShare: 0,
    hasSchedules: false,
    hasRollouts: false,
  };
  return { nodes, turns, plan: { ...calm, ...plan } };
}

const FILE = "lib/core/lease.ts";
const QUORUM = "quorumReached(configuration, (voter) => Number(voter === id || voter === origin.id)) === 1";
const NO_QUORUM = /a quorum confirms each forwarded read/;

/** A mistake in each condition under which a leader answers a follower's read without a round of heartbeats. */
export const READ_MUTANTS: readonly Mutant[] = [
  {
    name: "lets a request of another term confirm a read",
    file: FILE,
    edits: [["if (origin.term !== term) return false;", ""]],
    circumstances: readers(3, 500, { lateReadMs: [0, 600], operations: ["transfer"], operationGapMs: [50, 150] }),
    expectedFailure: NO_QUORUM,
  },
  {
    name: "lets a request of another incarnation confirm a read",
    file: FILE,
    edits: [["if (isReplaced(configuration, origin.id, origin.incarnation)) return false;", ""]],
    circumstances: readers(3, 800, { lateReadMs: [500, 1500], faults: ["lost disk"], faultGapMs: [300, 900] }),
    expectedFailure: NO_QUORUM,
  },
  {
    name: "lets one follower confirm a read among four voters",
    file: FILE,
    edits: [[QUORUM, "configuration.voters.includes(origin.id)"]],
    circumstances: readers(4, 200, {}),
    expectedFailure: NO_QUORUM,
  },
  {
    name: "lets a learner confirm a read",
    file: FILE,
    edits: [[QUORUM, `configuration.learners.includes(origin.id) || ${QUORUM}`]],
    circumstances: readers(3, 400, { operations: ["demote"], operationGapMs: [50, 300] }),
    expectedFailure: NO_QUORUM,
  },
  {
    name: "needs only the new majority for a follower's read while the configuration is joint",
    file: FILE,
    edits: [["quorumReached(configuration,", "quorumReached({ ...configuration, votersOutgoing: [] },"]],
    circumstances: readers(4, 400, { operations: ["demote"], operationGapMs: [50, 300], callGapMs: [1, 10] }),
    expectedFailure: NO_QUORUM,
  },
  {
    name: "counts itself for a follower's read although it is no voter",
    file: FILE,
    edits: [[QUORUM, `(!configuration.voters.includes(id) && configuration.votersOutgoing.length === 0) || ${QUORUM}`]],
    circumstances: readers(3, 400, { operations: ["demote"], operationGapMs: [50, 300], callGapMs: [1, 10] }),
    expectedFailure: NO_QUORUM,
  },
  {
    name: "answers a follower's read before an entry of its own term is committed",
    file: FILE,
    edits: [["isConfirmed && commitIndex >= leadership.noopIndex", "isConfirmed"]],
    circumstances: readers(3, 600, {
      faults: ["crash", "coup"],
      faultGapMs: [100, 400],
      syncLatencyMs: [5, 20],
      callGapMs: [1, 10],
    }),
    expectedFailure: /reads see/,
  },
];
