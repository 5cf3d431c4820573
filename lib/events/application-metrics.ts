import type { ApplicationEventBodies, Denial, PipeStatus, TableSizes } from "../core/application-events.js";
import { NO_OWN_METRICS, OWN_RULES, type OwnMetrics, type Rules } from "./own-metrics.js";

/** The numbers of a member's locks, jobs and clients. The counters begin at 0 when the node is created. */
export interface ApplicationMetrics extends OwnMetrics, TableSizes {
  /** The locks that were granted in the whole cluster. Entries that this node replays or catches up on don't count. */
  readonly locksGranted: number;
  /** The locks whose holder has stopped renewing them, counted like `locksGranted`. */
  readonly locksExpired: number;
  /** The timers and wills that have fired, counted like `locksGranted`. */
  readonly timersFired: number;
  /** Those of `timersFired` that the store has refused. */
  readonly timersFailed: number;
  /** Dispatched actions that were refused in the whole cluster. Entries that this node replays don't count. */
  readonly actionsRefused: number;
  /** The number of schedules that are overdue (`SlotsOverdue`). */
  readonly overdueSlots: number;
  /** Where each pipe stands. Missing until there is a pipe. */
  readonly pipes?: readonly PipeStatus[];
  /** The open streams of this member's clients. */
  readonly streams: number;
  /** The requests and calls that this member's handlers have denied, for each reason. */
  readonly requestsDenied: Readonly<Record<Denial, number>>;
  /** The writes that this member has refused because of an overload. */
  readonly writesShed: number;
  /** When this node took its latest backup, in ms since 1970. Missing until its first backup since its start. */
  readonly lastBackupTime?: number;
}

export const NO_APPLICATION_METRICS: ApplicationMetrics = Object.freeze({
  ...NO_OWN_METRICS,
  locks: 0,
  claims: 0,
  schedules: 0,
  sessions: 0,
  keys: 0,
  timers: 0,
  fullness: 0,
  locksGranted: 0,
  locksExpired: 0,
  timersFired: 0,
  timersFailed: 0,
  actionsRefused: 0,
  overdueSlots: 0,
  writesShed: 0,
  streams: 0,
  requestsDenied: Object.freeze({ unauthorized: 0, forbidden: 0, host_not_allowed: 0, cross_origin: 0 }),
});

export const APPLICATION_RULES: Rules<ApplicationMetrics, Exclude<keyof ApplicationEventBodies, "ProblemsReported">> = {
  ...OWN_RULES,
  LocksChanged: ({ locksGranted }, { changes }) => ({
    locksGranted: changes.reduce((sum, { change }) => (change === "granted" ? sum + 1 : sum), locksGranted),
  }),
  LockExpired: ({ locksExpired }) => ({ locksExpired: locksExpired + 1 }),
  SlotsChanged: () => ({}),
  TablesCounted: (_, { locks, claims, schedules, sessions, keys, timers, fullness }) => ({
    locks,
    claims,
    schedules,
    sessions,
    keys,
    timers,
    fullness,
  }),
  SlotsOverdue: (_, { count }) => ({ overdueSlots: count }),
  ActionsRefused: ({ actionsRefused }, { count }) => ({ actionsRefused: actionsRefused + count }),
  TimersFired: ({ timersFired, timersFailed }, { count, failed }) => ({
    timersFired: timersFired + count,
    timersFailed: timersFailed + failed,
  }),
  ClientsGone: () => ({}),
  PipeStarted: () => ({}),
  PipesMeasured: (_, { pipes }) => ({ pipes: Object.freeze(pipes.map((pipe) => Object.freeze({ ...pipe }))) }),
  WarningRaised: () => ({}),
  StreamsChanged: (_, { streams }) => ({ streams }),
  RequestsDenied: ({ requestsDenied }, { reason, count }) => ({
    requestsDenied: Object.freeze({ ...requestsDenied, [reason]: (requestsDenied[reason] ?? 0) + count }),
  }),
  WritesShed: ({ writesShed }, { count }) => ({ writesShed: writesShed + count }),
  BackupTaken: (_, { time }) => ({ lastBackupTime: time }),
};

/** What ends with the node. No event can follow `NodeStopped` to say so. */
export const AFTER_THE_END: Partial<ApplicationMetrics> = { connection: "stale", locksHeld: 0, streams: 0 };

/** Returns the same object if no number changes. */
export function withNumbers(metrics: ApplicationMetrics, numbers: Partial<ApplicationMetrics>): ApplicationMetrics {
  let name: keyof ApplicationMetrics;
  for (name in numbers) if (numbers[name] !== metrics[name]) return Object.freeze({ ...metrics, ...numbers });
  return metrics;
}
