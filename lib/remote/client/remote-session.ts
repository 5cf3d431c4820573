import type { Applied } from "../../base/call.js";
import {
  ActionRefusedError,
  messageOf,
  OverloadedError,
  ProposalIndeterminateError,
  ResultLostError,
  StoppedError,
  TimeoutError,
} from "../../base/errors.js";
import { judge } from "../../base/judgement.js";
import { type Limits, limitsOf } from "../../base/limits.js";
import { defaultCommandCodec } from "../../base/codec/index.js";
import type { Attempt } from "../../store/coordination/coordinator.js";
import { momentOf, msSince } from "../../store/coordination/lock.js";
import { diagnosisOf, type RetryPolicy, retryUntil } from "../../store/coordination/retrying.js";
import { newSecret } from "../../store/coordination/clock-and-random.js";
import type { Calls } from "../member/protocol.js";
import { isLoginChanged, isSlow, loginChanged } from "../member/wire-errors.js";
import { SequenceWindow } from "../../store/sessions/sequence-window.js";
import { type Conditions, errorOfMetaRefusal } from "../../store/sessions/command-meta.js";
import { WaitingLine } from "../../store/sessions/waiting-line.js";
import type { Reply } from "./links.js";
import type { Login } from "./logins.js";
import { RemoteWills, type SessionHandle, type WillsParts } from "./remote-wills.js";

interface SessionParts extends WillsParts {
  readonly version: number;
  readonly requestTimeoutMs: number;
}

interface Session {
  readonly handle: SessionHandle;
  readonly wills: RemoteWills;
  readonly timeoutMs: number;
  readonly window: SequenceWindow;
}

type RemoteDispatched = Omit<Applied<unknown>, "value"> & { readonly value?: unknown };
type Outcome = Calls["dispatch"][1];

/** What has become of an action, and the wills of the session in which that happened. */
interface Delivery {
  readonly dispatched: RemoteDispatched;
  readonly wills: RemoteWills;
}

/** A balancer may lead two attempts in a row to a frozen member, while a slow commit needs no longer attempt. */
const RETRY_POLICY = { attemptMs: 2_000, steadyAttempts: 2 };
const MIN_ATTEMPT_MS = 250;
const MAX_PENDING = { calls: 100_000, bytes: 64 << 20 };
const CLOSE_MS = 500;

/**
 * Makes the actions of a remote store take effect exactly once. The session opens at the first action. It sends no
 * keep-alives unless it has wills, because most clients are idle. Instead, it is replaced once half its timeout has
 * passed without use, unless the cluster confirms that it still has wills. A change of login ends it.
 */
export class RemoteSession {
  /** That of the latest action that is known to have taken effect. */
  lastIndex = 0;
  private readonly codec = defaultCommandCodec<unknown>();
  private current: Session | null = null;
  private isOpening = false;
  /** Why the last attempt to open has failed. `links` forgets that as soon as the same member sends a frame. */
  private openingProblem: string | undefined;
  /** The calls that wait for a session to open. */
  private readonly waiting: WaitingLine<Session>;
  private readonly pending = { calls: 0, bytes: 0 };
  /** Counts the attempts that have failed and are repeated. */
  private retries = 0;
  /** Counts the openings and actions that have ended under each login. Later actions may have waited for them. */
  private readonly ended = new WeakMap<Login, number>();

  constructor(private readonly parts: SessionParts) {
    this.waiting = new WaitingLine(parts.clock, () => this.openingProblem ?? parts.links.diagnose());
    parts.links.logins.changes.subscribe(() => void this.close());
  }

  /** `dispatched` has the position of the action, and its `value` if the store has a `result`. */
  async dispatch(action: unknown, conditions: Conditions, limits: Limits): Promise<Delivery> {
    const { pending } = this;
    const bytes = this.codec.encode(action);
    if (pending.calls >= MAX_PENDING.calls || (pending.bytes > 0 && pending.bytes + bytes.length > MAX_PENDING.bytes))
      throw new OverloadedError("actions of one remote store that wait", pending.calls, "await some of them first");
    pending.calls += 1;
    pending.bytes += bytes.length;
    try {
      return await this.deliver(bytes, conditions, limits);
    } finally {
      pending.calls -= 1;
      pending.bytes -= bytes.length;
    }
  }

  /** True while the session has wills, or may have. */
  get hasWills(): boolean {
    return this.current?.wills.mayExist === true;
  }

