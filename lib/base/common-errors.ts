/** The errors that members and clients share. Import them from `errors.ts`. */
import type { LogIndex, Term } from "../core/entry.js";

/**
 * The base class of all error classes that `rxraft` exports. `instanceof` also recognises the errors of another copy of
 * the package, such as the copy in another bundle of a Next.js application.
 *
 * Calls that fail together may reject with the same error object.
 */
// eslint-disable-next-line @typescript-eslint/no-unsafe-declaration-merging -- `code` has a default on the prototype
export abstract class RaftError extends Error {
  /** The classes of rxraft set their names as string literals, because a minifier renames classes. */
  constructor(message?: string, options?: ErrorOptions) {
    super(message, options);
    if (this.name === "Error") Object.assign(this, { name: new.target.name });
  }
}

// Declared in an interface, so that a subclass may have a field, a getter, or neither.
// eslint-disable-next-line @typescript-eslint/no-unsafe-declaration-merging -- as above
export interface RaftError {
  /** The name of the class. */
  readonly name: string;
  /**
   * Identifies the class, for example `RAFT_TIMEOUT`. Unlike the message, the code is the same in every release. It is
   * `RAFT_ERROR` in a subclass of your own that sets none.
   */
  readonly code: string;
  /**
   * The HTTP status that fits this error, such as 409 for a refused action. After 500 and 504, the call may have taken
   * effect. It is not named `status` or `httpStatus`, because frameworks and programs use those names already.
   */
  readonly suggestedStatus: number;
}
Object.defineProperty(RaftError.prototype, "code", { value: "RAFT_ERROR", writable: true });

/**
 * The outcome of the command is unknown. The command may or may not take effect, so retry it only if it is idempotent.
 */
export class ProposalIndeterminateError extends RaftError {
  override readonly name = "ProposalIndeterminateError";
  override readonly code = "RAFT_PROPOSAL_INDETERMINATE";
  /** After a timeout: why the call made no progress, and what to do. */
  readonly diagnosis: string | null;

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
    {
      diagnosis,
      advice = "look at the state before you retry, or use a session",
      ...options
    }: ErrorOptions & { readonly diagnosis?: string | undefined; readonly advice?: string } = {},
  ) {
    super(
      `the proposal may or may not take effect (${reason}); ${advice}${diagnosis === undefined ? "" : `. Cause: ${diagnosis}`}`,
      options,
    );
    this.diagnosis = diagnosis ?? null;
  }
}

/**
 * A store refused an action: its reducer or transaction threw an exception, or the reducer returned no state. The action
 * is in the log, but did not change the state. `cause` is the exception.
 *
 * The exception of a bug, such as a `TypeError`, may quote any user's data. So `message` and `reason` then have a fixed text.
 *
 * `cause` is missing if the member has caught up from a snapshot, and so never ran the reducer for that action.
 */
export class ActionRefusedError extends RaftError {
  override readonly name = "ActionRefusedError";
  override readonly code = "RAFT_ACTION_REFUSED";

  /** @param by who has refused, for the message. */
  constructor(
    readonly reason: string,
    options?: ErrorOptions,
    by: "reducer" | "store" = "reducer",
  ) {
    super(`the ${by} refused the action: ${reason}`, options);
  }
}

/**
 * An action has taken effect, but the store's `result` function threw or returned no plain data. `cause` is the
 * exception. Don't dispatch the action again.
 */
export class ResultLostError extends RaftError {
  override readonly name = "ResultLostError";
  override readonly code = "RAFT_RESULT_LOST";

  /** @param reason takes the place of the message of `cause`. */
  constructor(
    readonly index: LogIndex,
    readonly term: Term,
    options: ErrorOptions = {},
    reason?: string,
  ) {
    const why =
      "cause" in options
        ? `\`result\` failed: ${reason ?? messageOf(options.cause)}`
        : "`result` failed or is missing on another node";
    super(`the action has taken effect, so don't dispatch it again; only its result is lost, because ${why}`, options);
  }
}

