import type { EventBodies } from "../core/events.js";

/** What a store, remote or not, knows of itself. The counters begin at 0 when it is opened. */
export interface OwnMetrics {
  /** `live` while the store's state follows the cluster. It stays `stale` on a node without a store. */
  readonly connection: "live" | "stale";
  /** The locks that this store holds, as of 50 ms ago at most. */
  readonly locksHeld: number;
  /** The locks that this store has lost (`LockLost`). */
  readonly locksLost: number;
  /** The runs of this process's jobs that have started. */
  readonly jobsStarted: number;
  /** The runs of this process's jobs that have finished. */
  readonly jobsFinished: number;
  /** The runs of this process's jobs that have failed. */
  readonly jobsFailed: number;
  /** This process's writes and reads that have ended (`CallsEnded`). */
  readonly calls: { readonly write: CallTotals; readonly read: CallTotals };
}

/** The sums of `CallsEnded` for one kind of call. */
export interface CallTotals {
  /** The writes that have taken effect, or the reads that were answered. */
  readonly done: number;
  /** The calls that the application's rules have refused. */
  readonly refused: number;
  /** The other calls that have had no effect. */
  readonly failed: number;
  /** The writes that may or may not take effect. */
  readonly unknown: number;
  /** The sum of the waiting times of all these calls. */
  readonly totalMs: number;
  /** For each of these limits: how many calls were done or refused within that time. */
  readonly answeredWithinMs: Readonly<Record<1 | 5 | 10 | 25 | 50 | 100 | 250 | 500 | 1000 | 2500 | 5000, number>>;
}

const NO_CALLS: CallTotals = Object.freeze({
  done: 0,
  refused: 0,
  failed: 0,
  unknown: 0,
  totalMs: 0,
  answeredWithinMs: Object.freeze({
    1: 0,
    5: 0,
    10: 0,
    25: 0,
    50: 0,
    100: 0,
    250: 0,
    500: 0,
    1000: 0,
    2500: 0,
    5000: 0,
  }),
});

export const NO_OWN_METRICS: OwnMetrics = {
  connection: "stale",
  locksHeld: 0,
  locksLost: 0,
  jobsStarted: 0,
  jobsFinished: 0,
  jobsFailed: 0,
  calls: Object.freeze({ write: NO_CALLS, read: NO_CALLS }),
};

/** For each kind of event: returns the numbers that it changes. Totals are set, never added up, so they can't drift. */
export type Rules<M, K extends keyof EventBodies> = {
  readonly [T in K]: (metrics: M, event: EventBodies[T]) => Partial<M>;
};

export type OwnKind =
  | "CallsEnded"
  | "ConnectionChanged"
  | "OwnLocksChanged"
  | "LockLost"
  | "PresenceLost"
  | "JobStarted"
  | "JobEnded"
  | "ErrorReported";

/** The fold of a node and that of a remote store share these rules. */
export const OWN_RULES: Rules<OwnMetrics, OwnKind> = {
  CallsEnded: ({ calls }, event) => ({
    calls: Object.freeze({ ...calls, [event.kind]: withCalls(calls[event.kind], event) }),
  }),
  ConnectionChanged: (_, { connection }) => ({ connection }),
  OwnLocksChanged: (_, { locksHeld }) => ({ locksHeld }),
  LockLost: ({ locksLost }, { locksHeld }) => ({ locksHeld, locksLost: locksLost + 1 }),
  PresenceLost: () => ({}),
  JobStarted: ({ jobsStarted }) => ({ jobsStarted: jobsStarted + 1 }),
  JobEnded: ({ jobsFinished, jobsFailed }, { outcome }) => ({
    jobsFinished: jobsFinished + Number(outcome === "finished"),
    jobsFailed: jobsFailed + Number(outcome === "failed"),
  }),
  ErrorReported: () => ({}),
};

function withCalls(totals: CallTotals, { outcome, count, totalMs, times }: EventBodies["CallsEnded"]): CallTotals {
  const answered = outcome === "done" || outcome === "refused" ? times : [];
  const within = { ...totals.answeredWithinMs };
  for (const limitMs of Object.keys(within).map(Number) as (keyof typeof within)[])
    for (const group of answered) if (group.ms <= limitMs) within[limitMs] += group.count;
  const sums = { [outcome]: totals[outcome] + count, totalMs: totals.totalMs + totalMs };
  return Object.freeze({ ...totals, ...sums, answeredWithinMs: Object.freeze(within) });
}
