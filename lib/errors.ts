import type { Configuration } from "./core/configuration.js";
import type { LogIndex, NodeId } from "./core/entry.js";

/** The base class of all error classes that `rxraft` exports. */
export abstract class RaftError extends Error {
  /** Each class spells out its name, because a minifier renames classes. */
  abstract override readonly name: string;
}

/**
 * This node is not the leader, or could not get an answer from the leader. The call had no effect. Retry on the node
 * `leaderId`. If `leaderId` is null, retry shortly.
 */
export class NotLeaderError extends RaftError {
  override readonly name = "NotLeaderError";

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

/**
 * The outcome of the command is unknown. The command may or may not take effect, so retry it only if it is idempotent.
 */
export class ProposalIndeterminateError extends RaftError {
  override readonly name = "ProposalIndeterminateError";

  constructor(
    readonly reason:
      | "timeout"
      | "aborted"
      | "stopped"
      | "fatalError"
      | "connectionLost"
      | "leadershipLost"
      | "sessionExpired"
      | "resultLost",
    options?: ErrorOptions,
  ) {
    super(
      `the proposal may or may not take effect (${reason}); look at the state before you retry, or use a session`,
      options,
    );
  }
}

/** The command did not take effect and never will. A retry is safe. */
export class ProposalRejectedError extends RaftError {
  override readonly name = "ProposalRejectedError";

  constructor(readonly reason: string) {
    super(`the proposal did not take effect (${reason}); it is safe to retry`);
  }
}

/** The command's session has expired, was closed or never existed. The command did not take effect. */
export class SessionExpiredError extends RaftError {
  override readonly name = "SessionExpiredError";

  constructor(
    readonly session: LogIndex,
    readonly reason: "expired" | "closed" = "expired",
  ) {
    super(
      `session ${session} ${reason === "closed" ? "is closed" : "has expired"}, so the command did not take effect; open a new session and propose it there`,
    );
  }
}

/**
 * The reducer of a replicated store refused an action by throwing an exception, or returned no state. The action is in
 * the log, but did not change the state.
 */
export class ActionRefusedError extends RaftError {
  override readonly name = "ActionRefusedError";

  constructor(readonly reason: string) {
    super(`the reducer refused the action: ${reason}`);
  }
}

/**
 * The log or a snapshot needs a newer version of the reducer or state machine than this node has. The node applies
 * nothing more, but still votes and stores entries. A call that fails with this error had no effect.
 */
export class OutdatedError extends RaftError {
  override readonly name = "OutdatedError";

  /** @param index the first entry that needs the newer version; null if a snapshot needs it. */
  constructor(
    readonly version: number,
    readonly neededVersion: number,
    readonly index: LogIndex | null,
  ) {
    super(
      `${index === null ? "the snapshot" : `entry ${index}`} needs version ${neededVersion} of the application, but this node has version ${version}, so it only votes; restart it with the newer version, and use another node until then`,
    );
  }
}

/**
 * A limit was reached, for example `maxPendingProposals` or the `capacity` of `bufferEvents`. A call that fails with
 * this error had no effect.
 */
export class OverloadedError extends RaftError {
  override readonly name = "OverloadedError";

  /** @param limit the limit that was reached; Infinity if only the leader knows the limit. */
  constructor(
    readonly resource: string,
    readonly limit: number,
  ) {
    super(
      limit === Infinity
        ? `${resource} is overloaded; retry later`
        : `the limit of ${limit} is reached (${resource}); retry later or raise the limit`,
    );
  }
}

/**
 * The encoded command is longer than `maxCommandBytes`. The command has no effect. A retry of the same command fails
 * too.
 */
export class CommandTooLargeError extends RaftError {
  override readonly name = "CommandTooLargeError";

  /** @param bytes the length of the encoded command. */
  constructor(
    readonly bytes: number,
    readonly maxCommandBytes: number,
  ) {
    super(
      `the command has ${bytes} bytes, and maxCommandBytes allows ${maxCommandBytes}; split it, or raise maxCommandBytes on every node`,
    );
  }
}

/**
 * The call did not finish within its time limit. A command whose `propose` fails with this error never takes effect.
 */
export class TimeoutError extends RaftError {
  override readonly name = "TimeoutError";

  constructor(
    readonly operation: string,
    readonly timeoutMs: number,
    options?: ErrorOptions,
  ) {
    super(`${operation} did not finish within ${timeoutMs} ms`, options);
  }
}

/**
 * The node is not running: it has not started, is stopping, has stopped or has failed. For a forwarded call, the error
 * may refer to the leader. `start()` also rejects with this error if the node was started or stopped before.
 */
export class StoppedError extends RaftError {
  override readonly name = "StoppedError";

  constructor(
    readonly state: string,
    message = `the node is ${state}; only a running node takes commands and reads`,
  ) {
    super(message);
  }
}

/**
 * An operation of the storage failed, or the log no longer has the requested entries. After a failed write to the log,
 * the storage accepts no more writes, and the node stops. Remove the cause of the failure, then start a new node with
 * the same data.
 */
export class StorageError extends RaftError {
  override readonly name = "StorageError";

  constructor(
    readonly operation: string,
    message: string,
    options?: ErrorOptions,
  ) {
    super(`${operation}: ${message}`, options);
  }
}

/**
 * Data that was acknowledged can't be read back. The storage neither skips nor repairs damaged data. The message says
 * how the node gets its data back from the leader.
 */
export class CorruptLogError extends RaftError {
  override readonly name = "CorruptLogError";

  constructor(
    readonly where: string,
    readonly index: LogIndex | null,
    message: string,
  ) {
    super(`${where}${index === null ? "" : ` at index ${index}`}: ${message}`);
  }
}

/** One wrong option. */
export interface ConfigProblem {
  readonly option: string;
  readonly value: unknown;
  readonly allowed: string;
}

/** One or more options are wrong. `problems` describes each of them. */
export class ConfigError extends RaftError {
  override readonly name = "ConfigError";

  constructor(readonly problems: readonly ConfigProblem[]) {
    super(
      `invalid options:\n${problems.map((p) => `  ${p.option} is ${show(p.value)}; allowed: ${p.allowed}`).join("\n")}`,
    );
  }
}

/**
 * A membership change was refused, or its outcome is unknown. `current` is the configuration in force.
 *
 * - `refused`: nothing was appended to the log. Correct the problem that `reason` describes, then try again.
 * - `indeterminate`: the call ended before the outcome was known, because its time limit passed, the leader lost its
 *   leadership, or the node stopped. The change may still take effect. Check the membership before you try again, or
 *   pass the option `expected`: the leader then refuses the change if the configuration is no longer the one that you
 *   saw.
 */
export class MembershipChangeError extends RaftError {
  override readonly name = "MembershipChangeError";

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

  constructor(
    readonly outcome: "refused" | "aborted" | "timedOut",
    readonly reason: string,
  ) {
    super(`leadership was not transferred (${reason === "" ? outcome : reason})`);
  }
}

/** The node failed and has stopped. `cause` is the reason. The `FatalErrorRaised` event has the same reason. */
export class FatalError extends RaftError {
  override readonly name = "FatalError";

  constructor(
    readonly operation: string,
    options: ErrorOptions,
  ) {
    const { cause } = options;
    super(
      `${operation} failed: ${cause instanceof Error ? cause.message : String(cause)}. The node has stopped and acknowledges nothing more`,
      options,
    );
  }
}

function show(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value);
  if (typeof value === "object" && value !== null)
    return Array.isArray(value) ? `an array of ${value.length}` : "an object";
  return String(value);
}
