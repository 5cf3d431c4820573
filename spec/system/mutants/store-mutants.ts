import type { Circumstances, Mutant } from "./mutants.js";

/** Stores and their clients, with clocks on which locks are safe. Disks and links are slow at times. */
export const STORES: Circumstances = {
  turns: 1000,
  plan: {
    workload: "store",
    clockRates: [1],
    clockJumpMs: [0, 0],
    timeoutFactors: [1],
    faults: ["slow disk", "slow disks everywhere", "delay spike", "isolation"],
    faultGapMs: [0, 1500],
    operations: [],
    hasSchedules: false,
    hasTimers: false,
    hasQueries: false,
    threadShare: 0,
    node: { electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600, heartbeatIntervalMs: 100 },
  },
};

/** Nodes that often take snapshots, and start from them. */
export const SNAPSHOTS: Circumstances = {
  turns: 500,
  plan: { ...STORES.plan, faults: ["crash"], operations: ["snapshot"], operationGapMs: [50, 300] },
};

const QUERIES: Circumstances = {
  ...STORES,
  plan: { ...STORES.plan, hasQueries: true, faults: ["slow link", "slow disk", "delay spike"], faultGapMs: [0, 200] },
};

/** Mistakes with locks and remote stores. */
export const STORE_MUTANTS: readonly Mutant[] = [
  {
    name: "lets a claim expire although it was renewed meanwhile",
    file: "lib/store/coordination/lock-table.ts",
    edits: [["if (claim?.index === step.index)", "if (claim !== undefined)"]],
    circumstances: STORES,
    expectedFailure: /a claim lasts for its TTL/,
  },
  {
    name: "lets a late copy make a released claim anew",
    file: "lib/store/coordination/lock-table.ts",
    edits: [["(usual.has(step) || doubtful.has(step))", "false"]],
    circumstances: STORES,
    expectedFailure: /a released claim never returns/,
  },
  {
    name: "counts the deadline of a lock from the answer to its renewal",
    file: "lib/store/coordination/lock.ts",
    edits: [["aborted) this.#sent = sent;", "aborted) this.#sent = momentOf(this.#parts.clock);"]],
    circumstances: STORES,
    expectedFailure: /a holder gives up first/,
  },
  {
    name: "applies an action whose lock has ended",
    file: "lib/store/sessions/judged-batch.ts",
    edits: [["lock !== undefined && !coordination.locks.isHeldBy(lock)", "false"]],
    circumstances: STORES,
    expectedFailure: /applies only under that lock/,
  },
  {
    name: "sends a client its view without a linearizable read",
    file: "lib/remote/member/service.ts",
    edits: [["store.served.read({ timeoutMs: FIRST_READ_MS })", "Promise.resolve()"]],
    circumstances: { ...STORES, plan: { ...STORES.plan, faults: ["crash", "isolation"], faultGapMs: [0, 600] } },
    expectedFailure: /a state never goes back/,
  },
  {
    name: "lets a batch of queries share a read that has begun before it arrived",
    file: "lib/remote/member/service.ts",
    edits: [
      [
        'if (how !== "none") await store.served[how]({ timeoutMs });',
        'if (how !== "none") await (this.shared ??= store.served[how]({ timeoutMs }).finally(() => (this.shared = null)));',
      ],
    ],
    circumstances: QUERIES,
    expectedFailure: /queries see all earlier writes/,
  },
  {
    name: "answers a stale query although it lacks the client's own action",
    file: "lib/remote/member/query-batch.ts",
    edits: [["served.shown.value.index < minIndex", "false"]],
    circumstances: QUERIES,
    expectedFailure: /a stale query sees its store's writes/,
  },
  {
    name: "sends the queries of several users with the credentials of one",
    file: "lib/remote/client/batcher.ts",
    edits: [
      ["? call.secret : identity?.bearer;", "? call.secret : null;"],
      ["await (isMixed ?", "await (isMixed && this.pipeline ?"],
    ],
    circumstances: QUERIES,
    expectedFailure: /a call has its caller's credentials/,
  },
  {
    name: "repeats an action in a new session, although it may have taken effect in the old one",
    file: "lib/remote/client/remote-actions.ts",
    edits: [["if (isUncertain && action.key === undefined)", "if (false)"]],
    circumstances: {
      ...STORES,
      plan: {
        ...STORES.plan,
        faults: [],
        link: { lossRate: 0.15, duplicateRate: 0, delayMs: [1, 2] },
        sessions: { sessionTimeoutMs: 500, maxSessions: 1000, maxResultsPerSession: 1000 },
      },
    },
    expectedFailure: /a command takes effect once/,
  },
  {
    name: "forgets the keys of actions when it restores a snapshot",
    file: "lib/store/sessions/session-table.ts",
    edits: [["new KeyTable(from.keys, keys)", "new KeyTable()"]],
    circumstances: SNAPSHOTS,
    expectedFailure: /all replicas have equal tables/,
  },
  {
    name: "emits no transition for a snapshot from the leader",
    file: "lib/store/reducer/state-snapshots.ts",
    edits: [["if (held.index > 0) recorder.noteSnapshot(held.index, dropped);", ""]],
    circumstances: {
      turns: 1000,
      plan: {
        workload: "store",
        hasQueries: false,
        faults: ["partition", "isolation"],
        faultGapMs: [0, 1500],
        operations: [],
        node: { snapshotPolicy: { entries: 3, keepEntries: 0 } },
      },
    },
    expectedFailure: /each transition begins where the previous one has ended/,
  },
  {
    name: "emits a refused action only at the beginning of a batch",
    file: "lib/store/transition-feed.ts",
    edits: [
      [
        "this.noted.push(transition);",
        "if (!transition.refusal || this.noted.length === 0) this.noted.push(transition);",
      ],
    ],
    circumstances: STORES,
    expectedFailure: /transitions are alike on all members/,
  },
];
