import type { LogId, LogIndex, NodeId } from "./entry.js";
import type { Problem } from "./problem.js";

/**
 * The kinds of event about locks, jobs and clients. The core emits none of them. None has the id of a claim or of a
 * client, a credential, a key or an action.
 */
export interface ApplicationEventBodies {
  // — Locks and schedules, on every member —
  /**
   * ⊞ Applied entries have changed the holders or the queues of locks. All members report the same `changes` for an
   * entry. A renewal is no change. A start, a snapshot or catching up reports none; after a crash, the last ones may come
   * again. More than 500 changes take several events.
   */
  LocksChanged: { readonly changes: readonly LockChange[] };
  /** The holder of a lock has stopped renewing it, so the entry at `index` has taken the lock away. */
  LockExpired: {
    readonly index: LogIndex;
    readonly name: string;
    readonly owner: string;
    readonly user: string | null;
    readonly token: number;
  };
  /** ⊞ Applied entries have changed the progress of schedules. The rules of `LocksChanged` apply to `changes`. */
  SlotsChanged: {
    readonly changes: readonly SlotChange[];
    /** The next slots of those changed schedules that this member has called `onSchedule` for. */
    readonly plans: readonly ScheduleSlot[];
  };
  /** ⊞ The sizes of the cluster's tables after the entry at `index`. Comes when one of them has changed. */
  TablesCounted: TableSizes & {
    readonly index: LogIndex;
    /**
     * True after a start or a snapshot, and while the member catches up. Locks and schedules have then changed without
     * `LocksChanged` or `SlotsChanged`.
     */
    readonly isLoaded: boolean;
  };
  /**
   * By this member's clock, `count` slots have not started a minute after their time: no process runs the schedule, or an
   * earlier run hangs. `slots` has the first 500. Comes whenever they change, also when none is left.
   */
  SlotsOverdue: { readonly count: number; readonly slots: readonly ScheduleSlot[] };

  // — Actions, timers and wills, on every member —
  /**
   * ⊞ The reducer or the transactions have refused `count` dispatched actions, in a batch that ends with the entry at
   * `index`. `store.transitions` has the actions and the reasons. A start or a snapshot reports none; after a crash, the
   * last ones may come again.
   */
  ActionsRefused: { readonly index: LogIndex; readonly count: number };
  /**
   * ⊞ The entry at `index` has fired `count` timers and wills. The store has refused `failed` of them, which are dropped;
   * `error` is the message of the first. A start, a snapshot or catching up reports none; after a crash, the last ones may
   * come again.
   */
  TimersFired: {
    readonly index: LogIndex;
    readonly count: number;
    readonly failed: number;
    /** The names of the first 500 refused ones, each cut to 256 characters. Missing if none was refused. */
    readonly failedNames?: readonly string[];
    readonly error: string | null;
  };
  /**
   * ⊞ The entry at `index` has found clients stopped or silent, so their wills fire. `clients` has their ids, which a
   * reducer knows as `client`.
   */
  ClientsGone: { readonly index: LogIndex; readonly clients: readonly number[] };

  // — Pipes —
  /**
   * A pipe that this process has called `pipeTransitions` for is in the log, and gets every transition after the entry at
   * `index`. Comes once for each call, also if the pipe has started long ago, and again after a reset.
   */
  PipeStarted: { readonly name: string; readonly index: LogIndex };
  /** ⊞ Where all pipes of the cluster stand. Every member reports it when it changes, at most once a second. */
  PipesMeasured: { readonly pipes: readonly PipeStatus[] };

  // — The clients of one member —
  /** ⊞ Remote stores have opened or closed their streams of the state. `streams` are open now. */
  StreamsChanged: { readonly streams: number; readonly changes: readonly StreamChange[] };
  /** ⊞ The member's HTTP handlers have denied requests, or calls of remote stores. */
  RequestsDenied: { readonly reason: Denial; readonly count: number };
  /** ⊞ The member has refused writes with an `OverloadedError`, because more arrive than it can answer in time. */
  WritesShed: { readonly count: number };
  /**
   * This member has handed out a whole backup: `saveBackup` has stored it, or `POST /backup` has sent its last byte. It
   * has a state of `bytes` through the entry `last`, as of `time`, in ms since 1970.
   */
  BackupTaken: { readonly last: LogId; readonly bytes: number; readonly time: number };

