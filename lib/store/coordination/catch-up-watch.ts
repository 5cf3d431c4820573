import type { LogIndex } from "../../core/entry.js";
import type { RaftMetrics } from "../../events/metrics.js";

type Progress = Pick<RaftMetrics, "role" | "leaderId" | "lastLog" | "committed">;

/**
 * Tells the entries that a member has missed from those that are news. After its start, and after a time without a leader,
 * a member is catching up as long as its entries arrive already committed. They were news to the majority that has
 * committed them, so no fact goes unreported. A member that is merely slow has missed nothing.
 */
export class CatchUpWatch {
  /** The entries up to this one were committed without this member. */
  missedThrough: LogIndex = 0;
  private isCatchingUp = true;
  private lastIndex: LogIndex = Infinity;

  /** Call it after each turn of the running node. */
  noteTurn({ role, leaderId, lastLog, committed }: Progress): void {
    const before = this.lastIndex;
    this.lastIndex = lastLog.index;
    if (role === "leader") this.isCatchingUp = false;
    else if (leaderId === null) this.isCatchingUp = true;
    else if (this.isCatchingUp && lastLog.index > before) {
      if (committed.index > before) this.missedThrough = committed.index;
      this.isCatchingUp = committed.index === lastLog.index;
    }
  }
}
