import { listen } from "../base/call.js";
import {
  messageOf,
  NotLeaderError,
  OverloadedError,
  ProposalIndeterminateError,
  ProposalRejectedError,
  StoppedError,
  StorageError,
  TimeoutError,
  TransportError,
} from "../base/errors.js";
import type { Limits } from "../base/limits.js";
import type { CallSignal, Clock } from "../base/ports.js";
import type { Attempt } from "./coordinator.js";

/** Time and chance. A simulation supplies its own. */
export interface Surroundings {
  readonly clock: Clock;
  /** Returns a number from 0 up to 1. It must be unpredictable, because secrets are made of it. */
  readonly random: () => number;
}

export interface Patience {
  /** The time limit of the first attempt. It doubles after each attempt that has reached it, up to eight times. */
  readonly attemptMs: number;
  /** Default: true for the errors of a cluster that has no leader, or that can't be reached. */
  readonly isTemporary?: (error: unknown) => boolean;
}

const FIRST_PAUSE_MS = 20;

/**
 * Repeats a call until it has a result. The pauses grow, and are random, so that many clients don't return together.
 * @throws {TimeoutError} at the deadline, with the reason why the attempts have failed.
 * @throws the signal's reason, or an error that is not temporary.
 */
export async function persist<T>(
  call: (attempt: Attempt) => Promise<T>,
  { operation, deadline, timeoutMs, signal }: Limits,
  { clock, random }: Surroundings,
  { attemptMs, isTemporary = isPassing }: Patience,
): Promise<T> {
  let cause: unknown;
  let limitMs = attemptMs;
  for (let failures = 0; ; failures += 1) {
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
      if (clock.now() - startedAt >= limitMs || error instanceof TimeoutError)
        limitMs = Math.min(2 * limitMs, 8 * attemptMs);
    }
    const pauseMs = Math.min(attemptMs / 4, FIRST_PAUSE_MS * 2 ** failures) * (0.5 + random() / 2);
    await pause(Math.max(1, Math.min(pauseMs, deadline - clock.now())), clock, signal);
  }
}

export function isPassing(error: unknown): boolean {
  if (error instanceof StorageError) return error.operation === "propose";
  // A full table stays full, but the queues of a busy node drain.
  if (error instanceof OverloadedError) return error.limit === Infinity || error.resource.startsWith("max");
  return [
    NotLeaderError,
    ProposalIndeterminateError,
    ProposalRejectedError,
    StoppedError,
    TimeoutError,
    TransportError,
  ].some((kind) => error instanceof kind);
}

/** Says why an attempt has failed. */
export function diagnosisOf(error: unknown): string | undefined {
  if (error instanceof ProposalIndeterminateError) return error.diagnosis ?? `no answer (${error.reason})`;
  if (error instanceof TimeoutError) return error.diagnosis ?? error.message;
  return error === undefined ? undefined : messageOf(error);
}

/** Resolves after `ms`, which may be Infinity, or as soon as one of the signals aborts. */
export function pause(ms: number, clock: Clock, ...signals: readonly (CallSignal | undefined)[]): Promise<void> {
  if (signals.some((signal) => signal?.aborted)) return Promise.resolve();
  return new Promise((resolve) => {
    const resume = (): void => {
      for (const cancel of cancellations) cancel();
      resolve();
    };
    const cancellations = signals.map((signal) => listen(signal, resume));
    if (ms < Infinity) cancellations.push(clock.schedule(Math.max(0, ms), resume));
  });
}

export function secureRandom(): number {
  return (crypto.getRandomValues(new Uint32Array(1))[0] ?? 0) / 2 ** 32;
}

/** Returns 128 random bits as text. */
export function newSecret(random: () => number): string {
  return Array.from({ length: 4 }, () =>
    Math.floor(random() * 2 ** 32)
      .toString(16)
      .padStart(8, "0"),
  ).join("");
}
