import type { LogIndex, Term } from "../core/entry.js";
import { scheduleLimit } from "./calendar.js";
import { refuseUnknownOptions } from "./check.js";
import { ConfigError, StoppedError, TimeoutError } from "./errors.js";
import type { CallSignal, Clock } from "./ports.js";

/**
 * A call that settles once: the first `resolve` or `reject` counts, and later ones do nothing. The call has no timer:
 * its owner must end it when the `deadline` has passed.
 */
export class PendingCall<T> {
  isDone = false;
  private madePromise: Promise<T> | null = null;
  private resolvePromise: ((value: never) => void) | null = null;
  private rejectPromise: ((error: unknown) => void) | null = null;
  private stopListening: (() => void) | null = null;
  private release: (() => void) | null = null;

  constructor(
    public startedAt: number,
    readonly timeoutMs: number,
  ) {}

  /** The time at which the call times out, in monotonic ms. */
  get deadline(): number {
    return this.startedAt + this.timeoutMs;
  }

  /** The promise is created on first use. A batch of commands never uses it, because it has many callers. */
  get promise(): Promise<T> {
    this.madePromise ??= new Promise((resolve, reject) => {
      this.resolvePromise = resolve;
      this.rejectPromise = reject;
    });
    return this.madePromise;
  }

  /** Calls `onAbort` if the signal aborts before the call is settled. */
  watch(signal: CallSignal, onAbort: () => void): void {
    this.stopListening = listen(signal, onAbort);
  }

  /**
   * Calls `release` once the call is settled, so that the owner can remove the call from its tables. Calling `whenDone`
   * again replaces the previous callback.
   */
  whenDone(release: (() => void) | null): void {
    this.release = release;
  }

  resolve(value: T): void {
    if (this.isDone) return;
    this.finish();
    if (this.resolvePromise === null) this.madePromise = Promise.resolve(value);
    else this.resolvePromise(value as never);
  }

  reject(error: unknown): void {
    if (this.isDone) return;
    this.finish();
    if (this.rejectPromise === null) this.madePromise = Promise.reject(error as Error);
    else this.rejectPromise(error);
  }

  protected finish(): void {
    this.isDone = true;
    this.stopListening?.();
    this.stopListening = null;
    this.release?.();
    this.release = null;
  }
}

/** For each signal: its callbacks, and the single `abort` listener (`notify`) that calls them all. */
const SHARED_LISTENERS = new WeakMap<
  CallSignal,
  { readonly callbacks: Set<() => void>; readonly notify: () => void }
>();

/**
 * Calls `onAbort` when the signal aborts, and returns a function that stops listening. All callbacks for one
 * `AbortSignal` share a single listener, because Node.js scans a signal's whole listener list on each
 * `addEventListener`.
 */
export function listen(signal: CallSignal | undefined, onAbort: () => void): () => void {
  if (!(signal instanceof AbortSignal)) {
    signal?.addEventListener("abort", onAbort, { once: true });
    return () => signal?.removeEventListener("abort", onAbort);
  }
  const shared = SHARED_LISTENERS.get(signal);
  const callbacks = shared?.callbacks ?? new Set();
  const notify = shared?.notify ?? (() => callbacks.forEach((callback) => callback()));
  if (shared === undefined) SHARED_LISTENERS.set(signal, { callbacks, notify });
  if (callbacks.add(onAbort).size === 1) signal.addEventListener("abort", notify, { once: true });
  return () => {
    if (!callbacks.delete(onAbort) || callbacks.size > 0) return;
    signal.removeEventListener("abort", notify);
    // Once a set is in V8's old generation, what passes through it is kept until the next full collection.
    SHARED_LISTENERS.delete(signal);
  };
}

/** The reason why a call ended before it had a result. */
export type InterruptReason = "timeout" | "aborted" | "stopped" | "fatalError";

/** A call that this node handles itself or forwards to the leader. The caller may be local or on another node. */
export abstract class ClientCall<T> extends PendingCall<T> {
  abstract readonly operation: "propose" | "read" | "admin";
  /** True if another node forwarded this call here. Such a call is answered or refused, never forwarded again. */
  isRemote = false;

