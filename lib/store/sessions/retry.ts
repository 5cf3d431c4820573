import type { Subscription } from "rxjs";
import { type Applied, type CallOptions, Interruption, listen } from "../../base/call.js";
import {
  NotLeaderError,
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  SessionExpiredError,
  StoppedError,
  StorageFullError,
  TimeoutError,
} from "../../base/errors.js";
import { type Limits, limitsFrom, within } from "../../base/limits.js";
import type { Clock } from "../../base/ports.js";
import { diagnoseMetrics } from "../../events/diagnosis.js";
import type { ServerMetrics } from "../../events/metrics.js";
import type { ObservedNode } from "../../events/operators.js";
import type { RaftNode } from "../../node/raft-node.js";
import { PendingBytes } from "../pending-bytes.js";
import { type ClientSession, openSession, type OpenSessionOptions } from "./client-session.js";
import type { SessionCommand, SessionResult } from "./session-machine.js";

/** The part of a `RaftNode` that a session uses. The node's state machine must be created with `withSessions`. */
export type SessionNode<C, R> = Pick<RaftNode<SessionCommand<C>, SessionResult<R>>, "propose" | "serverMetrics"> &
  Pick<ObservedNode, "metrics">;

interface RetryingProposerParts<C, R> {
  readonly node: SessionNode<C, R>;
  readonly clock: Clock;
  /** The time limit of the first attempt, in ms. The limit doubles with each further attempt. */
  readonly attemptTimeoutMs: number;
  /** Called when the node stops or fails. */
  readonly onEnded: () => void;
}

/**
 * The result of the last attempt. `isUncertain` is true if an earlier attempt may also have added the command to the
 * log.
 */
export interface Persisted<T> {
  readonly result: T;
  readonly isUncertain: boolean;
}

const FIRST_PAUSE_MS = 20;
const MAX_PAUSE_MS = 1_000;

/**
 * Proposes a command again and again until the command has a result. After a lost connection, a timeout or a temporary
 * refusal, the proposer pauses, then tries again. It skips the pause if the leader has changed. The log may contain the
 * command more than once.
 */
export class RetryingProposer<C, R> {
  private readonly subscription: Subscription;
  /** Callbacks that interrupt the attempts and pauses in progress. */
  private readonly interrupts = new Set<() => void>();
  /** The last known leader and its term. */
  private leader: string | null = null;
  /** True once the node has stopped or failed. */
  hasEnded = false;

  constructor(private readonly parts: RetryingProposerParts<C, R>) {
    const end = (): void => this.end();
    this.subscription = parts.node.serverMetrics.subscribe({
      next: (metrics) => this.follow(metrics),
      error: end,
      complete: end,
    });
  }

  /**
   * @param build creates the command. Called for each attempt, so that every attempt carries the current time.
   * @throws {TimeoutError} at the deadline.
   * @throws the signal's reason on abort.
   * @throws the node's own error if retrying would not help.
   * @throws {ProposalIndeterminateError} instead of any of these, if an attempt may have taken effect.
   */
  propose(build: () => SessionCommand<C>, limits: Limits): Promise<Persisted<Applied<SessionResult<R>>>> {
    const proposeOnce = (options: CallOptions): Promise<Applied<SessionResult<R>>> => {
      const command = build();
      // Don't trace keep-alives. Their timer inherits the async context of `openSession`, so they would all show up in
      // the trace of the request that opened the session.
      return this.parts.node.propose(
        command,
        command.type === "keepAlive" ? { ...options, traceparent: null } : options,
      );
    };
    return this.retry("propose", proposeOnce, limits);
  }

