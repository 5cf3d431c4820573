import { AccessError, ProposalIndeterminateError } from "../../base/errors.js";
import { judge } from "../../base/retry-rules.js";
import { type Limits, limitsOf } from "../../base/limits.js";
import { isPromise } from "../../base/ports.js";
import type { Attempt } from "../../store/coordination/coordinator.js";
import { momentOf, msSince } from "../../store/coordination/lock.js";
import { diagnosisOf, type RetryPolicy, retryUntil } from "../../store/coordination/retrying.js";
import { newSecret } from "../../store/coordination/clock-and-random.js";
import type { Calls, DispatchRequest, Identity } from "../member/protocol.js";
import { isLoginChanged, isSlow } from "../member/wire-errors.js";
import { SequenceWindow } from "../../store/sessions/sequence-window.js";
import { type Conditions, errorOfMetaRefusal } from "../../store/sessions/command-meta.js";
import { WaitingLine } from "../../store/coordination/waiting-line.js";
import type { CallOwner } from "./call-owner.js";
import { InOrder } from "./in-order.js";
import type { Identify, Reply } from "./links.js";
import { ACTION_POLICY } from "./policies.js";
import { RemoteWills, type SessionHandle, type WillsParts } from "./remote-wills.js";
import { CLOSE_MS, MIN_OPENING_MS } from "./tuning.js";

export interface SessionParts extends WillsParts {
  readonly version: number;
  readonly requestTimeoutMs: number;
}

interface Session {
  readonly handle: SessionHandle;
  readonly wills: RemoteWills;
  readonly timeoutMs: number;
  readonly window: SequenceWindow;
  /** The actions that are under way in it. */
  calls: number;
}

/** Why the caller with these credentials could open no session. */
interface FailedOpening {
  readonly error: unknown;
  readonly bearer: Identity["bearer"] | undefined;
}

export type Action = Conditions & Pick<DispatchRequest, "action" | "buffers" | "hasOptions">;
export type Outcome = Calls["dispatch"][1];

/** A member's answer to an action, and the wills of its session. */
export interface Answered {
  readonly outcome: Outcome;
  readonly wills: RemoteWills;
}

/**
 * The session of one user of a remote store. It opens at the first action. It sends no keep-alives unless it has wills,
 * because most clients are idle. Instead, it is replaced once half its timeout has passed without use, unless the cluster
 * confirms that it still has wills.
 */
export class RemoteSession {
  /** Counts what an action may have waited for: attempts that are repeated, and openings and actions that have ended. */
  delays = 0;
  #current: Session | null = null;
  #isOpening = false;
  /** Why the last attempt to open has failed. `links` forgets that as soon as the same member sends a frame. */
  #openingProblem: string | undefined;
  /** The calls that wait for a session to open. */
  readonly #waiting: WaitingLine<Session | FailedOpening>;
  readonly #order: InOrder;
  /** The same for all its retries, so that actions that have failed together return in their order. */
  #jitter: number | undefined;
  /** The credentials of the latest request that a member has answered. */
  #latest: Identity | undefined;
  #calls = 0;

  constructor(
    private readonly user: string | undefined,
    private readonly parts: SessionParts,
  ) {
    this.#order = new InOrder(parts.clock);
    this.#waiting = new WaitingLine(parts.clock, () => this.#openingProblem ?? parts.links.diagnose());
  }

  get isIdle(): boolean {
    return this.#calls === 0 && !this.#hasWills;
  }

