import { Interruption, listen } from "../base/call.js";
import { TimeoutError } from "../base/errors.js";
import { judge } from "../base/judgement.js";
import type { Limits } from "../base/limits.js";
import type { ClaimRequest, ClaimState } from "./claim.js";
import type { Attempt, Coordinator } from "./coordinator.js";
import { attemptMsOf, type Moment, momentOf } from "./lock.js";
import { MAX_GROWTH, persist } from "./retrying.js";
import type { Surroundings } from "./surroundings.js";

/** The answer to a request for a claim, and when that request was sent. */
export interface Confirmation {
  readonly state: ClaimState;
  readonly sent: Moment;
}

export interface ConfirmParts extends Surroundings {
  readonly coordinator: Coordinator;
  /** Default: what `judge` says. */
  readonly isTemporary?: (error: unknown) => boolean;
  /** Called when a request has got no answer, and so may reach the log at any later time. */
  readonly onDoubt?: () => void;
}

/** A member gets this share of the time until the next attempt, so that its reason for a delay arrives before. */
const MEMBER_SHARE = 0.8;

/**
 * Repeats a request until the cluster has applied it. A caller can't tell a silent member from a slow cluster, and a
 * short TTL leaves no time to find out. So the next attempt begins early, but the slow one goes on, and the first answer
 * counts.
 * @throws what `persist` throws.
 */
export function confirmClaim(request: ClaimRequest, limits: Limits, parts: ConfirmParts): Promise<Confirmation> {
  const { coordinator, clock, isTemporary = (error) => judge(error) === "again", onDoubt = () => undefined } = parts;
  const attemptMs = attemptMsOf(request.ttlMs);
  const signal = new Interruption();
  const stopListening = listen(limits.signal, () => signal.abort(limits.signal?.reason));
  if (limits.signal?.aborted === true) signal.abort(limits.signal.reason);
  return new Promise<Confirmation>((resolve, reject) => {
    /** Rejects when the next attempt is due. */
    const attemptOnce = ({ timeoutMs: slowMs }: Attempt): Promise<never> =>
      new Promise((_, fail: (error: unknown) => void) => {
        const sent = momentOf(clock);
        const timeoutMs = Math.ceil(Math.min(MAX_GROWTH * attemptMs, limits.deadline - sent.at));
        let explain = (afterMs: number): string => `no answer within ${afterMs} ms`;
        const cancelTimer = clock.schedule(slowMs, () => {
          onDoubt();
          fail(new TimeoutError("lock", slowMs, { diagnosis: explain(slowMs) }));
        });
        const attempt = { timeoutMs, signal, onDoubt, whenSlow: (own: typeof explain) => void (explain = own) };
        coordinator.claim({ ...request, slowMs: Math.ceil(MEMBER_SHARE * slowMs) }, attempt).then(
          (state) => {
            cancelTimer();
            resolve({ state, sent });
          },
          (error: unknown) => {
            cancelTimer();
            onDoubt();
            (signal.aborted || isTemporary(error) ? fail : reject)(error);
          },
        );
      });
    persist(attemptOnce, { ...limits, signal }, parts, { attemptMs, isTemporary }).catch(reject);
  }).finally(() => {
    stopListening();
    signal.abort(null);
  });
}