  /** Retries an arbitrary call to the node, as `propose` does. The call must be safe to repeat. */
  async retry<T>(operation: string, call: (options: CallOptions) => Promise<T>, limits: Limits): Promise<Persisted<T>> {
    let uncertain: ProposalIndeterminateError | null = null;
    let cause: unknown;
    for (let retries = 0; ; retries += 1) {
      this.checkLimits(operation, limits, uncertain, cause);
      const { leader } = this;
      try {
        return {
          result: await this.attempt(call, this.parts.attemptTimeoutMs * 2 ** retries, limits),
          isUncertain: uncertain !== null,
        };
      } catch (error) {
        cause = error;
        if (error instanceof ProposalIndeterminateError) uncertain = error;
        else if (limits.signal?.aborted !== true && !this.isTemporary(error, uncertain !== null)) {
          const isStopped = error instanceof StoppedError && uncertain?.reason === "timeout";
          throw isStopped ? new ProposalIndeterminateError("stopped", { cause }) : (uncertain ?? error);
        }
      }
      if (leader === this.leader) await this.pause(Math.min(MAX_PAUSE_MS, FIRST_PAUSE_MS * 2 ** retries), limits);
    }
  }

  /** Says why calls make no progress. */
  diagnose(lastError?: unknown): string {
    return diagnoseMetrics(this.parts.node.metrics.value, lastError);
  }

  /** Unsubscribes from the node and interrupts the current attempts. */
  close(): void {
    this.subscription.unsubscribe();
    this.interruptAll();
  }

  private checkLimits(
    operation: string,
    { deadline, timeoutMs, signal }: Limits,
    uncertain: Error | null,
    cause: unknown,
  ): void {
    if (signal?.aborted === true)
      throw uncertain === null
        ? (signal.reason as Error)
        : new ProposalIndeterminateError("aborted", { cause: signal.reason });
    if (this.parts.clock.now() < deadline) return;
    const diagnosis = this.diagnose(cause);
    throw uncertain === null
      ? new TimeoutError(operation, timeoutMs, { cause, diagnosis })
      : new ProposalIndeterminateError("timeout", { cause, diagnosis });
  }

  /**
   * Makes the call once. If the cluster gets a new leader meanwhile, the attempt ends, because the old leader may
   * never answer.
   */
  private async attempt<T>(
    call: (options: CallOptions) => Promise<T>,
    timeoutMs: number,
    { deadline, signal }: Limits,
  ): Promise<T> {
    const { clock } = this.parts;
    const interruption = new Interruption();
    const interrupt = (): void => interruption.abort(new NotLeaderError(null, null));
    const abort = (): void => interruption.abort(signal?.reason);
    this.interrupts.add(interrupt);
    const stopListening = listen(signal, abort);
    try {
      return await call({
        timeoutMs: Math.max(1, Math.min(timeoutMs, deadline - clock.now())), // the deadline may have just passed
        signal: interruption,
      });
    } finally {
      this.interrupts.delete(interrupt);
      stopListening();
    }
  }

  private pause(ms: number, { deadline, signal }: Limits): Promise<void> {
    const remainingMs = deadline - this.parts.clock.now();
    if (this.hasEnded || signal?.aborted === true || remainingMs <= 0) return Promise.resolve();
    return new Promise((resolve) => {
      const resume = (): void => {
        cancel();
        this.interrupts.delete(resume);
        stopListening();
        resolve();
      };
      // Pause for at least 1 ms, even if the deadline is closer than that. A timer may fire slightly early, so shorter
      // pauses could cause a burst of attempts just before the deadline.
      const cancel = this.parts.clock.schedule(Math.max(1, Math.min(ms, remainingMs)), resume);
      this.interrupts.add(resume);
      const stopListening = listen(signal, resume);
    });
  }

  /**
   * True if a retry may succeed. If this node is still running, a StoppedError means that the node forwarded the call
   * to a leader that is stopping. That error is temporary, because the cluster will elect a new leader.
   */
  private isTemporary(error: unknown, isUncertain: boolean): boolean {
    // A StorageFullError tells the caller that the command has no effect. But if an earlier attempt had an unknown
    // outcome, the command may have taken effect, so keep retrying instead of throwing this error.
    if (error instanceof StorageFullError) return isUncertain;
    if (error instanceof StoppedError)
      return !this.hasEnded && this.parts.node.metrics.value.runningState === "running";
    return (
      error instanceof NotLeaderError ||
      error instanceof ProposalRejectedError ||
      error instanceof OverloadedError ||
      error instanceof TimeoutError
    );
  }