/**
 * A lock is no longer held. This is the reason of the lock's `signal`. If `dispatch` fails with this error, the action
 * had no effect.
 */
export class LockLostError extends RaftError {
  override readonly name = "LockLostError";
  override readonly code = "RAFT_LOCK_LOST";

  constructor(
    readonly lock: string,
    readonly reason: string,
    options?: ErrorOptions,
  ) {
    super(`the lock ${JSON.stringify(lock)} is no longer held: ${reason}`, options);
  }
}

/** The `key` of a `dispatch` was used for a different action before. The new action had no effect. */
export class KeyReusedError extends RaftError {
  override readonly name = "KeyReusedError";
  override readonly code = "RAFT_KEY_REUSED";

  constructor(readonly key: string) {
    super(`the key ${JSON.stringify(key)} belongs to a different action; give each action a key of its own`);
  }
}

/**
 * The members have refused a client. The call had no effect.
 * - `unauthorized`: they accept no credentials of the client.
 * - `forbidden`: the client's role or grant does not allow the call.
 */
export class AccessError extends RaftError {
  override readonly name = "AccessError";
  override readonly code = "RAFT_ACCESS";

  constructor(
    readonly reason: "unauthorized" | "forbidden",
    message: string,
  ) {
    super(message);
  }
}

/**
 * The log or a snapshot needs a newer version of the reducer or state machine than this node has. The node applies
 * nothing more, but still votes and stores entries. A call that fails with this error had no effect.
 *
 * Also thrown for data that a newer rxraft has written. Such data is left as it is. A node does not start with it in its
 * storage, unless it is only a command or the contents of a snapshot.
 */
export class OutdatedError extends RaftError {
  override readonly name = "OutdatedError";
  override readonly code = "RAFT_OUTDATED";

  /**
   * @param index the first entry that needs the newer version; null if a snapshot or a file needs it.
   * @param data names what a newer rxraft has written; null if the application is too old.
   */
  constructor(
    readonly version: number,
    readonly neededVersion: number,
    readonly index: LogIndex | null,
    readonly data: string | null = null,
  ) {
    const number = index === null ? "version" : "format"; // a file has a version, and an entry the cluster's format
    super(
      data !== null
        ? `${data} has ${number} ${neededVersion}, but this build reads up to ${number} ${version}; a newer rxraft wrote it, so keep the data, and upgrade rxraft here to at least that release`
        : `${index === null ? "the snapshot" : `entry ${index}`} needs version ${neededVersion} of the application, but this node has version ${version}, so it applies no more entries; restart it with the newer version, and use another node until then`,
    );
  }
}

/**
 * A limit was reached, for example `maxPendingProposals` or the `capacity` of `bufferEvents`, or writes arrive faster
 * than the cluster can answer them. A call that fails with this error had no effect.
 */
export class OverloadedError extends RaftError {
  override readonly name = "OverloadedError";
  override readonly code = "RAFT_OVERLOADED";
  /** When the call may be made again, if an overload or a limit of its rate has refused it. */
  declare readonly retryAfterMs?: number;

  /**
   * @param limit the limit that was reached; Infinity if only the leader knows the limit.
   * @param scope `member`: a queue of one member or client, which drains. `cluster`: a table that all members share.
   */
  constructor(
    readonly resource: string,
    readonly limit: number,
    advice = "retry later or raise the limit",
    readonly scope: "member" | "cluster" = "member",
  ) {
    super(
      limit === Infinity
        ? `${resource} is overloaded; retry later`
        : `the limit of ${limit} is reached (${resource}); ${advice}`,
    );
  }
}

/**
 * The encoded command is longer than `maxCommandBytes`. The command has no effect. A retry of the same command fails
 * too.
 *
 * If the command is much longer, the error's `bytes` may be less than its real size.
 */
