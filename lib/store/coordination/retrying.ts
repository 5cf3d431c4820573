import { messageOf, ProposalIndeterminateError, TimeoutError } from "../../base/errors.js";
import { judge } from "../../base/retry-rules.js";
import type { Limits } from "../../base/limits.js";
import { backoffMs, pause } from "../../base/waits.js";
import type { Attempt } from "./coordinator.js";
import type { ClockAndRandom } from "./clock-and-random.js";

export interface RetryPolicy {
  /** The time limit of the first attempt. It doubles after each attempt that has reached it, up to eight times. */
  readonly attemptMs: number;
  /** So many attempts may reach that limit before it begins to double. Default 1. */
  readonly steadyAttempts?: number;
  /** Default: `mayPass`. */
  readonly isTemporary?: (error: unknown) => boolean;
  /** True for an error that is unlikely to pass soon. The pauses after it are longer. */
  readonly isLasting?: (error: unknown) => boolean;
}

const FIRST_PAUSE_MS = 20;
const LONG_PAUSE_MS = { first: 250, max: 3_000 };
export const MAX_GROWTH = 8;

/**
 * Repeats a call until it has a result. The pauses grow, and are random, so that many clients don't return together.
 * @throws {TimeoutError} at the deadline, with the reason why the attempts have failed.
 * @throws the signal's reason, or an error that is not temporary.
 */
export async function retryUntil<T>(
  call: (attempt: Attempt) => Promise<T>,
  { operation, deadline, timeoutMs, signal }: Limits,
  { clock, random }: ClockAndRandom,
  { attemptMs, steadyAttempts = 1, isLasting, isTemporary = mayPass }: RetryPolicy,
): Promise<T> {
  let cause: unknown;
  let limitMs = attemptMs;
  for (let failures = 0, timeouts = 0; ; failures += 1) {
    signal?.throwIfAborted();
    const startedAt = clock.now();
    const leftMs = deadline - startedAt;
    if (leftMs <= 0) throw new TimeoutError(operation, timeoutMs, { diagnosis: diagnosisOf(cause), cause });
    try {
      return await call({ timeoutMs: Math.ceil(Math.min(limitMs, leftMs)), signal });
    } catch (error) {
      signal?.throwIfAborted();
      if (!isTemporary(error)) throw error;
      // An attempt that the deadline has cut short says little.
      if (cause === undefined || clock.now() < deadline) cause = error;
      const isTimeout = clock.now() - startedAt >= limitMs || error instanceof TimeoutError;
      if (isTimeout && ++timeouts >= steadyAttempts) limitMs = Math.min(2 * limitMs, MAX_GROWTH * attemptMs);
    }
    const { first, max } = isLasting?.(cause) ? LONG_PAUSE_MS : { first: FIRST_PAUSE_MS, max: attemptMs / 4 };
    const pauseMs = backoffMs(first, max, failures) * (0.5 + random() / 2);
    await pause(Math.max(1, Math.min(pauseMs, deadline - clock.now())), clock, signal);
  }
}

export function mayPass(error: unknown): boolean {
  return judge(error) === "again";
}

/** Says why an attempt has failed. */
export function diagnosisOf(error: unknown): string | undefined {
  if (error instanceof ProposalIndeterminateError) return error.diagnosis ?? `no answer (${error.reason})`;
  if (error instanceof TimeoutError) return error.diagnosis ?? error.message;
  return error === undefined ? undefined : messageOf(error);
}
