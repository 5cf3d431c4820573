import type { Limits } from "../../base/limits.js";
import type { CallSignal } from "../../base/ports.js";
import type { RenewalSchedule } from "./renewal-schedule.js";
import { type Confirmation, hedged, type HedgedRequest } from "./hedging.js";
import { attemptMsOf, type Moment, msSince } from "./lock.js";
import type { ClockAndRandom } from "./clock-and-random.js";

/** What the cluster ends unless it is renewed within `ttlMs`: a lock, or the wills of a session. */
export interface Renewable<T> {
  readonly ttlMs: number;
  readonly periodMs: number;
  /** Only this ends the renewals. No failure does, because even a refusal may pass. */
  readonly signal: CallSignal;
  readonly request: HedgedRequest<T>;
  /** Called when a renewal is due, which waits for it. */
  whenReady(): Promise<unknown> | void;
  readonly onAnswer: (confirmation: Confirmation<T>) => void;
  /** Gets the error of each attempt, and says when to make the next. */
  readonly onFailure: (error: unknown) => "soon" | "nextPeriod";
}

/** Renews all locks and wills of a store. */
export class Renewer {
  constructor(
    private readonly environment: ClockAndRandom,
    private readonly renewalSchedule: RenewalSchedule,
  ) {}

  /** Resolves when the signal has aborted. @param since when the first period has begun. */
  async keep<T>(kept: Renewable<T>, since: Moment): Promise<void> {
    const { periodMs, signal } = kept;
    const { clock } = this.environment;
    const limits: Limits = { operation: "keepAlive", deadline: Infinity, timeoutMs: Infinity, signal };
    const retryPolicy = {
      attemptMs: attemptMsOf(kept.ttlMs),
      steadyAttempts: Infinity, // after a long outage, a renewal has no more time left than before
      isTemporary: (error: unknown) => kept.onFailure(error) === "soon",
    };
    let ageMs = msSince(since, clock);
    while (!signal.aborted) {
      await this.renewalSchedule.next(periodMs - ageMs, periodMs, clock, signal);
      await kept.whenReady();
      // `onFailure` has had the error.
      const confirmation = await hedged(kept.request, limits, this.environment, retryPolicy).catch(() => null);
      if (confirmation !== null) kept.onAnswer(confirmation);
      ageMs = confirmation === null ? 0 : msSince(confirmation.sent, clock);
    }
  }
}
