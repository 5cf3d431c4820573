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
import type { Limits } from "../../base/limits.js";
import { within } from "../../base/waits.js";
import { withoutBuffers } from "../../base/codec/buffers.js";
import type { Attempt } from "../../store/coordination/coordinator.js";
import { diagnosisOf, retryUntil } from "../../store/coordination/retrying.js";
import { argumentCodec } from "../../store/queries/question.js";
import { type Conditions, errorOfMetaRefusal } from "../../store/sessions/command-meta.js";
import { isLoginChanged } from "../member/wire-errors.js";
import { CallOwner } from "./call-owner.js";
import { InOrder } from "./in-order.js";
import { mayBeOfCaller } from "./link-errors.js";
import type { CallLimits } from "./links.js";
import { HELLO_POLICY } from "./policies.js";
import {
  type Action,
  ADVICE,
  type Answered,
  type Outcome,
  RemoteSession,
  type SessionParts,
  unexpected,
} from "./remote-session.js";
import { LOOKUP_MS, MAX_PENDING_BYTES, MAX_PENDING_CALLS, MAX_SESSIONS, SHARED_HOLD_MS } from "./tuning.js";

type RemoteDispatched = Omit<Applied<unknown>, "value"> & { readonly value?: unknown };

/** What has become of an action. `dispatched` has its position, and its `value` if the store has a `result`. */
interface Delivery extends Answered {
  readonly dispatched: RemoteDispatched;
}

/** Makes the actions of a remote store take effect exactly once, each in a session of its caller's user. */
export class RemoteActions {
  /** That of the latest action that is known to have taken effect. */
  lastIndex = 0;
  readonly #codec = argumentCodec();
  readonly #pending = { calls: 0, bytes: 0 };
  /** By the user, the least recently used first. */
  readonly #sessions = new Map<unknown, RemoteSession>();
  readonly #order: InOrder;
  /** The actions that are in `#find`. */
  #finding = 0;
  /** By the credentials: settles once the actions that have left `#order` without their user can go on. */
  readonly #overtaken = new Map<unknown, Promise<unknown>>();

  constructor(private readonly parts: SessionParts) {
    this.#order = new InOrder(parts.clock);
  }

  async dispatch(action: unknown, fields: Omit<Action, "action" | "buffers">, limits: CallLimits): Promise<Delivery> {
    const pending = this.#pending;
    const { bytes, buffers } = withoutBuffers(this.#codec.encode(action));
    if (pending.calls >= MAX_PENDING_CALLS || (pending.bytes > 0 && pending.bytes + bytes.length > MAX_PENDING_BYTES))
      throw new OverloadedError("actions of one remote store that wait", pending.calls, "await some of them first");
    pending.calls += 1;
    pending.bytes += bytes.length;
    try {
      const owner = new CallOwner(this.parts.links, limits.identify, limits.hasToken);
      if (!owner.isKnown || this.#finding > 0) await this.#find(owner, limits);
      return await this.#deliver({ action: bytes, ...(buffers && { buffers }), ...fields }, owner, limits);
    } finally {
      pending.calls -= 1;
      pending.bytes -= bytes.length;
    }
  }

  /** Frees the sessions in the cluster, which fires their wills. A page that `isLeaving` frees only those with wills. */
  close(isLeaving = false): Promise<unknown> {
    return Promise.all([...this.#sessions.values()].map((session) => session.close(isLeaving)));
  }

  /** Holds up later actions, which may be those of other users, until the user is found or the credentials fail. */
  async #find(owner: CallOwner, limits: Limits): Promise<void> {
    const { clock, links } = this.parts;
    const { deadline } = limits;
    let problem: unknown;
    let leaveLine = (): void => undefined;
    const holdMs = (): number => (links.user.hasSeveralVisitors ? SHARED_HOLD_MS : LOOKUP_MS);
    const turn = this.#order.add(new Promise<void>((resolve) => (leaveLine = resolve)), limits, holdMs);
    const attemptOnce = (attempt: Attempt): Promise<void> =>
      owner.find({ deadline, ...attempt }).catch((error: unknown) => {
        if (mayBeOfCaller((problem = error))) leaveLine();
        throw error;
      });
    const found = retryUntil(attemptOnce, limits, this.parts, HELLO_POLICY).then(leaveLine);
    const ready = turn.then(() => this.#behindEqualCredentials(owner, found));
    this.#finding += 1;
    try {
      await within(Promise.all([found, ready]), limits, clock, () => diagnosisOf(problem) ?? links.diagnose());
    } finally {
      leaveLine();
      this.#finding -= 1;
    }
  }

  /** Others may overtake an action whose user is still unknown, but none with the same credentials. */
  #behindEqualCredentials({ identity, isKnown }: CallOwner, found: Promise<void>): Promise<unknown> | undefined {
    const overtaken = this.#overtaken;
    const bearer = identity?.bearer;
    if (!bearer || (isKnown && !overtaken.has(bearer))) return undefined;
    const own: Promise<unknown> = Promise.allSettled([overtaken.get(bearer), found]).then(
      () => overtaken.get(bearer) === own && overtaken.delete(bearer),
    );
    overtaken.set(bearer, own);
    return own;
  }

  /**
   * The first request of an action may show that its `token` names another user by now, as the id of a session does after
   * a login. The action is then that user's. But if anything was retried, or the action has waited for another request,
   * the login may have come after the call. The action is then refused.
   */
  async #deliver(action: Action, owner: CallOwner, limits: Limits): Promise<Delivery> {
    let isUncertain = false;
    for (let isFirst = true; ; isFirst = false) {
      const session = this.#sessionOf(owner);
      const { delays } = session;
      let answered: Answered;
      try {
        answered = await session.deliver(action, owner, limits, () => (isUncertain = true));
      } catch (error) {
        if (isUncertain) throw inDoubt(error, limits);
        const user = owner.identity?.bearer.user;
        const isUndelayed = isFirst && !owner.hasAsked && session.delays === delays;
        if (!(isLoginChanged(error) && owner.hasToken && isUndelayed) || user === owner.user) throw error;
        owner.user = user;
        continue;
      }
      const { outcome } = answered;
      if (outcome.type !== "refused" || outcome.reason !== "noSession")
        return { dispatched: this.#dispatched(outcome, action), ...answered };
      // A new session would apply the action a second time, unless it has a key.
      if (isUncertain && action.key === undefined)
        throw new ProposalIndeterminateError("sessionExpired", { advice: ADVICE });
    }
  }

  #sessionOf({ user }: CallOwner): RemoteSession {
    const sessions = this.#sessions;
    const session = sessions.get(user) ?? new RemoteSession(user, this.parts);
    if (sessions.size > 1) sessions.delete(user);
    for (const [otherKey, other] of sessions) {
      if (sessions.size < MAX_SESSIONS) break;
      if (other.isIdle && sessions.delete(otherKey)) void other.close();
    }
    sessions.set(user, session);
    return session;
  }

  #dispatched(outcome: Outcome, { key, lock }: Conditions): RemoteDispatched {
    if (outcome.type !== "applied")
      throw errorOfMetaRefusal(outcome, { key: key === undefined ? key : { name: key }, lock }) ?? unexpected(outcome);
    const { index, term, value } = outcome;
    if (!value.ok) throw new ActionRefusedError(value.message, {}, outcome.by);
    this.lastIndex = Math.max(this.lastIndex, index);
    if (value.result !== undefined) return { index, term, value: this.#codec.decode(value.result) };
    if (outcome.hasResult === true) throw new ResultLostError(index, term);
    return { index, term };
  }
}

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
