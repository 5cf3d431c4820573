import { Cron, CronPattern } from "croner";
import { ConfigError } from "../../base/errors.js";
import { TimeZone } from "./time-zone.js";

/** `Cron` finds no slot after the year 9999, and throws near the end of the range of a `Date`. */
const END_OF_TIME = Date.UTC(10_001, 0);

/** With this, `30 2,14 * * *` runs exactly twice a day, even when daylight saving time starts or ends. */
const FIXED_TIMES = { fixedTimeRule: "no-wildcard" } as const;

/** The times ("slots") that match a cron expression. All times are in ms since 1970. */
export class Slots {
  private readonly zone: TimeZone;
  private readonly cron: Cron;
  /** The expression in local times. Null if it has `*` or a step in its time fields, and so follows the real time. */
  private readonly localCron: Cron | null;

  /** @throws {ConfigError} if the time zone is unknown or ambiguous, or the expression is wrong or names no time at all. */
  constructor(expression: string, timeZone: string) {
    this.zone = new TimeZone(timeZone);
    try {
      this.cron = new Cron(expression, { timezone: timeZone, ...FIXED_TIMES });
      if (this.cron.getOnce() !== null) throw new Error("this is a date");
      const { isFixedTime } = new CronPattern(expression, timeZone, FIXED_TIMES);
      this.localCron = isFixedTime && timeZone !== "UTC" ? new Cron(expression, { utcOffset: 0 }) : null;
      if (this.after(0) === Infinity) throw new Error("this day does not exist");
    } catch (error) {
      const allowed = `a cron expression such as "0 3 * * *" (${(error as Error).message})`;
      throw new ConfigError([{ option: "expression", value: expression, allowed }]);
    }
  }

  /** Returns the first slot after `time`, or Infinity if there is none. */
  after(time: number): number {
    if (!(time < END_OF_TIME)) return Infinity; // a client chooses the slots that it records
    const next = nextRun(this.cron, time);
    return this.skippedBetween(time, next) ?? next;
  }

  /**
   * Chooses the slot to run next, among the slots from `first` to `now`. Returns the oldest slot that is overdue by at
   * most `catchUpMs`. If all slots are overdue by more, returns the newest slot.
   */
  due(first: number, now: number, catchUpMs: number): number {
    if (now - first <= catchUpMs) return first;
    const recent = this.after(now - catchUpMs - 1);
    if (recent <= now) return recent;
    const nextSecond = new Date(now - (now % 1_000) + 1_000);
    let newest = Math.max(first, this.cron.previousRuns(1, nextSecond)[0]?.getTime() ?? first);
    for (let next = this.after(newest); next <= now; next = this.after(next)) newest = next; // see `skippedBetween`
    return newest;
  }

  /**
   * A time that the clocks skip has its slot right after the jump. `Cron` leaves that slot out if the jump ends on the
   * next day, as in Nuuk. Returns the first such slot after `time` and up to `next`; null if there is none.
   */
  private skippedBetween(time: number, next: number): number | null {
    const { localCron, zone } = this;
    if (localCron === null) return null;
    const end = next === Infinity ? Infinity : zone.localTime(next);
    for (let local = nextRun(localCron, zone.localTime(time)); local < end; local = nextRun(localCron, local)) {
      const jump = zone.jumpOver(local);
      if (jump !== null) return jump;
    }
    return null;
  }
}

function nextRun(cron: Cron, time: number): number {
  return cron.nextRun(new Date(time))?.getTime() ?? Infinity;
}
