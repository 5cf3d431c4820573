import { Cron } from "croner";
import { ConfigError } from "../../base/errors.js";

/** The times ("slots") that match a cron expression. All times are in ms since 1970. */
export class Slots {
  private readonly cron: Cron;

  /** @throws {ConfigError} if the time zone is unknown, or the expression is wrong or names no time at all. */
  constructor(expression: string, timeZone: string) {
    try {
      new Intl.DateTimeFormat("en", { timeZone });
    } catch {
      throw new ConfigError([{ option: "timeZone", value: timeZone, allowed: 'a name such as "Europe/Berlin"' }]);
    }
    try {
      // With "no-wildcard", `30 2,14 * * *` runs exactly twice a day, even when daylight saving time starts or ends.
      this.cron = new Cron(expression, { timezone: timeZone, fixedTimeRule: "no-wildcard" });
      if (this.cron.getOnce() !== null) throw new Error("this is a date");
      if (this.after(0) === Infinity) throw new Error("this day does not exist");
    } catch (error) {
      const allowed = `a cron expression such as "0 3 * * *" (${(error as Error).message})`;
      throw new ConfigError([{ option: "expression", value: expression, allowed }]);
    }
  }

  /** Returns the first slot after `time`, or Infinity if there is none. */
  after(time: number): number {
    return this.cron.nextRun(new Date(time))?.getTime() ?? Infinity;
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
    return Math.max(first, this.cron.previousRuns(1, nextSecond)[0]?.getTime() ?? first);
  }
}