  private follow({ leaderId, term }: ServerMetrics): void {
    if (leaderId === null) return;
    const leader = `${leaderId} ${term}`;
    if (leader === this.leader) return;
    this.leader = leader;
    this.interruptAll();
  }

  private end(): void {
    this.hasEnded = true;
    this.interruptAll();
    this.parts.onEnded();
  }

  private interruptAll(): void {
    for (const interrupt of [...this.interrupts]) interrupt();
  }
}

/**
 * Opens a session on first use, and replaces the session whenever it expires. If the cluster refuses a command because
 * its session has expired, the command is proposed again in the new session. But if an earlier attempt may have taken
 * effect, `propose` rejects with ProposalIndeterminateError instead, because the new session could apply the command a
 * second time.
 */
export class ReopeningSession<C, R> {
  private current: Promise<ClientSession<C, R>> | null = null;
  private readonly clock: Clock;
  private readonly requestTimeoutMs: number;
  /** Limits the total size of the commands that are waiting for a session to open. */
  private readonly waiting: PendingBytes;
  /** The error of the latest attempt to open a session. */
  private openingError: unknown;
  private readonly diagnose = (): string => diagnoseMetrics(this.node.metrics.value, this.openingError);

  constructor(
    private readonly node: SessionNode<C, R>,
    private readonly options: Omit<OpenSessionOptions, keyof CallOptions> & {
      readonly clock: Clock;
      readonly requestTimeoutMs: number;
    },
  ) {
    this.waiting = new PendingBytes(options.maxPendingBytes);
    this.clock = options.clock;
    this.requestTimeoutMs = options.requestTimeoutMs;
  }

  /**
   * Replicates a command, which takes effect exactly once.
   * @throws the same errors as `ClientSession.propose`, except SessionExpiredError.
   */
  async propose(command: C, options: CallOptions = {}): Promise<Applied<R>> {
    const { clock } = this;
    const limits = limitsFrom(options, this.requestTimeoutMs, clock);
    const { signal } = limits;
    for (;;) {
      const release = this.waiting.reserve(command);
      const opening = this.session();
      try {
        const session = await within(opening, limits, clock, "dispatch", this.diagnose).finally(release);
        const remainingMs = limits.deadline - clock.now();
        if (remainingMs <= 0) throw new TimeoutError("dispatch", limits.timeoutMs);
        return await session.propose(command, { timeoutMs: remainingMs, ...(signal === undefined ? {} : { signal }) });
      } catch (error) {
        if (error instanceof SessionExpiredError) this.forget(opening);
        else if (!(error instanceof TimeoutError)) throw error;
        // Give up only at the command's own deadline. If only `openSession` has timed out, the loop tries again.
        else if (limits.deadline - clock.now() < 1) {
          const diagnosis = diagnoseMetrics(this.node.metrics.value, error);
          throw new TimeoutError("dispatch", limits.timeoutMs, { diagnosis });
        }
      }
    }
  }

  /** Closes the session. `timeoutMs` includes the wait for a session that is still opening. */
  async close(timeoutMs: number): Promise<void> {
    const { current, clock } = this;
    if (current === null) return;
    this.current = null;
    const closed = current.then((session) => session.close({ timeoutMs }));
    await within(closed, limitsFrom({}, timeoutMs, clock), clock, "close", this.diagnose);
  }

  /** Returns the current session, or opens a new one if there is none. */
  private session(): Promise<ClientSession<C, R>> {
    if (this.current !== null) return this.current;
    const { node } = this;
    const propose: typeof node.propose = (command, options) => {
      const result = node.propose(command, options);
      if (command.type === "openSession")
        result.then(
          () => (this.openingError = undefined),
          (error: unknown) => (this.openingError = error),
        );
      return result;
    };
    const opening = openSession<C, R>(
      { propose, metrics: node.metrics, serverMetrics: node.serverMetrics },
      this.options,
    );
    this.current = opening;
    opening.catch(() => this.forget(opening)); // `propose` awaits `opening` too, and handles the error
    return opening;
  }

  private forget(opening: Promise<unknown>): void {
    if (this.current === opening) this.current = null;
  }
}
