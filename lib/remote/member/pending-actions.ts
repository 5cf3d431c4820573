import { OverloadedError } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import { within } from "../../base/waits.js";
import { diagnoseMetrics } from "../../events/diagnosis.js";
import type { WriteAdmission } from "../../events/internals.js";
import type { CoordinationService } from "../../store/coordination/coordination-service.js";
import type { DispatchRequest } from "./protocol.js";

/** An action with a longer limit keeps its place for this long. A later repeat lines up again. */
const MAX_PENDING_MS = 60_000;
/** A call with this time limit makes only one attempt, whose time it divides among the members. */
const ONE_ATTEMPT_MS = 2_000;
/** With less than this share of its time left, a call has all but failed on this member, or on all. */
const LAST_SHARE = { here: 0.05, everywhere: 0.02 };

/**
 * The actions of clients that this member has proposed. An attempt of a client ends after 1.6 s, but its action stays in
 * the log or in a queue. So it is pending for the time limit of its whole call, and repeats and hedges wait for it.
 */
export class PendingActions<R> {
  private readonly pending = new Map<string, { readonly startedAt: number; readonly result: Promise<R> }>();

  constructor(
    private readonly service: Pick<CoordinationService, "clock" | "node" | "results">,
    private readonly admission: WriteAdmission,
  ) {}

  noteRepeat(): void {
    this.admission.sample(this.service.clock.now()); // new actions may come only in rare batches
  }

  /** A timeout of a pending action says nothing of its caller, whom another member may have answered. A last repeat does. */
  noteFailedRepeat(call: DispatchRequest, attempt: Limits): void {
    const { limitMs } = call;
    const now = this.service.clock.now();
    const ageMs = now - (this.pending.get(keyOf(call))?.startedAt ?? now);
    let leftMs = limitMs - ageMs;
    if (limitMs <= ONE_ATTEMPT_MS) leftMs = attempt.timeoutMs / 4; // the client keeps a fifth of the time for itself
    if (limitMs > MAX_PENDING_MS) leftMs = call.leftMs - attempt.timeoutMs;
    if (leftMs < LAST_SHARE.here * limitMs)
      this.admission.noteClientTimeout(limitMs, leftMs < LAST_SHARE.everywhere * limitMs);
  }

  /**
   * Proposes the action, unless it is pending or refused, and waits for its result within the limits of the attempt.
   * @param propose gets the time for which the action may stay pending.
   */
  resultOf(call: DispatchRequest, limits: Limits, propose: (pendingMs: number) => Promise<R>): Promise<R> {
    const { clock, node } = this.service;
    const result = this.pending.get(keyOf(call))?.result ?? this.begin(call, propose);
    return within(result, limits, clock, () => diagnoseMetrics(node.metrics.value));
  }

  private begin(call: DispatchRequest, propose: (pendingMs: number) => Promise<R>): Promise<R> {
    const { clock } = this.service;
    const { limitMs } = call;
    const startedAt = clock.now();
    // A repeat may have taken effect already, and its first attempt has been counted. After a lost connection, a client
    // doesn't mark its repeat, but takes a refusal for an unknown outcome.
    const admission = call.isRepeat === true || this.isSettled(call) ? undefined : this.admission;
    const refusal = admission?.admit(startedAt, limitMs, true);
    if (refusal) return refusal.catch((error: unknown) => refuseForCluster(error as OverloadedError));
    const key = keyOf(call);
    const pendingMs = Math.min(limitMs, MAX_PENDING_MS);
    const result = propose(pendingMs).finally(() => this.pending.delete(key));
    this.pending.set(key, { startedAt, result });
    const noteAnswered = (): void => admission?.noteAnswered(startedAt);
    result.then(noteAnswered, (error: unknown) => {
      if (this.isSettled(call)) return noteAnswered();
      const hasTimedOut = clock.now() - startedAt >= (1 - LAST_SHARE.here) * limitMs; // otherwise only an attempt has failed
      admission?.noteFailed(hasTimedOut ? error : null, limitMs, true);
    });
    return result;
  }

  private isSettled({ session, secret, sequence }: DispatchRequest): boolean {
    return this.service.results?.isSettled(session, secret, sequence) === true;
  }
}

/** Clients of every release pass a refusal on to their caller only at the scope `cluster`. */
function refuseForCluster({ resource, limit, message, retryAfterMs = 0 }: OverloadedError): never {
  throw Object.assign(new OverloadedError(resource, limit, "", "cluster"), { message, retryAfterMs });
}

function keyOf({ session, sequence, secret }: DispatchRequest): string {
  return `${session} ${sequence} ${secret}`;
}
