/** The errors of nodes and jobs. They have a file of their own, so that a page's bundle lacks them. Import them from `errors.ts`. */
import type { Configuration } from "../core/configuration.js";
import type { LogIndex, NodeId } from "../core/entry.js";
import { COMMON_ERRORS, defineHttpStatus, messageOf, RaftError, recogniseAcrossCopies } from "./common-errors.js";

/**
 * This node is not the leader, or could not get an answer from the leader. The call had no effect. Retry on the node
 * `leaderId`. If `leaderId` is null, retry shortly.
 */
export class NotLeaderError extends RaftError {
  override readonly name = "NotLeaderError";
  override readonly code = "RAFT_NOT_LEADER";

  constructor(
    readonly leaderId: NodeId | null,
    readonly leaderAddress: string | null,
    message = leaderId === null
      ? "no leader is known at the moment; retry shortly"
      : `this node is not the leader; ask ${leaderId}${leaderAddress ? ` at ${leaderAddress}` : ""}`,
  ) {
    super(message);
  }
}

/** The command did not take effect and never will. A retry is safe. */
export class ProposalRejectedError extends RaftError {
  override readonly name = "ProposalRejectedError";
  override readonly code = "RAFT_PROPOSAL_REJECTED";

  constructor(
    readonly reason: string,
    advice = "it is safe to retry",
  ) {
    super(`the proposal did not take effect (${reason}); ${advice}`);
  }
}

/** The command's session has expired, was closed or never existed. The command did not take effect. */
export class SessionExpiredError extends RaftError {
  override readonly name = "SessionExpiredError";
  override readonly code = "RAFT_SESSION_EXPIRED";

  constructor(
    readonly session: LogIndex,
    readonly reason: "expired" | "closed" = "expired",
    message = `session ${session} ${reason === "closed" ? "is closed" : "has expired"}, so the command did not take effect; open a new session and propose it there`,
  ) {
    super(message);
  }
}

/**
 * A job could not run as planned. The job's `onError` receives this error. A slot is one scheduled run of a job.
 * - `stuck`: the previous run keeps running although its signal has aborted, so the next run can't start or the job
 *   can't stop. Or a scheduled run has kept the next slot waiting for a minute.
 * - `badResult`: the job of `whileLeader` has returned a value that can't end its work. The job does not run again.
 * - `skipped`: slots were skipped because they were overdue by more than `catchUpMs`.
 * - `gaveUp`: a slot has used up its `maxAttempts`.
 * - `unrecorded`: the node could not record in the log that a slot has finished, so the slot may run again.
 * - `clock`: a clock is or was wrong. The log records a slot as finished, but by this node's clock that slot is still
 *   more than a minute in the future. The schedule waits until the clock reaches the following slot.
 * - `doubtful`: the expression of the schedule has no time in the future.
 */
export class JobError extends RaftError {
  override readonly name = "JobError";
  override readonly code = "RAFT_JOB";

  constructor(
    readonly reason: "stuck" | "badResult" | "skipped" | "gaveUp" | "unrecorded" | "clock" | "doubtful",
    message: string,
  ) {
    super(message);
  }
}

/**
 * A majority has another state than this node, or its log has led to another state than before its restart. It refuses
 * the call or the start, which had no effect. A strict test cluster fails with this error, too.
 */
export class DivergedError extends RaftError {
  override readonly name = "DivergedError";
  override readonly code = "RAFT_DIVERGED";
}

/**
 * An operation of the storage failed, or the log no longer has the requested entries. After a failed write to the log,
 * the storage accepts no more writes, and the node stops. Remove the cause of the failure, then start a new node with
 * the same data.
 *
 * If `operation` is `"propose"`, a stalled disk has made the node refuse a command. That command has no effect.
 */
export class StorageError extends RaftError {
  override readonly name = "StorageError";
  override readonly code = "RAFT_STORAGE";

  constructor(
    readonly operation: string,
    message: string,
    options?: ErrorOptions,
  ) {
    super(`${operation}: ${message}`, options);
  }
}

/**
 * The storage can't read data that it had reported as durable: the data is damaged.
 * The storage neither skips nor repairs such data. If the error comes from `FileStorage`, its message says what to
 * do.
 */
export class CorruptLogError extends RaftError {
  override readonly name = "CorruptLogError";
  override readonly code = "RAFT_CORRUPT_LOG";

  constructor(
    readonly where: string,
    readonly index: LogIndex | null,
    message: string,
  ) {
    super(`${where}${index === null ? "" : ` at index ${index}`}: ${message}`);
  }
}

/**
 * A membership change was refused, or its outcome is unknown. `current` is the configuration in force.
 *
 * - `refused`: nothing was appended to the log. Correct the problem that `reason` describes, then try again.
 * - `indeterminate`: the call ended before the outcome was known, because its time limit passed, the leader lost its
 *   leadership, or the node stopped. The change may still take effect. Check the membership before you retry.
 *   Or retry with the option `expected`: the leader then refuses the retry if the configuration has already changed.
 */
export class MembershipChangeError extends RaftError {
  override readonly name = "MembershipChangeError";
  override readonly code = "RAFT_MEMBERSHIP_CHANGE";

  constructor(
    readonly reason: string,
    readonly current: Configuration,
    readonly outcome: "refused" | "indeterminate" = "refused",
  ) {
    super(
      outcome === "refused"
        ? `membership change refused: ${reason}`
        : `the membership change may or may not take effect: ${reason}`,
    );
  }
}

/**
 * Leadership was not transferred as asked.
 *
 * - `refused`: the transfer did not begin.
 * - `aborted`, `timedOut`: the transfer ended before the target became the leader. The target may still win an election
 * if the leader has already told it to campaign.
 */
export class TransferError extends RaftError {
  override readonly name = "TransferError";
  override readonly code = "RAFT_TRANSFER";

  constructor(
    readonly outcome: "refused" | "aborted" | "timedOut",
    readonly reason: string,
  ) {
    const fallback =
      outcome === "timedOut" ? "the target did not take over in time; check that it is up and has caught up" : outcome;
    super(`leadership was not transferred (${reason === "" ? fallback : reason})`);
  }
}

/** The node failed and has stopped. `cause` is the reason, which the `FatalErrorRaised` event reports too. */
export class FatalError extends RaftError {
  override readonly name = "FatalError";
  override readonly code = "RAFT_FATAL";

  constructor(
    readonly operation: string,
    options: ErrorOptions,
  ) {
    const { cause } = options;
    super(`${operation} failed: ${messageOf(cause)}. The node has stopped and acknowledges nothing more`, options);
  }
}

const NODE_ERRORS = {
  NotLeaderError,
  ProposalRejectedError,
  SessionExpiredError,
  JobError,
  DivergedError,
  StorageError,
  CorruptLogError,
  MembershipChangeError,
  TransferError,
  FatalError,
} as const;

recogniseAcrossCopies(NODE_ERRORS);

defineHttpStatus([TransferError], () => 409);
defineHttpStatus([MembershipChangeError], ({ outcome }) => (outcome === "refused" ? 409 : 504));
defineHttpStatus([NotLeaderError, ProposalRejectedError, SessionExpiredError, DivergedError], () => 503);
defineHttpStatus([StorageError], ({ operation }) => (operation === "propose" ? 503 : 500));

/** Every class of error, by its name. */
export const ERROR_CLASSES = { ...COMMON_ERRORS, ...NODE_ERRORS } as const;