  // — Any store, of itself —
  /**
   * ⊞ Calls that this process has made have ended, at most 250 ms ago. Those that a stop ends are reported before the
   * events end, and on a node before `NodeStopped`. `totalMs` adds up their waiting times. `times` groups the calls
   * with similar times, and `ms` is the mean of a group. A limit with two significant digits, as in `ms <= 250`, never
   * splits a group.
   */
  CallsEnded: {
    readonly kind: "write" | "read";
    readonly outcome: CallOutcome;
    readonly count: number;
    readonly totalMs: number;
    readonly times: readonly { readonly ms: number; readonly count: number }[];
  };
  /** The store's `connection` has a new value, or a remote store has moved to another member. */
  ConnectionChanged: {
    readonly connection: "live" | "stale";
    /** While live: the URL that a remote store uses, or the id of a member's own node. */
    readonly member: NodeId | null;
    /** While stale: why. */
    readonly reason: string | null;
  };
  /** ⊞ This store has acquired or released locks, and now has `locksHeld`. Comes up to 50 ms after the first change. */
  OwnLocksChanged: { readonly locksHeld: number; readonly changes: readonly OwnLockChange[] };
  /** This store has lost a lock that it has not released, and now has `locksHeld`. */
  LockLost: { readonly name: string; readonly token: number; readonly reason: string; readonly locksHeld: number };
  /** This remote store counts as gone. Its retries don't repeat the event. */
  PresenceLost: {
    /** `silent`: its wills were not renewed in time, so they fire. `refused`: it could not dispatch `presence` again. */
    readonly cause: "silent" | "refused";
    /** The first 500 characters of the error; null if the store has noticed the loss afterwards. */
    readonly error: string | null;
  };
  /** A run of a job of `whileLeader`, `whileHolding` or `onSchedule` has begun in this process. */
  JobStarted: JobRun;
  /** Follows each `JobStarted` once, unless the node, the remote store or the process ends first. */
  JobEnded: JobRun & {
    /** `aborted`: the run was told to end, and has ended without an error of its own. */
    readonly outcome: "finished" | "failed" | "aborted";
    /** The first 500 characters of the message of what a failed job has thrown. */
    readonly error: string | null;
    readonly ms: number;
  };

  // — Errors and warnings —
  /**
   * ⊞ The `onError` of a job or of an HTTP handler has got `count` errors. A failed run is a `JobEnded` instead, and a lost
   * lock a `LockLost`. A handler's errors of 50 ms are one event for each subject.
   */
  ErrorReported: {
    readonly source: "job" | "opsHandler" | "storeHandler";
    /** The name of the job. For a handler, what has failed, such as `GET /status`, `allow`, `view` or `query orders`. */
    readonly subject: string;
    /** The `reason` of a `JobError`, such as `gaveUp`; otherwise null. */
    readonly reason: string | null;
    /**
     * For a job, the first 500 characters of the message. For a handler only the `name` of the latest error, because its
     * message may quote a credential or an action.
     */
    readonly error: string;
    readonly count: number;
  };
  /**
   * The member has emitted a process warning that has no kind of its own, such as `RXRAFT_SLOW_QUERY`. A warning of the
   * start follows `NodeStarted`.
   */
  WarningRaised: { readonly code: string; readonly message: string };
  /**
   * These are now the member's problems with this `code`; none if they have ended. It comes only for problems that no
   * other event shows, such as one that needs some time to pass. To see all problems, watch `metrics.problems`.
   */
  ProblemsReported: { readonly code: string; readonly problems: readonly Problem[] };
}

// A change has all that is needed to undo it.
/** One change of a lock, which has a holder and a queue. */
export interface LockChange {
  /** The entry that has made the change. */
  readonly index: LogIndex;
  readonly name: string;
  /** `released` and `expired` end the claim of a holder or of a waiting caller. */
  readonly change: "queued" | "granted" | "released" | "expired";
  /**
   * 0 for the holder, 1 for the first of the queue, and so on. For `granted`, it is 1 if the claim has waited,
   * otherwise 0.
   */
  readonly place: number;
  /** The id of a member, or the `name` of a remote store. */
  readonly owner: string;
  /** Null for a member, and for a client that has a role. */
  readonly user: string | null;
  /** The fencing token; null for a claim that waits. */
  readonly token: number | null;
  /** A renewal may raise it without an event. */
  readonly ttlMs: number;
}

