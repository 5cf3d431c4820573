import type { Plan } from "../simulation/plan.js";
import { COMPARISON_MUTANTS } from "./comparison-mutants.js";
import { DISK_MUTANTS } from "./disk-mutants.js";
import { EVENT_MUTANTS } from "./event-mutants.js";
import { MISTAKE_MUTANTS } from "./mistake-mutants.js";
import { OVERLOAD_MUTANTS } from "./overload-mutants.js";
import { PIPE_MUTANTS } from "./pipe-mutants.js";
import { READ_MUTANTS } from "./read-mutants.js";
import { STORE_MUTANTS } from "./store-mutants.js";
import { TIME_MUTANTS } from "./time-mutants.js";

/** Settings of the simulation for all seeds. They replace the random settings of each seed. */
export interface Circumstances {
  readonly plan: Partial<Plan>;
  readonly turns: number;
  /** Default: 3 to 5, by the seed. */
  readonly nodes?: number;
}

/** One deliberate mistake in one file. */
export interface Mutant {
  /** Completes the sentence "the simulation notices a node that …". */
  readonly name: string;
  readonly file: string;
  /** Texts in the file with their replacements. The file must have each text exactly once. */
  readonly edits: readonly (readonly [string, string])[];
  /** Settings under which the mistake soon causes a failure. Default: random settings. */
  readonly circumstances?: Circumstances;
  /** Matches the broken invariant that the simulation names. */
  readonly expectedFailure: RegExp;
}

/** Nodes with threads of their own, whose applications are often busy while leadership moves. */
const BUSY_APPLICATIONS: Circumstances = {
  turns: 1500,
  plan: {
    threadShare: 1,
    hasSchedules: true,
    areLeasesSafe: true,
    clockRates: [1],
    timeoutFactors: [1],
    granularityMs: 0,
    faults: ["busy application"],
    faultGapMs: [200, 1500],
    operations: ["transfer", "transfer to one"],
    operationGapMs: [50, 400],
    callGapMs: [50, 200],
    maxBurst: 1,
    roamingClients: 0,
  },
};

/**
 * Clocks on which leases are safe, leaders that are often isolated or deposed, and clients that read from every server
 * that claims to lead.
 */
const LEASES: Circumstances = {
  turns: 2000,
  plan: {
    areLeasesSafe: true,
    clockRates: [1],
    timeoutFactors: [1],
    granularityMs: 0,
    faults: ["coup", "isolation", "partition", "one-way cut"],
    faultGapMs: [0, 100],
    operations: ["transfer", "transfer to one", "campaign"],
    operationGapMs: [5, 40],
    callGapMs: [1, 5],
    readShare: 0.6,
  },
};

/** An isolated leader with a long timeout still leads while voters with short timeouts elect the next leader. */
const UNEQUAL_TIMEOUTS: Circumstances = {
  ...LEASES,
  plan: {
    ...LEASES.plan,
    workload: "journal",
    timeoutFactors: [1, 1, 6],
    faults: ["isolation"],
    faultGapMs: [500, 1500],
    operations: ["transfer to one"],
    operationGapMs: [100, 500],
    callGapMs: [10, 40],
    maxBurst: 1,
    roamingClients: 0,
    threadShare: 0,
    hasSchedules: false,
    hasRollouts: false,
    node: { electionTimeoutMinMs: 100, electionTimeoutMaxMs: 150, heartbeatIntervalMs: 40 },
  },
};

/** Frequent changes of half of the voters, while partitions and crashes cause elections. */
const JOINT_CONFIGURATIONS: Circumstances = {
  turns: 1000,
  plan: {
    operations: ["replace", "add voters", "two changes at once"],
    operationGapMs: [5, 100],
    spareServers: 3,
    faults: ["partition", "isolation", "crash"],
    faultGapMs: [0, 200],
  },
};

/** No faults, only elections and clients, so that a missing event causes a visible gap in the event stream. */
const GAPS: Circumstances = {
  turns: 400,
  plan: {
    workload: "journal",
    faults: [],
    operations: ["step down"],
    operationGapMs: [5, 40],
    callGapMs: [5, 10],
    maxBurst: 1,
  },
};

