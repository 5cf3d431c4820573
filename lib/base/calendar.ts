/**
 * How a day passes in seconds. The members and clients of a test cluster have a clock whose `wallTime()` may jump, while
 * its `now()` and its timers don't. So a jump costs no heartbeat and no renewal, and ends no lease. What waits for a time
 * of day asks for the calendar instead. With every other clock, these functions change nothing.
 */
import { type Clock, systemClock } from "./ports.js";

/** The clock whose `now()` and timers count the jumps. No jump passes one of its timers. */
export interface Calendar extends Clock {
  /** The sum of all jumps, in whole ms. */
  readonly jumpedMs: number;
  /** Forbids jumps until the returned function is called. */
  hold(): () => void;
}

/** `advance` doesn't jump in its first minute. */
export const UNJUMPED_MS = 60_000;

export function canJump(clock: Clock): clock is Clock & { readonly testCalendar: Calendar } {
  return "testCalendar" in clock;
}

export function calendarOf(clock: Clock): Clock {
  return canJump(clock) ? clock.testCalendar : clock;
}

/** The default clock of a job on the leader. Outside a test cluster, it has the global timers, whatever its node has. */
export function jobClockOf(clock: Clock): Clock {
  return canJump(clock) ? clock.testCalendar : systemClock;
}

export function jumpedMs(clock: Clock): number {
  return canJump(clock) ? clock.testCalendar.jumpedMs : 0;
}

/** The wall time that keeps step with `clock.now()`. A jump must not look like a suspension of the machine. */
export function steadyWallTime(clock: Clock, wallTime = clock.wallTime()): number {
  return wallTime - (calendarOf(clock) === clock ? 0 : jumpedMs(clock));
}

/** For a call that counts its time limit on `clock`. Returns the function to call at its end. */
export function holdJumps(clock: Clock, timeoutMs: number): (() => void) | undefined {
  return canJump(clock) && timeoutMs < Infinity ? clock.testCalendar.hold() : undefined;
}

/** Like `clock.schedule`, for a time limit. A short one holds no jumps back, because routine calls always have one. */
export function scheduleLimit(clock: Clock, delayMs: number, callback: () => void): () => void {
  const release = delayMs > UNJUMPED_MS ? holdJumps(clock, delayMs) : undefined;
  if (release === undefined) return clock.schedule(delayMs, callback);
  const cancel = clock.schedule(delayMs, () => {
    release();
    callback();
  });
  return () => {
    release();
    cancel();
  };
}
