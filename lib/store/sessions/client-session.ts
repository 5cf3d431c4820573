import { type Applied, CALL_OPTIONS, type CallOptions } from "../../base/call.js";
import { nodeOf, type NodeOrStore } from "../../base/check.js";
import {
  ConfigError,
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  SessionExpiredError,
  StoppedError,
  TimeoutError,
} from "../../base/errors.js";
import { type Clock, systemClock } from "../../base/ports.js";
import { DEFAULT_LIMITS } from "../../engine/options.js";
import { PendingBytes } from "../pending-bytes.js";
import { type Limits, limitsFrom, type Persisted, RetryingProposer, type SessionNode, within } from "./retry.js";
import type { SessionId, SessionRefusal, SessionResult } from "./session-machine.js";

/** `timeoutMs` and `signal` apply only to `openSession` itself, not to the commands of the session. */
export interface OpenSessionOptions extends CallOptions {
  /** The timeout for calls that don't pass `timeoutMs`. Default 10 000. */
  readonly requestTimeoutMs?: number;
  /**
   * If a command has no result after this many milliseconds, the session proposes it again. This timeout doubles with
   * each attempt. Default 1 000.
   */
  readonly attemptTimeoutMs?: number;
  /**
   * The maximum number of commands that may wait in the session's queue for their first attempt. Beyond this limit,
   * `propose` rejects with OverloadedError. Default 100 000.
   *
   * Commands queue up because the cluster stores at most `maxResultsPerSession` results per session (see
   * `withSessions`). For example, if it stores 1 000 results, command 1 001 must wait for command 1 to finish.
   */
  readonly maxWaiting?: number;
  /**
   * The maximum total size (estimated) of the session's pending commands. At this limit, `propose` rejects with
   * OverloadedError. Default 64 MiB.
   */
  readonly maxPendingBytes?: number;
  /** The node's clock. Default: the system clock. */
  readonly clock?: Clock;
}

/**
 * Opens a client session with the cluster through one of its nodes. The state machine of every node must be created
 * with `withSessions`. When the session has been idle for a third of `sessionTimeoutMs`, it proposes a keep-alive, so
 * that the cluster does not expire the session.
 *
 * If `openSession` fails, the cluster may still have opened a session. That session is never used, and expires by
 * itself.
 *
 * @throws {TimeoutError | StoppedError} or the signal's reason.
 * @throws {ConfigError} if an option is out of range.
 * @example
 * const session = await openSession(node);
 * await session.propose({ type: 'deposit', amount: 5 });
 * await session.close();
 */
export async function openSession<C, R>(
  source: NodeOrStore<SessionNode<C, R>>,
  options: OpenSessionOptions = {},
): Promise<ClientSession<C, R>> {
  const node = nodeOf(source, "propose");
  const {
    clock = systemClock,
    requestTimeoutMs = DEFAULT_LIMITS.requestTimeoutMs,
    attemptTimeoutMs = 1_000,
    maxWaiting = 100_000,
    maxPendingBytes = DEFAULT_LIMITS.maxPendingBytes,
  } = options;
  const numbers = { requestTimeoutMs, attemptTimeoutMs, maxWaiting, maxPendingBytes };
  checkOptions(numbers);
  const limits = limitsFrom(options, requestTimeoutMs, clock, [...CALL_OPTIONS, "clock", ...Object.keys(numbers)]);
  let handleNodeEnd = (): void => undefined;
  const proposer = new RetryingProposer<C, R>({ node, clock, attemptTimeoutMs, onEnded: () => handleNodeEnd() });
  try {
    const persisted = await proposer.propose(() => ({ type: "openSession", wallTime: clock.wallTime() }), limits);
    const result = persisted.result.value;
    if (result.type !== "opened")
      throw new ProposalRejectedError(
        `openSession was answered with '${result.type}'; was the state machine created with withSessions?`,
      );
    const { session: id, sessionTimeoutMs, maxResultsPerSession } = result;
    const session = new ClientSession<C, R>({
      id,
      sessionTimeoutMs,
      maxResultsPerSession,
      maxWaiting,
      pendingBytes: new PendingBytes(maxPendingBytes),
      requestTimeoutMs,
      clock,
      proposer,
    });
    handleNodeEnd = () => session.handleNodeEnd();
    if (proposer.hasEnded) handleNodeEnd();
    return session;
  } catch (error) {
    proposer.close();
    // The caller doesn't need to know whether the cluster opened a session, because an unused session simply expires.
    // So replace a ProposalIndeterminateError with the abort reason, a TimeoutError or a StoppedError.
    if (error instanceof ProposalIndeterminateError && error.reason === "aborted") throw error.cause as Error;
    if (error instanceof ProposalIndeterminateError && error.reason === "timeout")
      throw new TimeoutError("openSession", limits.timeoutMs, { cause: error, diagnosis: proposer.diagnose(error) });
    // The node has stopped or failed after an attempt whose outcome is unknown.
    if (error instanceof ProposalIndeterminateError) throw new StoppedError(node.metrics.value.runningState);
    throw error;
  }
}

