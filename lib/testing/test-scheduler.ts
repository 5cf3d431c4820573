import { type SchedulerLike, VirtualAction, VirtualTimeScheduler } from "rxjs";
import type { TestClock } from "./test-clock.js";

/** Work that takes longer than its period makes up for no more than this, or it would never catch up. */
const MAX_LATE_MS = 1_000;

/**
 * Like RxJS's `asyncScheduler`, on the clock of a test cluster. That clock moves with real time too, so for an action
 * the time stands where it was due. Otherwise repetitions would drift: 120 s would have 119 ticks of a second.
 */
export function schedulerOn(clock: TestClock): SchedulerLike {
  let runningAt: number | null = null;
  let latest = 0;
  const time = (): number => {
    const now = Math.floor(clock.now());
    // Between actions, it must not pass one that is overdue.
    return (latest = Math.max(latest, runningAt ?? Math.min(now, Math.round(clock.nextAt)), now - MAX_LATE_MS));
  };

  /** Waits in the queue of the clock, instead of that of its scheduler. */
  class ClockAction<T> extends VirtualAction<T> {
    private cancel: (() => void) | undefined;

    protected override requestAsyncId(_scheduler: unknown, _id: unknown, delay = 0): number {
      const dueAt = time() + (delay > 1 ? Math.ceil(delay) : 1); // a real timer waits for at least 1 ms too
      this.cancel = clock.scheduleAt(dueAt, () => {
        runningAt = dueAt;
        const error = this.execute(this.state as T, delay) as Error | undefined;
        runningAt = null;
        if (error !== undefined) throw error;
      });
      return 0; // with any other id, a repetition would be a plain `VirtualAction`
    }

    protected override recycleAsyncId(): undefined {
      this.cancel?.();
    }
  }

  const scheduler = new VirtualTimeScheduler(ClockAction);
  return { now: () => clock.startTime + time(), schedule: scheduler.schedule.bind(scheduler) };
}