  /** True while the session has wills, or may have. */
  get #hasWills(): boolean {
    return this.#current?.wills.mayExist === true;
  }

  /**
   * Sends an action until a member tells its outcome.
   * @throws {AccessError} that `isLoginChanged` if a request was that of another user.
   */
  async deliver(action: Action, caller: CallOwner, limits: Limits, onDoubt: () => void): Promise<Answered> {
    this.#calls += 1;
    try {
      for (;;) {
        const opened = await this.#session(caller, limits);
        if ("handle" in opened) return await this.#deliverIn(opened, action, caller, limits, onDoubt);
        // Other credentials may have more rights. And a call gives up at its own deadline, not at that of the opening.
        if (opened.bearer === caller.identity?.bearer && judge(opened.error) !== "again") throw opened.error;
      }
    } finally {
      this.#calls -= 1;
    }
  }

  /** See `RemoteActions.close`. */
  async close(isLeaving = false): Promise<void> {
    const current = this.#current;
    if (current === null || ((isLeaving || this.#calls > 0) && !this.#hasWills)) return;
    this.#current = null;
    await this.#free(current, isLeaving);
  }

  /** Only the client's user has wills. Those of a visitor fire, once the actions of their session have ended. */
  #abandonWillsOfVisitor(): void {
    const current = this.#current;
    if (!current?.wills.mayExist || this.user === this.parts.links.user.name) return;
    this.#current = null;
    current.wills.abandon();
    if (current.calls === 0) void this.#free(current);
  }

  /** Never rejects: a session that can't be freed expires. */
  #free({ handle: { session, secret, user } }: Session, isLeaving = false): Promise<unknown> {
    const { links } = this.parts;
    const attempt = { timeoutMs: CLOSE_MS, signal: undefined };
    // The request names no user, so that the wills fire even if another user has logged in.
    const close = (identify: Identify): Promise<unknown> =>
      links.call("close", { session, secret }, { identify, ...attempt });
    // The store's own login may lack the right to write, and a visitor's may have expired.
    const isOfStore = user === links.user.name && this.#latest?.source !== "option";
    const known = isLeaving ? links.latest : isOfStore ? undefined : this.#latest;
    return close(known ? () => ({ ...known, context: null }) : links.identifyStore)
      .catch((error: unknown) => error instanceof AccessError && close(known ? links.identifyStore : links.identify))
      .catch(() => undefined);
  }

  async #deliverIn(
    own: Session,
    call: Action,
    caller: CallOwner,
    limits: Limits,
    onDoubt: () => void,
  ): Promise<Answered> {
    const { links, version, clock } = this.parts;
    const { handle, wills, window } = own;
    const { session, secret, user } = handle;
    const sequence = window.take() ?? (await window.waiting.wait(limits));
    // The spread comes last, because a field after a leading spread gives each object a hidden class of its own.
    const request = {
      session,
      secret,
      user,
      sequence,
      ackedThrough: 0,
      version,
      isRenewing: true as const,
      isRepeat: false,
      limitMs: limits.timeoutMs,
      leftMs: 0,
      ...call,
    };
    const identify: Identify = () => {
      const identity = caller.identifyAttempt();
      if (!isPromise(identity) && !this.#order.isBusy) return identity;
      // `Promise.resolve` makes a plain value take as many microtasks as a promise.
      return this.#order.add(identity, limits).then(() => Promise.resolve(identity));
    };
    // Wills outlast the call and its `token`, so the client's login renews them.
    const keepWills = (certainty: "made" | "mayBeMade"): void =>
      caller.hasToken ? links.user.context.runInAsyncScope(() => wills.keep(certainty)) : wills.keep(certainty);
    const attemptOnce = async (attempt: Attempt): Promise<Answered> => {
      const sent = momentOf(clock);
      request.ackedThrough = window.ackedThrough;
      request.leftMs = Math.ceil(limits.deadline - sent.at);
      const { value: outcome, identity } = await links.call(
        "dispatch",
        request,
        { deadline: limits.deadline, identify, ...attempt },
        (error) => {
          request.isRepeat ||= isSlow(error);
          keepWills("mayBeMade");
          onDoubt();
        },
      );
      this.#latest = identity;
      if (outcome.hasWills) keepWills("made");
      if (outcome.type !== "refused" || outcome.reason !== "noSession") handle.usedAt = sent;
      else {
        if (this.#current === own) this.#current = null;
        // The network may have doubled the call, and the session may have expired between the two copies.
        if (msSince(sent, clock) >= own.timeoutMs / 2) onDoubt();
      }
      return { outcome, wills };
    };
    own.calls += 1;
    try {
      return await this.#retryUntil(attemptOnce, limits, ACTION_POLICY);
    } finally {
      window.settle(sequence);
      this.#abandonWillsOfVisitor();
      if (--own.calls === 0 && wills.areAbandoned) void this.#free(own);
    }
  }

  #session(caller: CallOwner, limits: Limits): Session | Promise<Session | FailedOpening> {
    const current = this.#current;
    const isFresh = current && msSince(current.handle.usedAt, this.parts.clock) < current.timeoutMs / 2;
    if (isFresh && !this.#isOpening) return current;
    const admitted = this.#waiting.wait(limits);
    // A call whose time is up only waits for its timer. Openings that fail at once could keep that from firing.
    const hasTime = this.parts.clock.now() < limits.deadline;
    if (hasTime && !this.#isOpening && this.#waiting.length > 0) void this.#openForWaiting(caller, limits);
    return admitted;
  }

  /** Opens a session for the waiting calls, in the async context of the first. Never rejects. */
  async #openForWaiting({ identity, identify }: CallOwner, { timeoutMs, deadline, signal }: Limits): Promise<void> {
    this.#isOpening = true;
    if (!this.#hasWills) this.#current = null;
    // The first attempt ends in time for the caller to learn a member's reason, such as a member that is not upgraded.
    const attemptMs = Math.min(ACTION_POLICY.attemptMs, Math.max(MIN_OPENING_MS, timeoutMs));
    // Once that caller has gone, its credentials may be gone too, so the next one takes over.
    const isTemporary = (error: unknown): boolean =>
      judge(error) === "again" && !signal?.aborted && this.parts.clock.now() < deadline;
    try {
      this.#waiting.admitAll(
        (this.#current = await this.#open(identify, { attemptMs, isTemporary, isLasting: ACTION_POLICY.isLasting })),
      );
      this.#openingProblem = undefined;
    } catch (error) {
      this.#waiting.admitAll({ error, bearer: identity?.bearer });
    }
    this.#isOpening = false;
  }

  async #open(identify: Identify, retryPolicy: RetryPolicy): Promise<Session> {
    const { links, clock, random, requestTimeoutMs, stopped } = this.parts;
    const secret = newSecret(random);
    const limits = limitsOf("openSession", { signal: stopped }, requestTimeoutMs, clock);
    const current = this.#current;
    if (current && (await current.wills.confirm(limits, identify, () => (this.delays += 1))) && this.#current) {
      this.delays += 1;
      return this.#current;
    }
    this.#current = null;
    const request = { secret, user: this.user, isRepeat: false };
    const onDoubt = (error: unknown): void => void (request.isRepeat ||= isSlow(error));
    let usedAt = momentOf(clock);
    const attemptOnce = (attempt: Attempt): Promise<Reply<"open">> => {
      usedAt = momentOf(clock);
      return links
        .call("open", request, { deadline: limits.deadline, identify, ...attempt }, onDoubt)
        .catch((error: unknown) => {
          this.#openingProblem = diagnosisOf(error);
          throw error;
        });
    };
    const { value: opened, identity } = await this.#retryUntil(attemptOnce, limits, retryPolicy);
    this.#latest = identity;
    if (opened.type !== "opened") throw errorOfMetaRefusal(opened, {}) ?? unexpected(opened);
    const window = new SequenceWindow(opened.maxResultsPerSession, clock, () => links.diagnose());
    const handle = { session: opened.session, secret, user: this.user, usedAt };
    return { handle, wills: new RemoteWills(handle, this.parts), timeoutMs: opened.sessionTimeoutMs, window, calls: 0 };
  }

  /** Counts each attempt among the `delays`, unless it has shown another user. */
  #retryUntil<T>(attemptOnce: (attempt: Attempt) => Promise<T>, limits: Limits, policy: RetryPolicy): Promise<T> {
    const counted = (attempt: Attempt): Promise<T> => {
      const result = attemptOnce(attempt);
      const count = (outcome: unknown): unknown => isLoginChanged(outcome) || (this.delays += 1);
      result.then(count, count);
      return result;
    };
    const { clock, random } = this.parts;
    return retryUntil(counted, limits, { clock, random: () => (this.#jitter ??= random()) }, policy);
  }
}

export const ADVICE = "dispatch the action again only if it has a `key`, or look at the state first";

export function unexpected(outcome: Outcome): ProposalIndeterminateError {
  const diagnosis = `the member has answered with "${outcome.type === "refused" ? outcome.reason : outcome.type}"`;
  return new ProposalIndeterminateError("resultLost", { advice: ADVICE, diagnosis });
}
