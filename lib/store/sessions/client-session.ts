import type { Applied, CallOptions } from "../../base/call.js";
import { anything, checked, nodeOf, type NodeOrStore, positive, rule } from "../../base/check.js";
import {
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  SessionExpiredError,
  StoppedError,
  TimeoutError,
} from "../../base/errors.js";
import { type Limits, limitsOf } from "../../base/limits.js";
import { type Clock, systemClock } from "../../base/ports.js";
import { DEFAULT_LIMITS, type NodeLimits } from "../../engine/options.js";
import { internalsOf } from "../../events/internals.js";
import type { ObservedNode } from "../../events/operators.js";
import type { RaftNode } from "../../node/raft-node.js";
import { estimateBytes, PendingBytes } from "../pending-bytes.js";
import { indeterminate, type Retried, Retrier } from "../retry.js";
import { KeepAlive } from "./keep-alive.js";
import { SequenceWindow } from "./sequence-window.js";
import type { SessionCommand, SessionId, SessionResult } from "./session-machine.js";
import { WaitingLine } from "./waiting-line.js";

/** The part of a `RaftNode` that a session uses. The node's state machine must be created with `withSessions`. */
export type SessionNode<C, R> = Pick<RaftNode<SessionCommand<C>, SessionResult<R>>, "propose" | "serverMetrics"> &
  Pick<ObservedNode, "metrics">;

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
  const { clock, requestTimeoutMs, attemptTimeoutMs, maxWaiting, maxPendingBytes } = checked(options, SESSION_OPTIONS);
  const limits = limitsOf("openSession", options, requestTimeoutMs, clock, Object.keys(SESSION_OPTIONS));
  const settings = { clock, requestTimeoutMs, maxWaiting, maxPendingBytes };
  const retrier = new Retrier(node, clock, attemptTimeoutMs);
  return open(node, retrier, { ...settings, maxWaitingOption: "the session's maxWaiting" }, limits);
}

const SESSION_OPTIONS = {
  timeoutMs: anything(undefined), // `limitsOf` checks the options of a call
  signal: anything(undefined),
  traceparent: anything(undefined),
  clock: anything(systemClock),
  requestTimeoutMs: positive(DEFAULT_LIMITS.requestTimeoutMs),
  attemptTimeoutMs: positive(1_000),
  maxWaiting: rule("a number of at least 0", (value) => typeof value === "number" && value >= 0, 100_000),
  maxPendingBytes: positive(DEFAULT_LIMITS.maxPendingBytes),
};

interface SessionSettings {
  readonly clock: Clock;
  readonly requestTimeoutMs: number;
  readonly maxPendingBytes: number;
  readonly maxWaiting: number;
  /** The option that raises `maxWaiting`, for the OverloadedError. */
  readonly maxWaitingOption: string;
  /** The format of rxraft that the commands get, once the cluster has agreed on it. Default 0. */
  readonly format?: number;
}

async function open<C, R>(
  node: SessionNode<C, R>,
  retrier: Retrier,
  settings: SessionSettings,
  limits: Limits,
): Promise<ClientSession<C, R>> {
  try {
    const { result } = await retrier.retry(
      (attempt) => node.propose({ type: "openSession", wallTime: settings.clock.wallTime() }, attempt),
      limits,
    );
    const opened = result.value;
    if (opened.type === "opened") return new ClientSession({ ...settings, ...opened, node, retrier });
    throw new ProposalRejectedError(`openSession was answered with '${opened.type}'`, NEEDS_SESSIONS);
  } catch (error) {
    if (!(error instanceof ProposalIndeterminateError)) throw error;
    // The caller doesn't need to know whether the cluster opened a session, because an unused session simply expires.
    if (error.reason === "aborted") throw error.cause as Error;
    if (error.reason !== "timeout") throw new StoppedError(node.metrics.value.runningState);
    throw new TimeoutError("openSession", limits.timeoutMs, { diagnosis: retrier.diagnose(error) });
  }
}

const FIX_CODEC =
  "don't repeat it: it was applied, but resultCodec must encode every result as a Uint8Array and decode it again";
const NEEDS_SESSIONS = "create the state machine of every node with withSessions";

interface ClientSessionParts<C, R> extends SessionSettings {
  readonly session: SessionId;
  readonly sessionTimeoutMs: number;
  readonly maxResultsPerSession: number;
  readonly node: SessionNode<C, R>;
  readonly retrier: Retrier;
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
  private readonly pendingBytes: PendingBytes;
  private readonly stopFollowing: () => void;
  private isFormatAgreed = false;
  private closing: Promise<void> | null = null;

