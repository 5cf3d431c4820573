import { OverloadedError } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import { within } from "../../base/waits.js";
import { diagnoseMetrics } from "../../events/diagnosis.js";
import type { WriteAdmission } from "../../events/internals.js";
import type { CoordinationService } from "../../store/coordination/coordination-service.js";
import type { DispatchRequest } from "./protocol.js";

/** An action with a longer limit keeps its place for this long. A later repeat lines up again. */
const MAX_PENDING_MS = 60_000;
/** The same, after its attempt, for the action of a client up to 0.4.0. Those don't tell their limit. */
const UNTOLD_PENDING_MS = 10_000;
/** After this time, a client has tried every member. With a shorter limit, its first repeat may be its last. */
const ROUND_MS = 3_000;
/** How long a member trusts a sign that the other members are no faster. */
const ALL_SLOW_MS = 20_000;

/**
 * The actions of clients that this member has proposed. An attempt of a client ends after 1.6 s, but its action stays in
 * the log or in a queue. So it is pending for the time limit of its whole call, and repeats and hedges wait for it.
 */
export class PendingActions<R> {
  private readonly pending = new Map<string, { readonly startedAt: number; readonly result: Promise<R> }>();
  /**
   * A client gives up at a refusal, although another member might have served it. So this member refuses clients only
   * after one has come back with an old action, which no member has answered. If only this member is slow, none does.
   * That says nothing of actions with a longer time limit. The overload of another member is a sign too.
   */
  private allSlow = { limitMs: 0, until: -Infinity };
  /** False until this member has answered an action quickly. Before that, its queue may be only its own catching up. */
  private hasKeptUp = false;

  constructor(
    private readonly service: Pick<CoordinationService, "clock" | "node" | "results">,
    private readonly admission: WriteAdmission,
  ) {}

  noteRepeat(call: DispatchRequest): void {
    const { limitMs = Infinity } = call;
    const now = this.service.clock.now();
    this.admission.sample(now); // new actions may come only in rare batches
    const ageMs = now - (this.pending.get(keyOf(call))?.startedAt ?? now);
    if (limitMs <= ROUND_MS || ageMs >= Math.max(ROUND_MS, limitMs / 3)) this.noteAllSlow(limitMs);
  }

  /**
   * Proposes the action, unless it is pending or refused, and waits for its result within the limits of the attempt.
   * @param propose gets the time for which the action may stay pending.
   */
  resultOf(call: DispatchRequest, limits: Limits, propose: (pendingMs: number) => Promise<R>): Promise<R> {
    const { clock, node } = this.service;
    const result = this.pending.get(keyOf(call))?.result ?? this.begin(call, limits, propose);
    return within(result, limits, clock, () => diagnoseMetrics(node.metrics.value));
  }

  private begin(call: DispatchRequest, attempt: Limits, propose: (pendingMs: number) => Promise<R>): Promise<R> {
    const { clock } = this.service;
    const { limitMs = Infinity } = call;
    const startedAt = clock.now();
    // A repeat may have taken effect already, and its first attempt has been counted. After a lost connection, a client
    // doesn't mark its repeat, but takes a refusal for an unknown outcome.
    const admission = call.isRepeat === true || this.isSettled(call) ? undefined : this.admission;
    const refusal = admission?.admit(startedAt, limitMs, !this.areAllSlowFor(limitMs));
    if (refusal) return refusal.catch((error: unknown) => this.refuse(error as OverloadedError, limitMs));
    const key = keyOf(call);
    const pendingMs = Math.min(call.limitMs ?? attempt.timeoutMs + UNTOLD_PENDING_MS, MAX_PENDING_MS);
    const result = propose(pendingMs).finally(() => this.pending.delete(key));
    this.pending.set(key, { startedAt, result });
    const noteFailed = (error: unknown): void => {
      // Otherwise only an attempt has failed, or another member may have answered the caller.
      const hasCallerFailed = clock.now() - startedAt >= limitMs / 2 && this.areAllSlowFor(limitMs);
      if (this.isSettled(call)) admission?.noteAnswered(startedAt);
      else admission?.noteFailed(hasCallerFailed ? error : null, limitMs);
    };
    const noteAnswered = (): void => {
      this.hasKeptUp ||= clock.now() - startedAt < ROUND_MS;
      admission?.noteAnswered(startedAt);
    };
    result.then(noteAnswered, noteFailed);
    return result;
  }

  private areAllSlowFor(limitMs: number): boolean {
    const { allSlow, hasKeptUp } = this;
    return hasKeptUp && this.service.clock.now() < allSlow.until && limitMs <= Math.max(ROUND_MS, allSlow.limitMs);
  }

  private noteAllSlow(limitMs: number): void {
    const now = this.service.clock.now();
    if (now >= this.allSlow.until || limitMs >= this.allSlow.limitMs)
      this.allSlow = { limitMs, until: now + ALL_SLOW_MS };
  }

  private isSettled({ session, secret, sequence }: DispatchRequest): boolean {
    return this.service.results?.isSettled?.(session, secret, sequence) === true;
  }

  /** Clients of every release pass a refusal on to their caller only at the scope `cluster`. */
  private refuse({ resource, limit, message, retryAfterMs = 0 }: OverloadedError, limitMs: number): never {
    // If the queue stays long in spite of the refusals, this member may be the only slow one by now.
    if (retryAfterMs < ROUND_MS) this.noteAllSlow(limitMs);
    throw Object.assign(new OverloadedError(resource, limit, "", "cluster"), { message, retryAfterMs });
  }
}

function keyOf({ session, sequence, secret }: DispatchRequest): string {
  return `${session} ${sequence} ${secret}`;
}
