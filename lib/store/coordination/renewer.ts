import { Interruption } from "../../base/call.js";
import type { Limits } from "../../base/limits.js";
import type { CallSignal } from "../../base/ports.js";
import { pause } from "../../base/waits.js";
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

/** Renews all locks and wills of a store. It renews them at the same moment, so that one request carries them. */
export class Renewer {
  /** When each waiter is due. */
  private readonly waiters = new Map<Interruption, number>();

  constructor(private readonly environment: ClockAndRandom) {}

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
      await this.whenDue(periodMs - ageMs, periodMs, signal);
      await kept.whenReady();
      // `onFailure` has had the error.
      const confirmation = await hedged(kept.request, limits, this.environment, retryPolicy).catch(() => null);
      if (confirmation !== null) kept.onAnswer(confirmation);
      ageMs = confirmation === null ? 0 : msSince(confirmation.sent, clock);
    }
  }

  /**
   * Resolves after `ms` at the latest, or when the signal aborts. The first waiter that is due wakes all that would be due
   * before its next turn, `periodMs` later. So nobody is late, and a long TTL is renewed no more often than it needs.
   */
  private async whenDue(ms: number, periodMs: number, signal: CallSignal): Promise<void> {
    const { clock } = this.environment;
    const own = new Interruption();
    this.waiters.set(own, clock.now() + ms);
    const cancel = clock.schedule(ms, () => {
      const nextAt = clock.now() + periodMs;
      for (const [waiter, dueAt] of this.waiters) if (dueAt <= nextAt) waiter.abort(null);
    });
    await pause(Infinity, clock, signal, own);
    cancel();
    this.waiters.delete(own);
  }
}