  constructor(private readonly parts: ClientSessionParts<C, R>) {
    const { clock, retrier, sessionTimeoutMs, maxResultsPerSession, maxPendingBytes } = parts;
    this.window = new SequenceWindow(maxResultsPerSession, clock, () => retrier.diagnose());
    this.keepAlive = new KeepAlive({ clock, sessionTimeoutMs, send: (limits) => this.sendKeepAlive(limits) });
    this.pendingBytes = new PendingBytes(maxPendingBytes);
    this.stopFollowing = retrier.follow(() => this.handleNodeEnd());
  }

  /** The log index of the entry that opened the session. */
  get id(): SessionId {
    return this.parts.session;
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
    const limits = limitsOf("propose", options, this.parts.requestTimeoutMs, this.parts.clock);
    const release = this.pendingBytes.reserve(estimateBytes(command));
    try {
      return await this.send(command, limits);
    } finally {
      release();
    }
  }

  /**
   * Like `propose`, for a caller that has set the limits and counted the bytes.
   * @internal
   */
  async send(command: C, limits: Limits): Promise<Applied<R>> {
    const { session, clock, node, retrier } = this.parts;
    if (this.currentState !== "open") throw new SessionExpiredError(session, this.currentState);
    // Wait before the command has a sequence number. With one, it would hold up the commands that need no new version.
    const agreeing = internalsOf(node.metrics)?.whenAgreed?.({ type: "plain", command }, limits) ?? null;
    if (agreeing !== null) await agreeing;
    if (this.state !== "open") throw new SessionExpiredError(session, this.state);
    const sequence = this.window.take() ?? (await this.waitForSequence(limits));
    let builtAt = 0;
    try {
      const retried = await retrier.retry((attempt) => {
        builtAt = clock.now();
        const { ackedThrough } = this.window;
        const wallTime = clock.wallTime();
        const built = { type: "command", session, sequence, ackedThrough, wallTime, command } as const;
        return node.propose(this.mayUseFormat() ? { ...built, format: 1 } : built, attempt);
      }, limits);
      const applied = this.appliedFrom(retried, limits);
      this.keepAlive.noteActive(builtAt);
      return applied;
    } finally {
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
      this.closing = this.finish(limitsOf("close", options, this.parts.requestTimeoutMs, this.parts.clock));
      return this.closing;
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  /** Called when the node has stopped or failed. The session then sends no more keep-alives. */
  handleNodeEnd(): void {
    this.keepAlive.stop();
  }

  private mayUseFormat(): boolean {
    const { format = 0, node } = this.parts;
    this.isFormatAgreed ||= format > 0 && (node.metrics.value.versions?.agreed.format ?? 0) >= format;
    return this.isFormatAgreed;
  }

  private async finish(limits: Limits): Promise<void> {
    const { session, clock, node, retrier } = this.parts;
    const wasOpen = this.currentState === "open";
    if (wasOpen) this.currentState = "closed";
    try {
      await this.window.whenIdle(limits);
      if (!wasOpen || retrier.hasEnded) return;
      await retrier.retry(
        (attempt) => node.propose({ type: "closeSession", session, wallTime: clock.wallTime() }, attempt),
        limits,
      );
    } finally {
      this.keepAlive.stop();
      this.stopFollowing();
    }
  }

  private waitForSequence(limits: Limits): Promise<number> {
    const { maxWaiting, maxWaitingOption } = this.parts;
    if (this.window.waiting.length >= maxWaiting) throw new OverloadedError(maxWaitingOption, maxWaiting);
    return this.window.waiting.wait(limits);
  }

  private async sendKeepAlive(limits: Limits): Promise<void> {
    const { session, clock, node, retrier } = this.parts;
    // Don't trace keep-alives. Their timer inherits the async context of `openSession`, so they would all show up in
    // the trace of the request that opened the session.
    const { result } = await retrier.retry(
      (attempt) =>
        node.propose(
          { type: "keepAlive", session, ackedThrough: this.window.ackedThrough, wallTime: clock.wallTime() },
          { ...attempt, traceparent: null },
        ),
      limits,
    );
    if (result.value.type === "refused") this.expire();
  }

  private appliedFrom(
    { result: { value }, isUncertain }: Retried<Applied<SessionResult<R>>>,
    limits: Limits,
  ): Applied<R> {
    if (value.type === "applied") return { index: value.index, term: value.term, value: value.value };
    if (value.type !== "refused")
      throw new ProposalRejectedError(`the command was answered with '${value.type}'`, NEEDS_SESSIONS);
    if (value.reason === "resultLost") throw new ProposalIndeterminateError("resultLost", { advice: FIX_CODEC });
    if (value.reason !== "noSession") throw new ProposalRejectedError(value.reason);
    this.expire();
    if (!isUncertain) throw new SessionExpiredError(this.id);
    const message = `session ${this.id} has expired, so the cluster no longer knows whether it has applied the command`;
    throw indeterminate(limits, "sessionExpired", { cause: new SessionExpiredError(this.id, "expired", message) });
  }

  private expire(): void {
    if (this.currentState === "open") this.currentState = "expired";
    this.keepAlive.stop();
    this.window.waiting.refuseAll(new SessionExpiredError(this.id));
    this.stopFollowing();
  }
}

/** The node's options that concern the session of a store. */
interface StoreSessionSettings extends Pick<
  NodeLimits,
  "requestTimeoutMs" | "maxPendingBytes" | "maxPendingProposals"
> {
  readonly clock: Clock;
  readonly format?: number;
}

/**
 * The session of a replicated store. It opens on first use, and again whenever it has expired. An action that the
 * cluster refuses because of the expiry moves to the new session, unless an earlier attempt may have taken effect: the
 * new session could then apply the action a second time.
 */
export class StoreSession<C, R> {
  private current: ClientSession<C, R> | null = null;
  /** The retrier of the session that is being opened; null if none is. */
  private opener: Retrier | null = null;
  /** The calls that wait for a session to open. */
  private readonly waiting: WaitingLine<ClientSession<C, R>>;
  private readonly pendingBytes: PendingBytes;
  private readonly settings: SessionSettings;

  constructor(
    private readonly node: SessionNode<C, R>,
    { maxPendingProposals, ...settings }: StoreSessionSettings,
  ) {
    const maxWaiting = Math.max(maxPendingProposals, SESSION_OPTIONS.maxWaiting.default);
    this.settings = { ...settings, maxWaiting, maxWaitingOption: "maxPendingProposals" };
    this.waiting = new WaitingLine(settings.clock, () => this.opener?.diagnose());
    this.pendingBytes = new PendingBytes(settings.maxPendingBytes);
  }

  /**
   * Replicates an action, which takes effect exactly once.
   * @param bytes the length of the encoded action.
   * @throws the errors of `ClientSession.propose`, except SessionExpiredError.
   */
  async dispatch(action: C, bytes: number, options: CallOptions): Promise<Applied<R>> {
    const limits = limitsOf("dispatch", options, this.settings.requestTimeoutMs, this.settings.clock);
    const release = this.pendingBytes.reserve(bytes);
    try {
      for (;;) {
        const session = this.current?.state === "open" ? this.current : await this.whenOpen(limits);
        try {
          return await session.send(action, limits);
        } catch (error) {
          if (!(error instanceof SessionExpiredError)) throw error;
        }
      }
    } finally {
      release();
    }
  }

  /** Closes the session. `timeoutMs` includes the wait for a session that is still opening. */
  async close(timeoutMs: number): Promise<void> {
    const { clock } = this.settings;
    const limits = limitsOf("close", {}, timeoutMs, clock);
    const session = this.opener === null ? this.current : await this.waiting.wait(limits);
    await session?.close({ timeoutMs: Math.max(1, limits.deadline - clock.now()) });
  }

  private whenOpen(limits: Limits): Promise<ClientSession<C, R>> {
    const session = this.waiting.wait(limits);
    if (this.opener === null) void this.open();
    return session;
  }

  /** Opens a session for the waiting calls, or passes them the reason why it can't. Never rejects. */
  private async open(): Promise<void> {
    const { node, settings, waiting } = this;
    const { clock, requestTimeoutMs } = settings;
    this.opener = new Retrier(node, clock, SESSION_OPTIONS.attemptTimeoutMs.default);
    while (waiting.length > 0) {
      try {
        const session = await open(node, this.opener, settings, limitsOf("openSession", {}, requestTimeoutMs, clock));
        // Let the waiting calls go on before new calls see the session, so that actions keep their order.
        while (waiting.length > 0 && session.state === "open") {
          waiting.admitAll(session);
          await Promise.resolve();
        }
        this.current = session;
      } catch (error) {
        // A waiting call gives up at its own deadline, which may be later than that of the opening.
        if (!(error instanceof TimeoutError)) waiting.refuseAll(error);
      }
    }
    this.opener = null;
  }
}
