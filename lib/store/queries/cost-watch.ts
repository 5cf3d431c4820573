import type { Warn } from "../../base/warning.js";

/** Followed queries are costly if they take `ms` within `windowMs`. A pause of the process may hit a run, so one counts little. */
const COSTLY = { ms: 1_000, windowMs: 10_000, ofOneMs: 50 };

/** Suggests `pureQueries` once, to a member whose followed queries keep it busy. */
export class CostWatch {
  private windowEndsAt = -Infinity;
  private spentMs = 0;
  private hasWarned = false;

  constructor(private readonly warn: Warn) {}

  noteRun(startedAt: number, ms: number): void {
    if (startedAt >= this.windowEndsAt) [this.windowEndsAt, this.spentMs] = [startedAt + COSTLY.windowMs, 0];
    this.spentMs += Math.min(ms, COSTLY.ofOneMs);
    if (this.hasWarned || this.spentMs < COSTLY.ms) return;
    this.hasWarned = true;
    this.warn(
      "RXRAFT_COSTLY_QUERIES",
      "followed queries take more than a tenth of this member's time, which slows its writes. If your queries read only the database, their argument and their user, give openDatabase the option `pureQueries: true`, so that a write runs only the queries of its rows",
    );
  }
}
