import type { Applied } from "../base/call.js";
import {
  ActionRefusedError,
  messageOf,
  OverloadedError,
  ProposalIndeterminateError,
  ResultLostError,
  StoppedError,
  TimeoutError,
} from "../base/errors.js";
import { type Limits, limitsOf } from "../base/limits.js";
import { defaultCommandCodec } from "../codec/index.js";
import type { Attempt } from "../coordination/coordinator.js";
import { momentOf, msSince } from "../coordination/lock.js";
import { diagnosisOf, type Patience, persist } from "../coordination/retrying.js";
import { newSecret } from "../coordination/surroundings.js";
import type { Calls } from "../remote/protocol.js";
import { SequenceWindow } from "../store/sessions/sequence-window.js";
import { type Conditions, errorOfTerms } from "../store/sessions/terms.js";
import { WaitingLine } from "../store/sessions/waiting-line.js";
import { keepsWills, renewWills, type WillSession, type WillsParts } from "./remote-wills.js";

interface SessionParts extends WillsParts {
  readonly version: number;
  readonly requestTimeoutMs: number;
}

interface Session extends WillSession {
  readonly timeoutMs: number;
  readonly window: SequenceWindow;
}

type RemoteDispatched = Omit<Applied<unknown>, "value"> & { readonly value?: unknown };
type Outcome = Calls["dispatch"][1];

const PATIENCE = { attemptMs: 2_000 };
const MIN_ATTEMPT_MS = 250;
const MAX_PENDING = { calls: 100_000, bytes: 64 << 20 };
const CLOSE_MS = 500;

/**
 * Makes the actions of a remote store take effect exactly once. The session opens at the first action. It sends no
 * keep-alives unless it has wills, because most clients are idle. Instead, it is replaced once half its timeout has
 * passed without use, unless the cluster confirms that it still has wills.
 */
export class RemoteSession {
  private readonly codec = defaultCommandCodec<unknown>();
  private current: Session | null = null;
  private isOpening = false;
  /** Why the last attempt to open has failed. `links` forgets that as soon as the same member sends a frame. */
  private openingProblem: string | undefined;
  /** The calls that wait for a session to open. */
  private readonly waiting: WaitingLine<Session>;
  private readonly pending = { calls: 0, bytes: 0 };

  constructor(private readonly parts: SessionParts) {
    this.waiting = new WaitingLine(parts.clock, () => this.openingProblem ?? parts.links.diagnose());
  }

  /** Resolves with the position of the action, and with its `value` if the store has a `result`. */
  async dispatch(action: unknown, conditions: Conditions, limits: Limits): Promise<RemoteDispatched> {
    const { pending } = this;
    const bytes = this.codec.encode(action);
    if (pending.calls >= MAX_PENDING.calls || (pending.bytes > 0 && pending.bytes + bytes.length > MAX_PENDING.bytes))
      throw new OverloadedError("actions of one remote store that wait", pending.calls, "await some of them first");
    pending.calls += 1;
    pending.bytes += bytes.length;
    try {
      return this.dispatched(await this.deliver(bytes, conditions, limits), conditions);
    } finally {
      pending.calls -= 1;
      pending.bytes -= bytes.length;
    }
  }

  /** True while the session has wills, or may have. */
  get hasWills(): boolean {
    return this.current?.isRenewed === true;
  }

  /** Frees the session in the cluster, which fires its wills. If that fails, the session expires. */
  async close(): Promise<void> {
    if (this.current === null || (this.pending.calls > 0 && !this.hasWills)) return;
    const { session, secret } = this.current;
    this.current = null;
    const closing = this.parts.links.call("close", { session, secret }, { timeoutMs: CLOSE_MS, signal: undefined });
    await closing.catch(() => undefined);
  }

