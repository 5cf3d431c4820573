import { Cron } from "croner";
import { ConfigError } from "../../base/errors.js";

/** Other abbreviations mislead: `BST` is Bangladesh, `AST` is Alaska, and `EST` has no daylight saving time. */
const CLEAR_ABBREVIATIONS = ["UTC", "UCT", "GMT", "WET", "CET", "MET", "EET", "HST", "JST", "PRC", "ROC", "ROK"];

/** `Cron` finds no slot after the year 9999, and throws near the end of the range of a `Date`. */
const END_OF_TIME = Date.UTC(10_001, 0);

/** The times ("slots") that match a cron expression. All times are in ms since 1970. */
export class Slots {
  private readonly cron: Cron;

  /** @throws {ConfigError} if the time zone is unknown, or the expression is wrong or names no time at all. */
  constructor(
    expression: string,
    private readonly timeZone: string,
  ) {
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

  /** Says why the slots are probably not what the user has meant. Each text follows the name of the schedule. */
  doubts(now: number): string[] {
    const doubts: string[] = [];
    if (this.after(now) === Infinity) doubts.push("has no time in the future; correct the year in its expression");
    if (/^[a-z]{3}$/i.test(this.timeZone) && !CLEAR_ABBREVIATIONS.includes(this.timeZone.toUpperCase())) {
      const format = new Intl.DateTimeFormat("en", { timeZone: this.timeZone, timeZoneName: "shortOffset" });
      const offset = format.formatToParts(now).find(({ type }) => type === "timeZoneName")?.value ?? "";
      doubts.push(
        `takes the ambiguous time zone "${this.timeZone}" for ${format.resolvedOptions().timeZone} (now ${offset}); write a name such as "Europe/London" or "America/New_York"`,
      );
    }
    return doubts;
  }

  /** Returns the first slot after `time`, or Infinity if there is none. */
  after(time: number): number {
    if (!(time < END_OF_TIME)) return Infinity; // a client chooses the slots that it records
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
