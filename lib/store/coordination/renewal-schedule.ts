import { Interruption } from "../../base/call.js";
import type { CallSignal, Clock } from "../../base/ports.js";
import { pause } from "../../base/waits.js";

/** Lets a store renew all its locks and wills at the same moment, so that one request carries them. */
export class RenewalSchedule {
  /** When each waiter is due. */
  private readonly waiters = new Map<Interruption, number>();

  /**
   * Resolves after `ms` at the latest, or when the signal aborts. The first waiter that is due wakes all that would be due
   * before its next turn, `periodMs` later. So nobody is late, and a long TTL is renewed no more often than it needs.
   */
  async next(ms: number, periodMs: number, clock: Clock, signal: CallSignal): Promise<void> {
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
