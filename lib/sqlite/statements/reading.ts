import { randomFillSync } from "node:crypto";
import type { Counters, Reading } from "./impure-functions.js";

/** At the start of a declared transaction. */
export const NO_WRITES: Counters = Object.freeze({ changes: 0, total_changes: 0, last_insert_rowid: 0 });

/** In a query, and before the first write of plain SQL. */
export const NO_COUNTERS: Counters = Object.freeze({ changes: null, total_changes: null, last_insert_rowid: null });

/** A followed query runs again only after a write, so its answer would get old unnoticed if it could read the time. */
export const FOLLOWED: Reading = Object.freeze({ now: null, counters: NO_COUNTERS });

/** For `random()` in statements that only read. A call of the system for each row would take most of their time. */
export class RandomIntegers {
  private readonly pool = new BigInt64Array(1024);
  private left = 0;

  next(): bigint {
    if (this.left === 0) this.left = randomFillSync(this.pool).length;
    return this.pool[(this.left -= 1)] as bigint;
  }
}