export class CommandTooLargeError extends RaftError {
  override readonly name = "CommandTooLargeError";
  override readonly code = "RAFT_COMMAND_TOO_LARGE";

  /**
   * @param bytes the length of the encoded command.
   * @param isExact false if the encoding was given up, so that the command may be longer than `bytes`.
   */
  constructor(
    readonly bytes: number,
    readonly maxCommandBytes: number,
    isExact = true,
  ) {
    super(
      `the command has ${isExact ? "" : "at least "}${bytes} bytes, and maxCommandBytes allows ${maxCommandBytes}; split it, or raise maxCommandBytes on every node`,
    );
  }
}

/**
 * The call did not finish within its time limit. If `propose` fails with this error, the command will never take
 * effect.
 */
export class TimeoutError extends RaftError {
  override readonly name = "TimeoutError";
  override readonly code = "RAFT_TIMEOUT";
  /** Why the call made no progress, and what to do; null if the reason is unknown. */
  readonly diagnosis: string | null;

  constructor(
    readonly operation: string,
    readonly timeoutMs: number,
    { diagnosis, ...options }: ErrorOptions & { readonly diagnosis?: string | undefined } = {},
  ) {
    const reason = diagnosis === undefined ? "" : `: ${diagnosis}`;
    super(`${operation} did not finish within ${Math.ceil(timeoutMs)} ms${reason}`, options);
    this.diagnosis = diagnosis ?? null;
  }
}

/**
 * The node is not running: it has not started, is stopping, has stopped or has failed. A running follower also rejects
 * a call with this error if it forwarded the call to a leader that is stopping. `start()` rejects with this error if
 * `start()` or `stop()` has been called before.
 */
export class StoppedError extends RaftError {
  override readonly name = "StoppedError";
  override readonly code = "RAFT_STOPPED";

  constructor(
    readonly state: string,
    message = `the node is ${state}; only a running node takes commands and reads, so ${state === "not started" || state === "starting" ? "await its start first" : "use another node or open a new one"}`,
  ) {
    super(message);
  }
}

/**
 * A disk is full, or its quota is used up. The call had no effect. A running node keeps running, and takes commands
 * again as soon as there is space.
 */
export class StorageFullError extends RaftError {
  override readonly name = "StorageFullError";
  override readonly code = "RAFT_STORAGE_FULL";

  constructor(
    readonly reason: string,
    options?: ErrorOptions,
  ) {
    super(`out of disk space: ${reason}; free space or enlarge the volume, then retry`, options);
  }
}

/**
 * A transport can't start, for example because its port is in use, or a client gets no answer from a member. `cause`
 * holds the operating system's error, if there is one.
 */
export class TransportError extends RaftError {
  override readonly name = "TransportError";
  override readonly code = "RAFT_TRANSPORT";
}

/** Either a value can't be encoded because it is not plain data, or decoding failed. The call had no effect. */
export class EncodingError extends RaftError {
  override readonly name = "EncodingError";
  override readonly code = "RAFT_ENCODING";
}

/** One wrong option. */
export interface ConfigProblem {
  readonly option: string;
  readonly value: unknown;
  readonly allowed: string;
  /**
   * True if no option has this name. `allowed` then holds advice, such as a similar name. `value` is left undefined,
   * because a misspelled option may hold a secret, such as a token.
   */
  readonly isUnknown?: boolean;
}

/** One or more options are wrong. `problems` describes each of them. */
export class ConfigError extends RaftError {
  override readonly name = "ConfigError";
  override readonly code = "RAFT_CONFIG";

  constructor(readonly problems: readonly ConfigProblem[]) {
    super(`invalid options:\n${problems.map((problem) => `  ${describeProblem(problem)}`).join("\n")}`);
  }
}