/** One change of a schedule. `before` is null for a new schedule, and `after` for one that has made room for another. */
export interface SlotChange {
  /** The entry that has made the change. */
  readonly index: LogIndex;
  readonly name: string;
  readonly before: SlotProgress | null;
  readonly after: SlotProgress | null;
}

/** Where a schedule stands. Times are in ms since 1970. */
export interface SlotProgress {
  /** The slot that has started last; null before the first. */
  readonly lastSlot: number | null;
  /** The attempt at `lastSlot` that has not finished; 0 if the slot has finished. */
  readonly attempt: number;
  /** The log has it only for a schedule with `anywhere`. */
  readonly nextSlot: number | null;
}

/** A slot of the schedule `name`, in ms since 1970. */
export interface ScheduleSlot {
  readonly name: string;
  readonly slot: number;
}

/** The sizes of the tables that every member has beside the state. */
export interface TableSizes {
  /** The locks that somebody holds. */
  readonly locks: number;
  /** The holders of locks, and the callers that wait for one. */
  readonly claims: number;
  /** The schedules that the cluster remembers. */
  readonly schedules: number;
  /** The open sessions of members and clients. */
  readonly sessions: number;
  /** The idempotency keys that the cluster remembers. */
  readonly keys: number;
  /** The timers and wills that have not fired yet. */
  readonly timers: number;
  /** From 0 to 1: how near the claims, the schedules, the remote sessions, the keys or the timers are to their limit. */
  readonly fullness: number;
}

/** Where a pipe stands, by the progress that its holder has saved. */
export interface PipeStatus {
  readonly name: string;
  /** The pipe gets every transition after this entry. Null if it has not started; its numbers are then 0. */
  readonly startIndex: LogIndex | null;
  /** Why it has not started; otherwise null. Only the members that have called `pipeTransitions` list such a pipe. */
  readonly waitsFor: string | null;
  /** True if this member waits for its cluster, so the pipe may have started without its knowledge. */
  readonly isCatchingUp?: boolean;
  /** The transitions that it has still to deliver, and their size. */
  readonly backlog: number;
  readonly backlogBytes: number;
  /** The bound of the backlog. By default, new actions are refused at three quarters of it. */
  readonly maxBacklogBytes: number;
  /** The age of the oldest action in the backlog, by this member's clock; 0 if there is none. */
  readonly ageMs: number;
  /** The transitions that were dropped since its start. */
  readonly missed: number;
  /** The `id` of the next value that it has to deliver. Missing if there is none. */
  readonly nextId?: string;
  /** The consumer's latest error on this member. Missing once the pipe has moved on. */
  readonly error?: string;
}

/** A stream of a remote store. */
export interface StreamChange {
  readonly change: "opened" | "closed";
  /** A hash that is the same on every member. */
  readonly client: string;
  /** The `name` of the remote store. */
  readonly owner: string;
  /** Null for a client that has a role. */
  readonly user: string | null;
}

/** Why a request was denied, as the `code` of its response. */
export type Denial = "unauthorized" | "forbidden" | "host_not_allowed" | "cross_origin";

export type CallKind = "write" | "read";

/**
 * - `done`: the write has taken effect, or the read has its answer.
 * - `refused`: by the application's rules, with an `ActionRefusedError`, `AccessError` or `KeyReusedError`.
 * - `failed`: with any other error, and without effect.
 * - `unknown`: with a `ProposalIndeterminateError`, so the write may take effect.
 */
export type CallOutcome = "done" | "refused" | "failed" | "unknown";

/** A change of a lock that this store holds. */
export interface OwnLockChange {
  readonly change: "granted" | "released";
  readonly name: string;
  readonly token: number;
  /** The time from the call until the lock was acquired. */
  readonly waitedMs: number;
}

/** One call of a job. */
export interface JobRun {
  /** The name of the schedule or of the lock, or the option `name` of `whileLeader`. */
  readonly name: string;
  /** The slot of a schedule, in ms since 1970; null for another job. */
  readonly slot: number | null;
  /**
   * From 1. For a schedule, it counts the attempts at the slot. For another job, it is one more than the number of runs
   * that have failed in a row.
   */
  readonly attempt: number;
  /** The fencing token. */
  readonly token: number;
}