  /** Frees the session in the cluster, which fires its wills. If that fails, the session expires. */
  async close(how: { readonly isLeaving?: true } = {}): Promise<void> {
    if (this.current === null || (this.pending.calls > 0 && !this.hasWills)) return;
    const { session, secret } = this.current.handle;
    this.current = null;
    const closing = this.parts.links.call(
      "close",
      { session, secret, ...how },
      { timeoutMs: CLOSE_MS, signal: undefined },
    );
    await closing.catch(() => undefined);
  }

  /**
   * An action belongs to the user of its first request, which may be the first to show a new login. But if anything
   * was retried, or the action has waited for a request of the former user, the login may have changed after the call.
   * The action then stays with the user who was known before.
   */
  private async deliver(action: Uint8Array, conditions: Conditions, limits: Limits): Promise<Delivery> {
    const { retries } = this;
    const { logins } = this.parts.links;
    let login = logins.current;
    const ended = this.ended.get(login);
    let [isUncertain, isUserCertain] = [false, false];
    for (;;) {
      let session: Session;
      let outcome: Outcome | null;
      try {
        session = await this.session(limits);
        if (session.handle.login.user !== login.user) {
          if (session.handle.login !== logins.current) continue; // it was being opened for the previous user
          const hasWaited = this.retries > retries || this.ended.get(login) !== ended;
          if (isUncertain || isUserCertain || hasWaited) throw loginChanged();
          [login, isUserCertain] = [session.handle.login, true];
        }
        outcome = await this.deliverIn(session, { action, ...conditions }, limits, () => (isUncertain = true));
        if (outcome === null && isUncertain) throw loginChanged();
      } catch (error) {
        throw isUncertain ? inDoubt(error, limits) : error;
      }
      if (outcome === null) continue;
      if (outcome.type !== "refused" || outcome.reason !== "noSession")
        return { dispatched: this.dispatched(outcome, conditions), wills: session.wills };
      isUserCertain = true;
      // A new session would apply the action a second time, unless it has a key.
      if (isUncertain && conditions.key === undefined)
        throw new ProposalIndeterminateError("sessionExpired", { advice: ADVICE });
    }
  }

  /** Resolves with null if the request was that of another user than the session's. */
  private async deliverIn(
    own: Session,
    call: Conditions & { readonly action: Uint8Array },
    limits: Limits,
    onDoubt: () => void,
  ): Promise<Outcome | null> {
    const { links, version, clock } = this.parts;
    const { handle, wills, window } = own;
    const { session, secret, login } = handle;
    const sequence = window.take() ?? (await window.waiting.wait(limits));
    const flags = { isRenewing: true, isRepeat: false };
    // The spreads come last, because a field after a leading spread gives each object a hidden class of its own.
    const request = { session, secret, user: login.user, sequence, ackedThrough: 0, version, ...flags, ...call };
    const attemptOnce = async (attempt: Attempt): Promise<Outcome> => {
      const sent = momentOf(clock);
      request.ackedThrough = window.ackedThrough;
      const { value: outcome } = await links.call(
        "dispatch",
        request,
        { deadline: limits.deadline, ...attempt },
        (error) => {
          request.isRepeat ||= isSlow(error);
          wills.keep("mayBeMade");
          onDoubt();
        },
      );
      if (outcome.hasWills) wills.keep("made");
      if (outcome.type !== "refused" || outcome.reason !== "noSession") return ((handle.usedAt = sent), outcome);
      if (this.current === own) this.current = null;
      // The network may have doubled the call, and the session may have expired between the two copies.
      if (msSince(sent, clock) >= own.timeoutMs / 2) onDoubt();
      return outcome;
    };
    try {
      const outcome = await this.retryUntil(attemptOnce, limits, RETRY_POLICY);
      this.noteEnd(login);
      return outcome;
    } catch (error) {
      if (isLoginChanged(error)) return null;
      this.noteEnd(login);
      throw error;
    } finally {
      window.settle(sequence);
    }
  }

  private noteEnd(login: Login): void {
    this.ended.set(login, (this.ended.get(login) ?? 0) + 1);
  }

  private session(limits: Limits): Session | Promise<Session> {
    const { current } = this;
    const { links, clock } = this.parts;
    const isFresh =
      current?.handle.login === links.logins.current && msSince(current.handle.usedAt, clock) < current.timeoutMs / 2;
    if (isFresh && !this.isOpening) return current;
    const admitted = this.waiting.wait(limits);
    if (!this.isOpening) void this.openForWaiting(limits);
    return admitted;
  }

