import { Interruption, listen } from "../../base/call.js";
import { TimeoutError } from "../../base/errors.js";
import type { Limits } from "../../base/limits.js";
import type { Attempt, PatientAttempt } from "./coordinator.js";
import { type Moment, momentOf } from "./lock.js";
import { MAX_GROWTH, mayPass, type RetryPolicy, retryUntil } from "./retrying.js";
import type { ClockAndRandom } from "./clock-and-random.js";

/** Makes one attempt. A member that can't propose the request should say why after `slowMs`. */
export type HedgedRequest<T> = (attempt: PatientAttempt, slowMs: number) => Promise<T>;

/** An answer, and when its request was sent. */
export interface Confirmation<T> {
  readonly answer: T;
  readonly sent: Moment;
}

interface Hedging extends RetryPolicy {
  /** Called when a request has got no answer, and so may reach the log at any later time. */
  readonly onDoubt?: () => void;
}

/** How many steady attempts are under way at most. A page has only six connections. */
const MAX_STEADY = 4;
/** A member gets this share of the time until the next attempt, so that its reason for a delay arrives before. */
const MEMBER_SHARE = 0.8;

/**
 * Repeats a request until the cluster has applied it. A caller can't tell a silent member from a slow cluster, and a
 * short TTL leaves no time to find out. So the next attempt begins early, but the slow one goes on, and the first answer
 * counts.
 * @throws what `retryUntil` throws.
 */
export function hedged<T>(
  request: HedgedRequest<T>,
  limits: Limits,
  environment: ClockAndRandom,
  hedging: Hedging,
): Promise<Confirmation<T>> {
  const { clock } = environment;
  const { attemptMs, steadyAttempts, isTemporary = mayPass, onDoubt = () => undefined } = hedging;
  const longestMs = (steadyAttempts === Infinity ? MAX_STEADY : MAX_GROWTH) * attemptMs;
  const signal = new Interruption();
  const stopListening = listen(limits.signal, () => signal.abort(limits.signal?.reason));
  if (limits.signal?.aborted === true) signal.abort(limits.signal.reason);
  return new Promise<Confirmation<T>>((resolve, reject) => {
    /** Rejects when the next attempt is due. */
    const attemptOnce = ({ timeoutMs: slowMs }: Attempt): Promise<never> =>
      new Promise((_, fail: (error: unknown) => void) => {
        const sent = momentOf(clock);
        const timeoutMs = Math.ceil(Math.min(longestMs, limits.deadline - sent.at));
        let explain = (afterMs: number): string => `no answer within ${afterMs} ms`;
        const cancelTimer = clock.schedule(slowMs, () => {
          onDoubt();
          fail(new TimeoutError(limits.operation, slowMs, { diagnosis: explain(slowMs) }));
        });
        const attempt = { timeoutMs, signal, onDoubt, whenSlow: (own: typeof explain) => void (explain = own) };
        request(attempt, Math.ceil(MEMBER_SHARE * slowMs)).then(
          (answer) => {
            cancelTimer();
            resolve({ answer, sent });
          },
          (error: unknown) => {
            cancelTimer();
            onDoubt();
            (signal.aborted || isTemporary(error) ? fail : reject)(error);
          },
        );
      });
    retryUntil(attemptOnce, { ...limits, signal }, environment, hedging).catch(reject);
  }).finally(() => {
    stopListening();
    signal.abort(null);
  });
}