function checkOptions(options: Readonly<Record<string, number>>): void {
  const problems = Object.entries(options)
    .filter(([option, value]) => typeof value !== "number" || !(option === "maxWaiting" ? value >= 0 : value > 0))
    .map(([option, value]) => ({
      option,
      value,
      allowed: option === "maxWaiting" ? "a number of at least 0" : "a number above 0",
    }));
  if (problems.length > 0) throw new ConfigError(problems);
}

interface ClientSessionParts<C, R> {
  readonly id: SessionId;
  readonly sessionTimeoutMs: number;
  readonly maxResultsPerSession: number;
  readonly maxWaiting: number;
  readonly pendingBytes: PendingBytes;
  readonly requestTimeoutMs: number;
  readonly clock: Clock;
  readonly proposer: RetryingProposer<C, R>;
}

/**
 * A client session, created by `openSession`. The session proposes a command repeatedly until the result arrives. The
 * cluster applies the command only once (thesis §6.3).
 *
 * After a failure, pending commands may be applied in a different order from the one in which they were proposed. If
 * the order matters, await each command before you propose the next one.
 */
export class ClientSession<C, R> {
  private currentState: "open" | "expired" | "closed" = "open";
  private readonly window: SequenceWindow;
  private readonly keepAlive: KeepAlive;
  private closing: Promise<void> | null = null;
  private hasNodeEnded = false;

  constructor(private readonly parts: ClientSessionParts<C, R>) {
    const { clock, sessionTimeoutMs, maxResultsPerSession, maxWaiting } = parts;
    this.window = new SequenceWindow(maxResultsPerSession, maxWaiting);
    this.keepAlive = new KeepAlive({ clock, sessionTimeoutMs, send: (limits) => this.sendKeepAlive(limits) });
  }

  /** The log index of the entry that opened the session. */
  get id(): SessionId {
    return this.parts.id;
  }

  /**
   * `expired` and `closed` are final. The session learns of its expiry only when the cluster refuses one of its
   * commands or keep-alives. Until then, the state stays `open`.
   */
  get state(): "open" | "expired" | "closed" {
    return this.currentState;
  }

  /**
   * Replicates a command, which takes effect exactly once. Retries after changes of leader, lost connections and
   * timeouts, until the call's time limit (default `requestTimeoutMs`). The command may have to wait for earlier
   * commands first (see `maxWaiting`). Each attempt encodes the command anew, so don't change it until the call ends.
   *
   * @throws {SessionExpiredError} the command has no effect. Open a new session.
   * @throws {ProposalIndeterminateError} the outcome is unknown. The command takes effect once or not at all.
   * @throws {CommandTooLargeError} the command has no effect, and a retry would fail again.
   * @throws {StorageFullError} the disk is full on this node or on too many voters. The call has no effect.
   * @throws {TimeoutError | OverloadedError | StoppedError} or the signal's reason: the command has no effect.
   */
  async propose(command: C, options: CallOptions = {}): Promise<Applied<R>> {
    const { id, clock, proposer } = this.parts;
    const limits = limitsFrom(options, this.parts.requestTimeoutMs, clock);
    if (this.currentState !== "open") throw new SessionExpiredError(id, this.currentState);
    const release = this.parts.pendingBytes.reserve(command);
    const sequence = this.window.take() ?? (await this.waitForSequence(limits, release));
    let builtAt = clock.now();
    try {
      const persisted = await proposer.propose(() => {
        builtAt = clock.now();
        return {
          type: "command",
          session: id,
          sequence,
          ackedThrough: this.window.ackedThrough,
          wallTime: clock.wallTime(),
          command,
        };
      }, limits);
      const applied = this.appliedFrom(persisted);
      this.keepAlive.noteActive(builtAt);
      return applied;
    } finally {
      release();
      this.window.settle(sequence);
    }
  }

