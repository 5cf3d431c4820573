import type { Circumstances, Mutant } from "./mutants.js";

/** Stores with timers and wills, on fair clocks. */
const TIMERS: Circumstances = {
  turns: 600,
  plan: {
    workload: "store",
    hasTimers: true,
    hasQueries: false,
    clockRates: [1],
    clockJumpMs: [0, 0],
    timeoutFactors: [1],
    faults: ["delay spike"],
    faultGapMs: [0, 1500],
    operations: [],
    hasSchedules: false,
    hasWrongReducer: false,
    hasRollouts: false,
    threadShare: 1,
    node: { electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600, heartbeatIntervalMs: 100 },
  },
};

/** Mistakes with the time, timers and wills. */
export const TIME_MUTANTS: readonly Mutant[] = [
  {
    name: "keeps a timer that has fired",
    file: "lib/store/coordination/timer-table.ts",
    edits: [["this.put(timer.name, undefined);", ""]],
    circumstances: TIMERS,
    expectedFailure: /a timer fires once/,
  },
  {
    name: "drops a timer that meets a bug",
    file: "lib/store/reducer/reducer-state.ts",
    edits: [['return kindOfException(error) !== "refusal";', "return false;"]],
    circumstances: TIMERS,
    expectedFailure: /a timer fires once, unless it is refused on purpose or cancelled/,
  },
  {
    name: "fires the timers of the next second too",
    file: "lib/store/coordination/timer-table.ts",
    edits: [["row.time > now", "row.time > now + 1000"]],
    circumstances: TIMERS,
    expectedFailure: /a timer never fires early/,
  },
  {
    name: "fires timers at its own time, not at that of the log",
    file: "lib/store/sessions/session-machine.ts",
    edits: [
      [
        "this.machine.apply(judged.entries)",
        "this.machine.apply(judged.entries.map((e) => e.firing && this.stamps?.isKnown ? { ...e, entryContext: { ...e.entryContext, now: Math.max(e.entryContext.now, this.stamps.next().clusterTime - 20) } } : e))",
      ],
    ],
    circumstances: TIMERS,
    expectedFailure: /timers fire alike on all members/,
  },
  {
    name: "forgets its timers when it restores a snapshot",
    file: "lib/store/reducer/state-snapshots.ts",
    edits: [["timers.restore(head.timers ?? []);", ""]],
    circumstances: {
      turns: 500,
      plan: { ...TIMERS.plan, faults: ["crash"], operations: ["snapshot"], operationGapMs: [50, 300] },
    },
    expectedFailure: /all replicas have equal tables/,
  },
  {
    name: "renews no will",
    file: "lib/store/sessions/judged-batch.ts",
    edits: [["table.keepAlive(session, 0, index, secret ?? undefined)", "table.keepAlive(session, 0, index)"]],
    circumstances: TIMERS,
    expectedFailure: /no will of a client that stays in touch fires/,
  },
  {
    name: "ends an idle session that has wills",
    file: "lib/store/sessions/table-watch.ts",
    edits: [["!isKeptByWills(session)", "true"]],
    circumstances: {
      ...TIMERS,
      plan: { ...TIMERS.plan, sessions: { sessionTimeoutMs: 500, maxSessions: 1000, maxResultsPerSession: 1000 } },
    },
    expectedFailure: /no will of a client that stays in touch fires/,
  },
  {
    name: "takes the time from the leader's clock",
    file: "lib/node/engine/clock-poll.ts",
    edits: [["this.clocks.get(id)?.offsetMs ?? unknown", "this.clocks.get(core.id)?.offsetMs ?? unknown"]],
    circumstances: TIMERS,
    expectedFailure: /one wrong clock does not move/,
  },
  {
    name: "leaves the timers to a busy leader",
    file: "lib/store/coordination/firing.ts",
    edits: [["at : at + TAKE_OVER_MS", "at : Infinity"]],
    circumstances: TIMERS,
    expectedFailure: /a busy leader delays no timer/,
  },
  {
    name: "leaves the expiry of claims to a busy leader",
    file: "lib/store/coordination/countdown.ts",
    edits: [["Infinity : TAKE_OVER_MS", "Infinity : Infinity"]],
    circumstances: TIMERS,
    expectedFailure: /a busy leader delays no timer and no expiry/,
  },
];