  private async deliver(action: Uint8Array, conditions: Conditions, limits: Limits): Promise<Outcome> {
    let isUncertain = false;
    for (;;) {
      let outcome: Outcome;
      try {
        const session = await this.session(limits);
        outcome = await this.deliverIn(session, { action, ...conditions }, limits, () => (isUncertain = true));
      } catch (error) {
        throw isUncertain ? inDoubt(error, limits) : error;
      }
      if (outcome.type !== "refused" || outcome.reason !== "noSession") return outcome;
      // A new session would apply the action a second time, unless it has a key.
      if (isUncertain && conditions.key === undefined)
        throw new ProposalIndeterminateError("sessionExpired", { advice: ADVICE });
    }
  }

  private async deliverIn(
    own: Session,
    call: Conditions & { readonly action: Uint8Array },
    limits: Limits,
    onDoubt: () => void,
  ): Promise<Outcome> {
    const { links, version, clock } = this.parts;
    const { session, secret, window } = own;
    const sequence = window.take() ?? (await window.waiting.wait(limits));
    const renew = (): void => void renewWills(own, this.parts);
    const attemptOnce = async (attempt: Attempt): Promise<Outcome> => {
      const sent = momentOf(clock);
      const request = {
        ...call,
        session,
        secret,
        sequence,
        ackedThrough: window.ackedThrough,
        version,
        isRenewing: true,
      };
      const outcome = await links.call("dispatch", request, { ...attempt, deadline: limits.deadline }, () => {
        renew();
        onDoubt();
      });
      if (outcome.hasWills) renew();
      if (outcome.type !== "refused" || outcome.reason !== "noSession") return ((own.usedAt = sent), outcome);
      if (this.current === own) this.current = null;
      // The network may have doubled the call, and the session may have expired between the two copies.
      if (msSince(sent, clock) >= own.timeoutMs / 2) onDoubt();
      return outcome;
    };
    try {
      return await persist(attemptOnce, limits, this.parts, PATIENCE);
    } finally {
      window.settle(sequence);
    }
  }

  private session(limits: Limits): Session | Promise<Session> {
    const { current } = this;
    const isFresh = current !== null && msSince(current.usedAt, this.parts.clock) < current.timeoutMs / 2;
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
    const patience = { attemptMs: Math.min(PATIENCE.attemptMs, Math.max(MIN_ATTEMPT_MS, timeoutMs)) };
    while (this.waiting.length > 0) {
      try {
        this.waiting.admitAll((this.current = await this.open(patience)));
      } catch (error) {
        // A waiting call gives up at its own deadline, which may be later than that of the opening.
        if (!(error instanceof TimeoutError)) this.waiting.refuseAll(error);
      }
    }
    this.isOpening = false;
    this.openingProblem = undefined;
  }

  private async open(patience: Patience): Promise<Session> {
    const { links, clock, random, requestTimeoutMs, stopped } = this.parts;
    const secret = newSecret(random);
    const limits = limitsOf("openSession", { signal: stopped }, requestTimeoutMs, clock);
    const { current } = this;
    if (current !== null && (await keepsWills(current, limits, this.parts))) return current;
    this.current = null;
    let usedAt = momentOf(clock);
    const attemptOnce = (attempt: Attempt): Promise<Calls["open"][1]> => {
      usedAt = momentOf(clock);
      return links.call("open", { secret }, attempt).catch((error: unknown) => {
        this.openingProblem = diagnosisOf(error);
        throw error;
      });
    };
    const opened = await persist(attemptOnce, limits, this.parts, patience);
    if (opened.type !== "opened") throw errorOfTerms(opened, {}) ?? unexpected(opened);
    const window = new SequenceWindow(opened.maxResultsPerSession, clock, () => links.diagnose());
    return { session: opened.session, secret, timeoutMs: opened.sessionTimeoutMs, window, usedAt };
  }

  private dispatched(outcome: Outcome, { key, lock }: Conditions): RemoteDispatched {
    if (outcome.type !== "applied")
      throw errorOfTerms(outcome, { key: key === undefined ? key : { name: key }, lock }) ?? unexpected(outcome);
    const { index, term, value } = outcome;
    if (!value.ok) throw new ActionRefusedError(value.message);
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
