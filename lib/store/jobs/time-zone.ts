import { ConfigError, textOf } from "../../base/errors.js";
import { binarySearch } from "../../core/binary-search.js";

const DAY_MS = 86_400_000;

/** Other abbreviations mislead: `BST` is Bangladesh, `AST` is Alaska, and `EST` has no daylight saving time. */
const CLEAR_ABBREVIATIONS = "UTC UCT GMT WET CET MET EET CAT EAT HST JST PRC ROC ROK".split(" ");

/** What people mean by the others. */
const MEANINGS: Readonly<Record<string, readonly string[]>> = {
  AET: ["Australia/Sydney", "Australia/Brisbane"],
  ART: ["America/Argentina/Buenos_Aires"],
  AST: ["America/Halifax", "America/Puerto_Rico", "Asia/Riyadh"],
  BST: ["Europe/London"],
  CST: ["America/Chicago", "Asia/Shanghai"],
  ECT: ["America/Guayaquil"],
  EST: ["America/New_York"],
  IST: ["Asia/Kolkata", "Europe/Dublin", "Asia/Jerusalem"],
  MST: ["America/Denver"],
  NST: ["America/St_Johns"],
  PST: ["America/Los_Angeles", "Asia/Manila"],
  SST: ["Asia/Singapore", "Pacific/Pago_Pago"],
};

/** A time is in ms since 1970. A "local time" is what the zone's clocks show, counted as if it were UTC. */
export class TimeZone {
  private readonly format: Intl.DateTimeFormat;

  /** @throws {ConfigError} if the name is unknown or ambiguous. */
  constructor(name: string) {
    try {
      this.format = new Intl.DateTimeFormat("en", { timeZone: name, timeZoneName: "longOffset" });
    } catch {
      throw new ConfigError([{ option: "timeZone", value: name, allowed: 'a name such as "Europe/Berlin"' }]);
    }
    const abbreviation = textOf(name).toUpperCase();
    if (!/^[A-Z]{3}$/.test(abbreviation) || CLEAR_ABBREVIATIONS.includes(abbreviation)) return;
    const takenFor = this.format.resolvedOptions().timeZone;
    const names = (MEANINGS[abbreviation] ?? [takenFor]).map((each) => `"${each}"`).join(" or ");
    const allowed = `a full name, such as ${names}, because this abbreviation is ambiguous (JavaScript takes it for "${takenFor}")`;
    throw new ConfigError([{ option: "timeZone", value: name, allowed }]);
  }

  localTime(time: number): number {
    return time + this.offsetAt(time);
  }

  /** Returns the time at which the clocks jump over `localTime`; null if they don't. */
  jumpOver(localTime: number): number | null {
    const [before, after] = [this.offsetAt(localTime - DAY_MS), this.offsetAt(localTime + DAY_MS)];
    if (after <= before) return null;
    const reached = binarySearch(localTime - after, localTime - before, (time) => this.localTime(time) >= localTime);
    return this.localTime(reached) > localTime ? reached : null;
  }

  private offsetAt(time: number): number {
    const [, sign, ...parts] = /GMT([+−-])(\d+):(\d+)(?::(\d+))?/.exec(this.format.format(time)) ?? []; // or just "GMT"
    const [hours = "0", minutes = "0", seconds = "0"] = parts;
    return (sign === "+" ? 1_000 : -1_000) * (Number(hours) * 3_600 + Number(minutes) * 60 + Number(seconds));
  }
}