  /**
   * Closes the session: refuses new commands, waits for pending commands, then tells the cluster to remove the session.
   * A second call returns the same promise.
   * @throws {ConfigError} if `timeoutMs` is not above 0. The session then stays open. It also stays open if the signal
   * was aborted before the call.
   * @throws {TimeoutError | ProposalIndeterminateError | StoppedError} or the signal's reason. If the session is still
   * open in the cluster, it expires by itself.
   */
  close(options: CallOptions = {}): Promise<void> {
    if (this.closing !== null) return this.closing;
    try {
      this.closing = this.finish(limitsFrom(options, this.parts.requestTimeoutMs, this.parts.clock));
      return this.closing;
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  /** Called when the node has stopped or failed. The session then sends no more keep-alives. */
  handleNodeEnd(): void {
    this.hasNodeEnded = true;
    this.keepAlive.stop();
  }

  private async finish(limits: Limits): Promise<void> {
    const { id, clock, proposer } = this.parts;
    const wasOpen = this.currentState === "open";
    if (wasOpen) this.currentState = "closed";
    try {
      await within(this.window.whenIdle(), limits, clock, "close", () => proposer.diagnose());
      if (wasOpen && !this.hasNodeEnded)
        await proposer.propose(() => ({ type: "closeSession", session: id, wallTime: clock.wallTime() }), limits);
    } finally {
      this.keepAlive.stop();
      // After a timeout, commands may still be pending. They need the proposer until they have ended.
      void this.window.whenIdle().then(() => proposer.close());
    }
  }

  /** @param release frees the command's share of `maxPendingBytes`. This method calls it only if the wait fails. */
  private async waitForSequence(limits: Limits, release: () => void): Promise<number> {
    let waiting: ReturnType<SequenceWindow["wait"]> | undefined;
    try {
      waiting = this.window.wait();
      return await within(waiting.sequence, limits, this.parts.clock, "propose", () => this.parts.proposer.diagnose());
    } catch (error) {
      waiting?.cancel();
      release();
      throw error;
    }
  }

  private async sendKeepAlive(limits: Limits): Promise<void> {
    const { id, clock, proposer } = this.parts;
    const { result } = await proposer.propose(
      () => ({ type: "keepAlive", session: id, ackedThrough: this.window.ackedThrough, wallTime: clock.wallTime() }),
      limits,
    );
    if (result.value.type === "refused") this.expire();
  }

  private appliedFrom({ result: { value: result }, isUncertain }: Persisted<Applied<SessionResult<R>>>): Applied<R> {
    if (result.type === "applied") return { index: result.index, term: result.term, value: result.value };
    if (result.type !== "refused") throw new ProposalRejectedError(`the command was answered with '${result.type}'`);
    throw this.errorOf(result.reason, isUncertain);
  }

  /** @param isUncertain true if an earlier attempt may have taken effect, although the last one was refused. */
  private errorOf(reason: SessionRefusal, isUncertain: boolean): Error {
    if (reason === "resultLost") return new ProposalIndeterminateError("resultLost");
    if (reason !== "noSession") return new ProposalRejectedError(reason);
    this.expire();
    const error = new SessionExpiredError(this.id);
    return isUncertain ? new ProposalIndeterminateError("sessionExpired", { cause: error }) : error;
  }

  private expire(): void {
    if (this.currentState === "open") this.currentState = "expired";
    this.keepAlive.stop();
    this.window.refuseAll(new SessionExpiredError(this.id));
    if (this.closing === null) void this.window.whenIdle().then(() => this.parts.proposer.close());
  }
}

/** A command that waits for a sequence number. */
interface WaitingSequence {
  readonly grant: (sequence: number) => void;
  readonly refuse: (error: Error) => void;
}

/**
 * Assigns sequence numbers to a session's commands from a sliding window. The window ends at `ackedThrough + size`,
 * because the cluster stores at most `size` results per session. A command is "settled" once its `propose` call has
 * resolved or rejected. `ackedThrough` advances as the oldest commands settle. When the window is full, new commands
 * wait for `ackedThrough` to advance.
 *
 *     1 … ackedThrough │ ackedThrough + 1 … next − 1 │ next …
 *       all settled    │     pending or settled      │ not in use yet
 */
class SequenceWindow {
  /** All commands up to and including this sequence number are settled, so the cluster may delete their results. */
  ackedThrough = 0;
  private next = 1;
  /** Settled sequence numbers above `ackedThrough`. */
  private readonly settled = new Set<number>();
  private readonly waiting = new Set<WaitingSequence>();
  /**
   * Yields the oldest element of `waiting`. The iterator is reused, because a new iterator must first scan past the
   * set's deleted elements. With 100,000 waiting commands, that scan doubles the cost of a command.
   *
   * Until the iterator advances, it can keep deleted elements in memory. `cancel` and `refuseAll` delete elements
   * without advancing the iterator, so they set this field to null.
   */
  private oldest: Iterator<WaitingSequence> | null = null;
  private onIdle: (() => void) | null = null;

  constructor(
    private readonly size: number,
    private readonly maxWaiting: number,
  ) {}

  /** Returns the next sequence number, or null if no number is free or other commands are already waiting. */
  take(): number | null {
    return this.waiting.size === 0 && this.isFree ? this.next++ : null;
  }

  /**
   * Waits for a free sequence number. `cancel` ends the wait.
   * @throws {OverloadedError} if `maxWaiting` commands are already waiting.
   */
  wait(): { readonly sequence: Promise<number>; readonly cancel: () => void } {
    if (this.waiting.size >= this.maxWaiting) throw new OverloadedError("the session's maxWaiting", this.maxWaiting);
    let place: WaitingSequence | null = null;
    const sequence = new Promise<number>((grant, refuse) => {
      place = { grant, refuse };
      this.waiting.add(place);
    });
    const cancel = (): void => {
      this.oldest = null;
      if (place === null || this.waiting.delete(place)) return this.notifyIdle();
      // The wait has already ended. If the command got a sequence number, settle this number: `ackedThrough` could
      // never advance past a number that stays unsettled.
      void sequence.then(
        (granted) => this.settle(granted),
        () => undefined,
      );
    };
    return { sequence, cancel };
  }

  /** Called when the command with this sequence number has ended. Gives free numbers to waiting commands. */
  settle(sequence: number): void {
    this.settled.add(sequence);
    while (this.settled.delete(this.ackedThrough + 1)) this.ackedThrough += 1;
    // Call `oldest.next()` only if a command waits. Once an iterator has reported `done`, it never yields again, even
    // if the set gets new elements.
    while (this.isFree && this.waiting.size > 0) {
      this.oldest ??= this.waiting.values();
      const place = this.oldest.next().value as WaitingSequence;
      this.waiting.delete(place);
      place.grant(this.next++);
    }
    this.notifyIdle();
  }

  /** Rejects every command that waits. */
  refuseAll(error: Error): void {
    for (const place of this.waiting) place.refuse(error);
    this.waiting.clear();
    this.oldest = null;
    this.notifyIdle();
  }

  /** Resolves once no command is pending or waiting. */
  whenIdle(): Promise<void> {
    return new Promise((resolve) => {
      this.onIdle = resolve;
      this.notifyIdle();
    });
  }

  private get isFree(): boolean {
    return this.next <= this.ackedThrough + this.size;
  }

  private notifyIdle(): void {
    if (this.waiting.size > 0 || this.ackedThrough + 1 !== this.next) return;
    this.onIdle?.();
    this.onIdle = null;
  }
}

interface KeepAliveParts {
  readonly clock: Clock;
  readonly sessionTimeoutMs: number;
  /** Proposes a keep-alive. */
  readonly send: (limits: Limits) => Promise<void>;
}

/** The pause after a failed keep-alive. */
const RETRY_MS = 1_000;

/** Sends a keep-alive when the session has been idle for a third of `sessionTimeoutMs`. */
class KeepAlive {
  private activeAt: number;
  private cancelTimer: () => void = () => undefined;
  private readonly stopped = new AbortController();

  constructor(private readonly parts: KeepAliveParts) {
    this.activeAt = parts.clock.now();
    this.arm(this.third);
  }

  /**
   * Records that a command was applied. `at` is the monotonic time at which the command was created, not applied,
   * because the cluster measures idle time from the command's `wallTime`.
   */
  noteActive(at: number): void {
    if (at > this.activeAt) this.activeAt = at;
  }

  stop(): void {
    this.cancelTimer();
    this.stopped.abort();
  }

  private get third(): number {
    return Math.max(1, Math.floor(this.parts.sessionTimeoutMs / 3));
  }

  private arm(delayMs: number): void {
    if (this.stopped.signal.aborted) return;
    this.cancelTimer = this.parts.clock.schedule(delayMs, () => {
      const remainingMs = this.third - (this.parts.clock.now() - this.activeAt);
      // The timer may fire slightly early because of rounding. So send at once if less than 1 ms remains.
      if (remainingMs >= 1) this.arm(remainingMs);
      else this.send();
    });
  }

  private send(): void {
    const { clock, send } = this.parts;
    const startedAt = clock.now();
    send({ deadline: startedAt + this.third, timeoutMs: this.third, signal: this.stopped.signal }).then(
      () => {
        this.noteActive(startedAt);
        this.arm(this.third - (clock.now() - startedAt));
      },
      // The error is ignored. If the problem persists, the next command reports it.
      () => this.arm(Math.min(this.third, RETRY_MS)),
    );
  }
}