/** Frequent changes of the leader while clients read a journal. A stale answer of a journal is easy to recognize. */
const NEW_LEADERS: Circumstances = {
  turns: 1000,
  plan: {
    workload: "journal",
    faults: ["isolation", "crash", "coup"],
    faultGapMs: [0, 200],
    operations: ["transfer", "campaign"],
    operationGapMs: [5, 60],
    callGapMs: [1, 10],
    readShare: 0.6,
  },
};

/** Clients that repeat their commands, in long sessions. */
const SESSIONS: Circumstances = {
  turns: 1000,
  plan: {
    workload: "key-value",
    sessionShare: 0.8,
    roamingClients: 3,
    roamingGapMs: [0, 20],
    sessions: { sessionTimeoutMs: 300_000, maxSessions: 1000, maxResultsPerSession: 100 },
  },
};

/** Leaders that are isolated with uncommitted entries, while the other nodes elect a new leader. */
const SPLITS: Circumstances = {
  turns: 1000,
  plan: { faults: ["isolation", "partition"], faultGapMs: [0, 200], callGapMs: [1, 10], readShare: 0.1 },
};

/** Disks that are slower than elections, and isolated leaders. */
const SLOW_DISKS: Circumstances = {
  turns: 1000,
  plan: {
    syncLatencyMs: [5, 60],
    faults: ["partition", "isolation", "slow disk", "bridge", "flapping link"],
    faultGapMs: [0, 200],
    callGapMs: [1, 10],
    readShare: 0.1,
  },
};

/**
 * Mistakes that broke real systems, and mistakes that would break the guarantees of the event stream. The simulation
 * must notice each mistake. If it does not, a check is missing.
 */