  /** Opens a session for the waiting calls, or passes them the reason why it can't. Never rejects. */
  private async openForWaiting({ timeoutMs }: Limits): Promise<void> {
    this.isOpening = true;
    if (!this.hasWills) this.current = null;
    // The first attempt ends in time for the caller to learn a member's reason, such as a member that is not upgraded.
    const retryPolicy = { attemptMs: Math.min(RETRY_POLICY.attemptMs, Math.max(MIN_ATTEMPT_MS, timeoutMs)) };
    while (this.waiting.length > 0) {
      try {
        const login = this.parts.links.logins.current;
        this.current = await this.open(retryPolicy);
        if (this.current.handle.login.user === login.user) this.noteEnd(login);
        this.waiting.admitAll(this.current);
      } catch (error) {
        // A waiting call gives up at its own deadline, which may be later than that of the opening.
        if (!(error instanceof TimeoutError)) this.waiting.refuseAll(error);
      }
    }
    this.isOpening = false;
    this.openingProblem = undefined;
  }

  private async open(retryPolicy: RetryPolicy): Promise<Session> {
    const { links, clock, random, requestTimeoutMs, stopped } = this.parts;
    const secret = newSecret(random);
    const limits = limitsOf("openSession", { signal: stopped }, requestTimeoutMs, clock);
    const { current } = this;
    if (current !== null && (await current.wills.confirm(limits, () => (this.retries += 1)))) return current;
    this.current = null;
    const request = { secret, isRepeat: false };
    const onDoubt = (error: unknown): void => void (request.isRepeat ||= isSlow(error));
    let usedAt = momentOf(clock);
    const attemptOnce = (attempt: Attempt): Promise<Reply<"open">> => {
      usedAt = momentOf(clock);
      return links.call("open", request, { ...attempt, deadline: limits.deadline }, onDoubt).catch((error: unknown) => {
        this.openingProblem = diagnosisOf(error);
        throw error;
      });
    };
    const { value: opened, login } = await this.retryUntil(attemptOnce, limits, retryPolicy);
    if (opened.type !== "opened") throw errorOfMetaRefusal(opened, {}) ?? unexpected(opened);
    const window = new SequenceWindow(opened.maxResultsPerSession, clock, () => links.diagnose());
    const handle = { session: opened.session, secret, login, usedAt };
    return { handle, wills: new RemoteWills(handle, this.parts), timeoutMs: opened.sessionTimeoutMs, window };
  }

  private retryUntil<T>(
    attemptOnce: (attempt: Attempt) => Promise<T>,
    limits: Limits,
    retryPolicy: RetryPolicy,
  ): Promise<T> {
    const isTemporary = (error: unknown): boolean => {
      if (judge(error) !== "again") return false;
      this.retries += 1;
      return true;
    };
    return retryUntil(attemptOnce, limits, this.parts, { isTemporary, ...retryPolicy });
  }

  private dispatched(outcome: Outcome, { key, lock }: Conditions): RemoteDispatched {
    if (outcome.type !== "applied")
      throw errorOfMetaRefusal(outcome, { key: key === undefined ? key : { name: key }, lock }) ?? unexpected(outcome);
    const { index, term, value } = outcome;
    if (!value.ok) throw new ActionRefusedError(value.message);
    this.lastIndex = Math.max(this.lastIndex, index);
    if (value.result !== undefined) return { index, term, value: this.codec.decode(value.result) };
    if (outcome.hasResult === true) throw new ResultLostError(index, term);
    return { index, term };
  }
}

const ADVICE = "dispatch the action again only if it has a `key`, or look at the state first";

/** The error of a call that `error` has ended after an attempt that may have taken effect. */
function inDoubt(error: unknown, { signal }: Limits): ProposalIndeterminateError {
  if (error instanceof TimeoutError)
    return new ProposalIndeterminateError("timeout", { advice: ADVICE, diagnosis: error.diagnosis ?? undefined });
  const reason = error instanceof StoppedError ? "stopped" : signal?.aborted === true ? "aborted" : "connectionLost";
  return new ProposalIndeterminateError(reason, {
    advice: ADVICE,
    cause: error,
    ...(reason === "connectionLost" && { diagnosis: messageOf(error) }),
  });
}

function unexpected(outcome: Outcome): ProposalIndeterminateError {
  const diagnosis = `the member has answered with "${outcome.type === "refused" ? outcome.reason : outcome.type}"`;
  return new ProposalIndeterminateError("resultLost", { advice: ADVICE, diagnosis });
}