  /**
   * Returns the error for a call that ends early. This default is for calls that had no effect. `Proposal` and
   * `ForwardedAdminCall` override the method, because they may still take effect.
   * @param cause the reason of the abort signal, or the error that made the node fail.
   * @param diagnosis says why the call has timed out.
   */
  errorFor(reason: InterruptReason, cause?: unknown, diagnosis?: string): unknown {
    if (reason === "timeout") return new TimeoutError(this.operation, this.timeoutMs, { diagnosis });
    return reason === "aborted" ? cause : new StoppedError(reason === "stopped" ? "stopped" : "failed");
  }
}

/** The public names in `CallOptions`. */
export const CALL_OPTIONS: readonly string[] = ["timeoutMs", "signal"];
/** The other names in `AttemptOptions`. Only rxraft passes them, so no error lists them. */
const ATTEMPT_OPTIONS = ["traceparent", "commitTimeoutMs", "callerLimitMs", "isUpkeep", "endsAtCommit", "isMigration"];

/**
 * Checks the options of a call. Returns the call's own `timeoutMs`, or `defaultMs` if that option is missing.
 * @throws {ConfigError} if an option is unknown, `signal` is not a signal, or `timeoutMs` is not above 0.
 */
export function timeoutOf(options: CallOptions, defaultMs: number, knownNames = CALL_OPTIONS): number {
  // This runs for every proposal, so it must not allocate when the options are valid.
  if (typeof options !== "object" || (options as unknown) === null) refuseUnknownOptions(options, knownNames);
  for (const name in options)
    if (!knownNames.includes(name) && !ATTEMPT_OPTIONS.includes(name)) refuseUnknownOptions(options, knownNames);
  const { timeoutMs, signal } = options;
  checkSignal(signal);
  if (timeoutMs === undefined) return defaultMs;
  if (typeof timeoutMs === "number" && timeoutMs > 0) return timeoutMs;
  throw new ConfigError([{ option: "timeoutMs", value: timeoutMs, allowed: "a number above 0" }]);
}

/** Checks the options of a read. Returns its `timeoutMs`, or `defaultMs` if that option is missing. */
export function readTimeoutOf(options: ReadOptions, defaultMs: number): number {
  const timeoutMs = timeoutOf(options, defaultMs, READ_OPTIONS);
  const { consistency = "linearizable", maxStalenessMs = 0 } = options;
  if (!CONSISTENCIES.includes(consistency))
    throw new ConfigError([{ option: "consistency", value: consistency, allowed: CONSISTENCIES.join(", ") }]);
  if (typeof maxStalenessMs !== "number")
    throw new ConfigError([{ option: "maxStalenessMs", value: maxStalenessMs, allowed: "a number" }]);
  return timeoutMs;
}

export const READ_OPTIONS = [...CALL_OPTIONS, "consistency", "maxStalenessMs"];
export const CONSISTENCIES = ["linearizable", "lease", "stale"] as const;

/** @throws {ConfigError} if `signal` is given, but is not a signal. */
export function checkSignal(signal: CallSignal | undefined): void {
  if (signal !== undefined && typeof (signal as CallSignal | null)?.throwIfAborted !== "function")
    throw new ConfigError([{ option: "signal", value: signal, allowed: "an AbortSignal, such as controller.signal" }]);
}

/**
 * One timer for the deadlines of many calls. Setting a timer per call would cost more than all the other work of a
 * proposal. This class does not store the calls. When the timer fires, the callback `expire` must end the calls whose
 * deadline has passed, and return the next deadline, or Infinity if there is none.
 */
export class Deadlines {
  private dueAt = Infinity;
  private cancel: () => void = () => undefined;

  constructor(
    private readonly clock: Clock,
    private readonly expire: (now: number) => number,
  ) {}

  /** Sets the timer to `deadline`, unless the timer is already set to an earlier time. */
  watch(deadline: number): void {
    if (deadline >= this.dueAt) return;
    this.cancel();
    this.dueAt = deadline;
    this.cancel = scheduleLimit(this.clock, deadline - this.clock.now(), () => {
      this.dueAt = Infinity;
      this.watch(this.expire(this.clock.now()));
    });
  }