export const MUTANTS: readonly Mutant[] = [
  {
    name: "commits without a majority",
    file: "lib/core/commit.ts",
    edits: [
      [
        "quorumReached(raft.configuration, (id) =>\n    id === raft.id ? raft.durability.persistedIndex : (leadership.peers.get(id)?.match ?? 0),\n  )",
        "raft.durability.persistedIndex",
      ],
    ],
    expectedFailure: /durable on a majority/,
  },
  {
    name: "commits an entry of an old term by counting (figure 8)",
    file: "lib/core/commit.ts",
    edits: [[" && raft.log.termAt(index) === raft.term", ""]],
    expectedFailure: /by counting/,
  },
  {
    name: "counts entries that are not durable on the leader",
    file: "lib/core/commit.ts",
    edits: [["? raft.durability.persistedIndex", "? raft.log.last.index"]],
    expectedFailure: /durable on a majority/,
  },
  {
    name: "needs only the new majority for a commit while the configuration is joint",
    file: "lib/core/configuration.ts",
    edits: [
      [
        "return configuration.votersOutgoing.length === 0\n    ? incoming",
        "return configuration.votersOutgoing.length >= 0\n    ? incoming",
      ],
    ],
    expectedFailure: /durable on a majority/,
  },
  {
    name: "needs only the new majority for an election while the configuration is joint",
    file: "lib/core/configuration.ts",
    edits: [
      [
        'return incoming === "won" && outgoing === "won" ? "won" : "pending";',
        'return incoming === "won" ? "won" : "pending";',
      ],
    ],
    circumstances: JOINT_CONFIGURATIONS,
    expectedFailure: /elected by a majority|Leader Completeness/,
  },
  {
    name: "begins a membership change although too few of the new voters are up",
    file: "lib/core/reconfiguration.ts",
    edits: [["if (force || (hasSameVoters", "if (true || (hasSameVoters"]],
    circumstances: {
      turns: 1000,
      plan: {
        faults: ["lost disk"],
        faultGapMs: [0, 100],
        operations: ["replace", "remove", "add"],
        operationGapMs: [20, 100],
      },
    },
    expectedFailure: /liveness/,
  },
  {
    name: "leaves a deadline in the past, and so runs turns without a pause",
    file: "lib/core/replication.ts",
    edits: [
      ["leadership.commitNoticesDueAt = Infinity; // `tellCommit` sets it if it postpones announcing a commit", ""],
    ],
    expectedFailure: /the next deadline after a turn is in the future/,
  },
  {
    name: "votes before the vote is on disk",
    file: "lib/core/election.ts",
    edits: [
      [
        'raft.sendWhenDurable(from, { type: "voteReply", term: raft.term, granted: true });',
        'raft.send(from, { type: "voteReply", term: raft.term, granted: true });',
      ],
    ],
    expectedFailure: /durable before|vote/,
  },
  {
    name: "votes twice in a term",
    file: "lib/core/election.ts",
    edits: [['if (raft.votedFor !== null && raft.votedFor !== from) return "alreadyVoted";', ""]],
    expectedFailure: /vote|Election Safety/,
  },
  {
    name: "votes for a candidate whose log is behind",
    file: "lib/core/entry.ts",
    edits: [
      [
        "return candidate.term > own.term || (candidate.term === own.term && candidate.index >= own.index);",
        "return candidate.term >= 0 || own.term >= 0;",
      ],
    ],
    expectedFailure: /Leader Completeness|committed entries|State Machine Safety|Log Matching|correct servers/,
  },
  {
    name: "votes although it hears from a leader that may have a lease",
    file: "lib/core/election.ts",
    edits: [["return raft.now - raft.lastLeaderContactAt < raft.options.electionTimeoutMinMs;", "return false;"]],
    circumstances: LEASES,
    expectedFailure: /leases exclude|reads see/,
  },
  {
    name: "acknowledges entries that are not durable yet",
    file: "lib/core/follower.ts",
    edits: [
      ["const matched = Math.min(following.matched, durability.persistedIndex);", "const matched = following.matched;"],
    ],
    expectedFailure: /durable before it is acknowledged/,
  },
  {
    name: "accepts entries without comparing the entry before them",
    file: "lib/core/follower.ts",
    edits: [
      [
        "if (previous.index > raft.commitIndex && raft.log.termAt(previous.index) !== previous.term) {",
        "if (previous.index > raft.log.last.index) {",
      ],
    ],
    circumstances: SPLITS,
    expectedFailure: /Log Matching|State Machine Safety/,
  },
  {
    name: "does not truncate conflicting entries",
    file: "lib/core/follower.ts",
    edits: [["raft.log.termAt(index) !== theirs", "raft.log.termAt(index) === undefined"]],
    expectedFailure: /./,
  },
  {
    name: "truncates the log in memory, but not on disk",
    file: "lib/core/durability.ts",
    edits: [["    this.#truncateAfter = index;\n", ""]],
    expectedFailure: /./,
  },
  {
    name: "counts the entries of an old write as durable although they were truncated and replaced",
    file: "lib/core/durability.ts",
    edits: [
      [
        "    this.persistedIndex = Math.min(this.persistedIndex, index);\n    for (const write of this.#pending) write.through = Math.min(write.through, index);",
        "    this.persistedIndex = Math.min(this.persistedIndex, index);",
      ],
    ],
    circumstances: SLOW_DISKS,
    expectedFailure: /./,
  },
  {
    name: "reads without asking a quorum whether it still leads",
    file: "lib/core/lease.ts",
    edits: [
      [
        "if (leadership.rounds.quorum < leadership.readRound || leadership.confirmingReads.length === 0) return;",
        "if (leadership.confirmingReads.length === 0) return;",
      ],
    ],
    circumstances: UNEQUAL_TIMEOUTS,
    expectedFailure: /reads see|linearizable/,
  },
  {
    name: "serves lease reads without checking the lease",
    file: "lib/core/lease.ts",
    edits: [["lease && leadership.leaseValid && commitIndex", "lease && commitIndex"]],
    circumstances: UNEQUAL_TIMEOUTS,
    expectedFailure: /reads see|linearizable/,
  },
  {
    name: "answers reads before an entry of its own term is committed",
    file: "lib/core/lease.ts",
    edits: [
      ["  if (raft.commitIndex < leadership.noopIndex) return;\n", ""],
      ["Math.max(index, leadership.noopIndex)", "index"],
    ],
    circumstances: NEW_LEADERS,
    expectedFailure: /reads see/,
  },
  {
    name: "keeps its lease after it told another node to take over",
    file: "lib/core/transfer.ts",
    edits: [["    leadership.isLeaseVoid = true;\n    setLease(raft, leadership, false);\n", ""]],
    // The old leader must miss the messages of its successor.
    circumstances: {
      ...LEASES,
      plan: {
        ...LEASES.plan,
        faults: ["slow link", "flapping link"],
        faultGapMs: [0, 200],
        link: { lossRate: 0, duplicateRate: 0, delayMs: [1, 2] },
        syncLatencyMs: [0, 1],
        operations: ["transfer"],
        callGapMs: [50, 100],
        roamingClients: 0,
      },
    },
    expectedFailure: /leases exclude|reads see/,
  },
  {
    name: "trusts its lease for longer than its followers refuse votes",
    file: "lib/core/lease.ts",
    edits: [
      ["Math.min(promiseMs, electionTimeoutMinMs) * (1 - leaseDriftMargin)", "3 * electionTimeoutMinMs"],
      ["return since + raft.options.electionTimeoutMinMs;", "return since + 3 * raft.options.electionTimeoutMinMs;"],
    ],
    circumstances: { turns: 1000, plan: { ...UNEQUAL_TIMEOUTS.plan, timeoutFactors: [1] } },
    expectedFailure: /leases exclude|reads see/,
  },
  {
    name: "takes the length of its lease from its own timeout, not from the promises of the voters",
    file: "lib/core/lease.ts",
    edits: [["Math.min(promiseMs, electionTimeoutMinMs)", "electionTimeoutMinMs"]],
    // A leader with a long timeout must be cut off from a majority with short ones. Few calls leave the turns for that.
    circumstances: {
      turns: 1000,
      plan: {
        ...LEASES.plan,
        workload: "journal",
        timeoutFactors: [1, 1, 6],
        faults: ["coup", "isolation"],
        faultGapMs: [0, 600],
        operations: ["transfer to one", "campaign"],
        operationGapMs: [200, 1500],
        callGapMs: [50, 200],
      },
    },
    expectedFailure: /leases exclude|reads see/,
  },
  {
    name: "keeps its lease while its machine is suspended",
    file: "lib/core/lease.ts",
    edits: [["peer.promisedUntil -= ms;", ""]],
    circumstances: { ...LEASES, plan: { ...LEASES.plan, faults: ["suspend"], operations: [] } },
    expectedFailure: /leases exclude|reads see/,
  },
  {
    name: "applies the commands of a batch in reverse order",
    file: "lib/node/engine/command-runs.ts",
    edits: [["  return committed;", "  return committed.reverse();"]],
    expectedFailure: /State Machine Safety/,
  },
  {
    name: "applies a batch twice after a restart from a snapshot",
    file: "lib/core/snapshot.ts",
    edits: [["  raft.appliedIndex = last.index;\n  raft.applyingThrough = last.index;\n", ""]],
    expectedFailure: /./,
  },
  {
    name: "compacts entries that are not in a snapshot",
    file: "lib/core/snapshot.ts",
    edits: [
      [
        "const covered = Math.min(through, raft.snapshot?.last.index ?? 0, raft.appliedIndex, raft.durability.persistedIndex);",
        "const covered = Math.min(through, raft.appliedIndex, raft.durability.persistedIndex);",
      ],
    ],
    expectedFailure: /./,
  },
  {
    name: "applies a session's repeated command twice",
    file: "lib/store/sessions/session-table.ts",
    edits: [['if (known !== undefined) return { kind: "again", result: known };', ""]],
    circumstances: SESSIONS,
    expectedFailure: /takes effect once/,
  },
  {
    name: "loses its sessions in a snapshot",
    file: "lib/store/sessions/session-machine.ts",
    edits: [
      [
        "const view = await decodeTable(reader, keys);",
        "const view = { ...(await decodeTable(reader, keys)), sessions: [] };",
      ],
    ],
    circumstances: SESSIONS,
    expectedFailure: /every server (applies the same commands|gives the same results)/,
  },
  {
    name: "publishes no event of one kind",
    file: "lib/core/commit.ts",
    edits: [
      [
        '  raft.emit({ type: "EntriesApplied", term: raft.term, from, to: plainLogId(raft.log.idAt(through)), applyMs });\n',
        "",
      ],
    ],
    expectedFailure: /fold|follow/,
  },
  {
    name: "drops some events",
    file: "lib/events/stamp.ts",
    edits: [
      [
        "subscriber.next(stamped(event, source, ++seq,",
        "if (++seq % 97 !== 0) subscriber.next(stamped(event, source, seq,",
      ],
    ],
    circumstances: GAPS,
    expectedFailure: /gapless|folding/,
  },
  {
    name: "publishes some events twice",
    file: "lib/events/stamp.ts",
    edits: [
      [
        "subscriber.next(stamped(event, source, ++seq,",
        "for (let copies = ++seq % 97 === 0 ? 2 : 1; copies > 0; copies -= 1) subscriber.next(stamped(event, source, seq,",
      ],
    ],
    expectedFailure: /gapless/,
  },
  {
    name: "reports a role change when the role is the same",
    file: "lib/core/roles.ts",
    edits: [["if (from !== to) raft.emit(", "raft.emit("]],
    expectedFailure: /./,
  },
  {
    name: "shows metrics that are older than the current event",
    file: "lib/events/stream.ts",
    edits: [
      ["    this.turns.pipe(scan(foldTurn, fold)).subscribe(folds);\n", ""],
      [
        "    this.fold = fold;\n",
        "    this.turns.pipe(scan(foldTurn, fold)).subscribe(folds);\n    this.fold = fold;\n",
      ],
    ],
    expectedFailure: /./,
  },
  {
    name: "updates the metrics in the middle of a turn",
    file: "lib/events/stream.ts",
    edits: [
      [
        "    this.turns.pipe(scan(foldTurn, fold)).subscribe(folds);\n",
        "    this.turns.subscribe({ next: ({ events, at }) => events.forEach((event) => folds.next(foldTurn(fold, { events: [event], at }))), error: (fault) => folds.error(fault), complete: () => folds.complete() });\n",
      ],
    ],
    expectedFailure: /metrics are never torn/,
  },
  {
    name: "runs its job on old news of a lease",
    file: "lib/events/leadership.ts",
    edits: [["ready === null ? -Infinity : this.leaseDeadline(ready.term)", "Infinity"]],
    circumstances: BUSY_APPLICATIONS,
    expectedFailure: /a job starts only while the lease is valid/,
  },
  {
    name: "starts a slot without another look at its lease",
    file: "lib/store/jobs/on-schedule.ts",
    edits: [["check: () => lease.check(),", "check: () => undefined,"]],
    circumstances: BUSY_APPLICATIONS,
    expectedFailure: /a job starts only while the lease is valid/,
  },
  {
    name: "tells a successor to campaign before its own job has ended",
    file: "lib/node/isolate/worker-adapters.ts",
    edits: [['message.type === "timeoutNow"', "false"]],
    circumstances: {
      ...BUSY_APPLICATIONS,
      plan: {
        ...BUSY_APPLICATIONS.plan,
        link: { lossRate: 0, duplicateRate: 0, delayMs: [0, 0] },
        syncLatencyMs: [0, 0],
      },
    },
    expectedFailure: /jobs exclude each other/,
  },
  {
    name: "lets slow subscribers hold up answers and commands",
    file: "lib/events/pace.ts",
    edits: [["if (this.spentMs < PATIENCE_MS)", "if (true)"]],
    circumstances: { turns: 600, plan: { threadShare: 1, faults: ["slow subscriber"], faultGapMs: [0, 200] } },
    expectedFailure: /overtake slow listeners/,
  },
  {
    name: "accepts leadership while its application hangs",
    file: "lib/core/state.ts",
    edits: [["return reason === null && keepsUp && ", "return "]],
    circumstances: { ...BUSY_APPLICATIONS, plan: { ...BUSY_APPLICATIONS.plan, hasPriorities: true } },
    expectedFailure: /an unfit node declines leadership/,
  },
  {
    name: "loses entries when it merges unheard events",
    file: "lib/node/isolate/event-sender.ts",
    edits: [["first: older.first,", ""]],
    circumstances: BUSY_APPLICATIONS,
    expectedFailure: /follows from those before/,
  },
  {
    name: "forgets the incarnations of the outgoing voters in a joint configuration",
    file: "lib/core/reconfiguration.ts",
    edits: [["of [...configuration.voters, ...configuration.votersOutgoing])", "of configuration.voters)"]],
    circumstances: JOINT_CONFIGURATIONS,
    expectedFailure: /voters keep their incarnations/,
  },
  ...MISTAKE_MUTANTS,
  ...DISK_MUTANTS,
  ...STORE_MUTANTS,
  ...TIME_MUTANTS,
  ...EVENT_MUTANTS,
  ...COMPARISON_MUTANTS,
  ...PIPE_MUTANTS,
  ...OVERLOAD_MUTANTS,
  ...READ_MUTANTS,
];
