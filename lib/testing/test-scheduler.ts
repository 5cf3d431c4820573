import type { SchedulerLike } from "rxjs";
// RxJS's index has only subclasses of these. Its `VirtualAction` keeps every repetition of an interval in memory.
import { AsyncAction } from "rxjs/internal/scheduler/AsyncAction";
import { AsyncScheduler } from "rxjs/internal/scheduler/AsyncScheduler";
import type { TestClock } from "./test-clock.js";

/** Work that takes longer than its period makes up for no more than this, or it would never catch up. */
const MAX_LATE_MS = 1_000;

/**
 * RxJS's `asyncScheduler` on the clock of a test cluster. That clock moves with real time too, so for an action the time
 * stands where it was due. Otherwise repetitions would drift, and 120 s would have 119 ticks of a second.
 */
export function schedulerOn(clock: TestClock): SchedulerLike {
  let runningAt: number | null = null;
  let latest = 0;
  const time = (): number => {
    const now = Math.floor(clock.now());
    return (latest = Math.max(latest, runningAt ?? now, now - MAX_LATE_MS));
  };

  class ClockAction<T> extends AsyncAction<T> {
    private cancel: (() => void) | undefined;

    protected override requestAsyncId(scheduler: AsyncScheduler, _id: unknown, delay = 0): number {
      const dueAt = time() + (delay > 1 ? Math.ceil(delay) : 1); // a real timer waits for at least 1 ms too
      this.cancel = clock.scheduleAt(dueAt, () => {
        runningAt = dueAt;
        try {
          scheduler.flush(this);
        } finally {
          runningAt = null;
        }
      });
      return dueAt;
    }

    protected override recycleAsyncId(): undefined {
      this.cancel?.();
    }
  }

  return new AsyncScheduler(ClockAction, () => clock.startTime + time());
}