  close(): void {
    this.cancel();
    this.dueAt = -Infinity;
  }
}

/**
 * An `AbortController` and its signal in one object. Use it where every call needs a new signal: adding a listener to a
 * real `AbortSignal` would cost more than all the other work of the call.
 */
export class Interruption implements CallSignal {
  aborted = false;
  reason: unknown = undefined;
  private readonly listeners: (() => void)[] = [];

  throwIfAborted(): void {
    if (this.aborted) throw this.reason;
  }

  addEventListener(_type: "abort", listener: () => void): void {
    this.listeners.push(listener);
  }

  removeEventListener(_type: "abort", listener: () => void): void {
    const position = this.listeners.indexOf(listener);
    if (position >= 0) this.listeners.splice(position, 1);
  }

  /**
   * Calls each listener once. A second `abort` does nothing. If a listener throws, the other listeners are still
   * called, and the error is rethrown as an uncaught exception, as with an `AbortSignal`.
   */
  abort(reason: unknown): void {
    if (this.aborted) return;
    this.aborted = true;
    this.reason = reason;
    for (let listener = this.listeners.shift(); listener !== undefined; listener = this.listeners.shift()) {
      try {
        listener();
      } catch (error) {
        queueMicrotask(() => {
          throw error;
        });
      }
    }
  }
}

/** The abort signal and the time limit of one call. The call ends when the signal aborts or the time is over. */
export interface CallOptions {
  /**
   * Aborts the call, which then rejects with the signal's reason. If a command may already be in the log, `propose`
   * rejects with ProposalIndeterminateError instead.
   */
  readonly signal?: CallSignal;
  /** The time limit in ms; must be positive. Default: the node's `requestTimeoutMs`. */
  readonly timeoutMs?: number;
  /**
   * The proposal's W3C trace context, set by `traceProposals`. Null keeps the proposal out of every trace.
   * @internal
   */
  readonly traceparent?: string | null;
  /**
   * Replaces the `timeoutMs` of a proposal once the leader has appended it. Sessions repeat a command that may be lost,
   * but wait for one that is merely slow.
   * @internal
   */
  readonly commitTimeoutMs?: number;
}

export interface ReadOptions extends CallOptions {
  /**
   * - `linearizable` (default): the answer contains every write that was acknowledged before the read began (ReadIndex,
   *   thesis §6.4).
   * - `lease`: gives the same guarantee without a round trip, if clocks drift no more than `leaseDriftMargin` (thesis
   *   §6.4.1). If the leader has no valid lease, or this node is a follower, the read falls back to `linearizable`.
   * - `stale`: the answer comes from the state that this node has applied, which may be old. The node's `stalenessMs`
   *   is an upper bound on the age of that state.
   */
  readonly consistency?: "linearizable" | "lease" | "stale";
  /**
   * The maximum age of a `stale` answer, ms. If the node's state might be older, the read falls back to `linearizable`.
   * Default: no limit.
   */
  readonly maxStalenessMs?: number;
}

/** A command that is committed and applied. */
export interface Applied<R> {
  /** The command's position in the log. It never changes. */
  readonly index: LogIndex;
  /** The term in which the leader appended the command to its log. */
  readonly term: Term;
  /** The state machine's result. */
  readonly value: R;
}

export interface MembershipOptions extends CallOptions {
  /**
   * The value of `metrics.membership.effectiveIndex` that the caller expects. If the configuration in force has a
   * different index, the change is refused.
   */
  readonly expected?: LogIndex;
  /**
   * Begins a change of the voters even if a majority of the new voters is down or lacks committed entries. The cluster
   * then commits nothing until these voters have returned and caught up. Default false.
   */
  readonly force?: boolean;
}

/** The longest delay of `setTimeout`. */
export const MAX_TIMER_MS = 2_147_483_647;

export interface CommittedOptions {
  /** The index of the first entry. Default 1. If this entry is already compacted, the stream errors. */
  readonly from?: LogIndex;
  /** Completes the stream when the signal aborts. */
  readonly signal?: CallSignal;
}
