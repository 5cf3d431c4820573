import { StorageError } from "../../base/errors.js";
import { realClock } from "../../base/real-clock.js";
import { pause } from "../../base/waits.js";
import type { LogId } from "../../core/entry.js";

const EPOCH_MS = Date.UTC(2020, 0);
const INDEXES_PER_MS = 1000;
/** If the clock is behind the data, the new history skips as many terms and indexes as this time would. */
const MARGIN_MS = 1000;
/** Leaves room below 2⁵³ for 7 × 10¹⁴ entries. A clock reaches it in 2283. Terms are then far below the log's 2⁴⁸. */
const MAX_START_INDEX = 8.3e15;
/** No cluster gets above this, and the log could not store much more. */
const MAX_KNOWN: LogId = { index: 9e15, term: 2 ** 47 };
/** `isOfLaterHistory` tells two histories apart only if 100 ms lie between them. */
const MIN_GAP_MS = 110;
/** The clocks of healthy machines differ by less. */
const MAX_CLOCK_DIFFERENCE_MS = 60_000;

/**
 * A history that began with a slow clock could have lower fencing tokens than an earlier restore of the same backup.
 * @throws {StorageError} if the clock is more than a minute before `takenAt`.
 */
export function refuseClockBefore(takenAt: string): void {
  const [now, taken] = [new Date(Date.now()), new Date(takenAt)];
  if (taken.getTime() - now.getTime() > MAX_CLOCK_DIFFERENCE_MS)
    throw new StorageError(
      "restore",
      `the clock says ${now.toISOString()}, but the backup was taken at ${taken.toISOString()}, and a restore with a slow clock can lower the fencing tokens; set the clock, and try again. If this clock is right, wait until that time, or use another backup`,
    );
}

/** Like `historyStart`, with the present time. If the history of `known` has only just begun, it waits a moment. */
export async function nextHistoryStart(known: LogId): Promise<LogId> {
  const waitMs = EPOCH_MS + Math.max(known.term, known.index / INDEXES_PER_MS) + MIN_GAP_MS - Date.now();
  if (waitMs > 0 && waitMs <= MARGIN_MS) await pause(waitMs, realClock);
  return historyStart(known, Date.now());
}

/**
 * Chooses the term and the index after which a new history begins. Users compare terms (fencing tokens) and indexes
 * (revisions), so both must exceed all that an earlier history has used. `known`, the highest term and index in the
 * recovered data, may be too low: the old cluster may have gone on, or the same backup may have been restored before.
 *
 * So both numbers come from the clock: the milliseconds and the microseconds since 2020. No history overtakes the clock
 * as long as it averages less than one election per ms and one entry per µs. A margin is added only if the clock is
 * wrong: it puts this history ahead of the clock, where a later restore of an older backup would not look.
 * @throws {StorageError} if the clock is centuries ahead, or if `known` leaves no room.
 */
export function historyStart(known: LogId, wallTime: number): LogId {
  if (known.index > MAX_KNOWN.index || known.term > MAX_KNOWN.term)
    throw new StorageError(
      "recover",
      `the data ends with entry ${known.index} of term ${known.term}, which leaves no room for a new history; use other data`,
    );
  const ms = Math.floor(wallTime - EPOCH_MS);
  const above = (used: number, perMs: number): number => (ms * perMs > used ? ms * perMs : used + MARGIN_MS * perMs);
  const start = { index: above(known.index, INDEXES_PER_MS), term: above(known.term, 1) };
  if (ms * INDEXES_PER_MS <= MAX_START_INDEX) return start;
  throw new StorageError(
    "recover",
    `the clock says ${new Date(wallTime).toISOString()}, and a new history takes its indexes from the clock; set the clock, and try again`,
  );
}