/** Every class of this file, by its name. */
export const COMMON_ERRORS = {
  RaftError,
  ProposalIndeterminateError,
  ActionRefusedError,
  ResultLostError,
  LockLostError,
  KeyReusedError,
  AccessError,
  OutdatedError,
  OverloadedError,
  CommandTooLargeError,
  TimeoutError,
  StoppedError,
  StorageFullError,
  TransportError,
  EncodingError,
  ConfigError,
} as const;

recogniseAcrossCopies(COMMON_ERRORS);

defineHttpStatus([RaftError], () => 500);
defineHttpStatus([AccessError], ({ reason }) => (reason === "forbidden" ? 403 : 401));
defineHttpStatus([ActionRefusedError, LockLostError, KeyReusedError], () => 409);
defineHttpStatus([CommandTooLargeError], () => 413);
defineHttpStatus([OutdatedError, OverloadedError, StoppedError, TransportError], () => 503);
defineHttpStatus([ProposalIndeterminateError, TimeoutError], () => 504);
defineHttpStatus([StorageFullError], () => 507);

/** The status is on the prototype, so it is neither serialized nor compared. A program may assign one of its own. */
export function defineHttpStatus<Type extends { readonly prototype: RaftError }>(
  types: readonly Type[],
  statusOf: (error: Type["prototype"]) => number,
): void {
  for (const type of types)
    Object.defineProperty(type.prototype, "suggestedStatus", {
      get(this: RaftError): number {
        return statusOf(this);
      },
      set(this: RaftError, value: unknown): void {
        Object.defineProperty(this, "suggestedStatus", { value, writable: true, enumerable: true, configurable: true });
      },
      configurable: true,
    });
}

/**
 * Marks each class with a symbol that all copies of the package share, and lets `instanceof` look for this mark. An
 * application's subclass inherits the test but has no mark of its own, so it gets the ordinary `instanceof`.
 */
export function recogniseAcrossCopies(classes: Readonly<Record<string, { readonly prototype: object }>>): void {
  for (const [name, type] of Object.entries(classes)) {
    const mark = Symbol.for(`rxraft.${name}`);
    Object.defineProperty(type.prototype, mark, { value: true });
    Object.defineProperty(type, Symbol.hasInstance, {
      value(this: unknown, value: unknown): boolean {
        if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value);
        return typeof value === "object" && value !== null && mark in value;
      },
    });
  }
}

/** Returns one line of the message of a ConfigError. */
export function describeProblem({ option, value, allowed, isUnknown = false }: ConfigProblem): string {
  if (isUnknown) return `${option} is not an option; ${allowed}`;
  const isNumberAsText = typeof value === "string" && /^\d+(\.\d+)?$/.test(value) && allowed.includes("number");
  return `${option} is ${show(value)}; allowed: ${allowed}${isNumberAsText ? "; convert the text with Number()" : ""}`;
}

function show(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value);
  if (Array.isArray(value) && value.length <= 4 && value.every((item) => typeof item === "number"))
    return `[${value.join(", ")}]`;
  if (typeof value === "object" && value !== null)
    return Array.isArray(value) ? `an array of ${value.length}` : "an object";
  return typeof value === "function" ? "a function" : String(value);
}

/** Returns the message of an error or of an object such as `{ message }`, or the text of any other thrown value. */
export function messageOf(thrown: unknown): string {
  const { message, errors } = Object(thrown) as { readonly message?: unknown; readonly errors?: unknown };
  // When all addresses of a host fail, Node.js gives an AggregateError without a message.
  if (message === "" && Array.isArray(errors)) return errors.map(ownMessageOf).join("; ");
  return ownMessageOf(thrown);
}

function ownMessageOf(thrown: unknown): string {
  return textOf((thrown as Partial<Error> | null | undefined)?.message ?? thrown);
}

/** Like `String`, but also accepts a value for which `String` throws, such as an object without a prototype. */
export function textOf(value: unknown): string {
  try {
    return String(value);
  } catch {
    return "an object that can't be converted to text";
  }
}
