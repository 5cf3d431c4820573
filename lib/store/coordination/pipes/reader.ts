import type { ClusterIdentity } from "../../../core/configuration.js";
import { isRestoredIndex } from "../../../core/restored.js";
import type { Progress } from "./commands.js";
import { countOf, type Journal } from "./journal.js";
import { isBefore, type Position, type Row, sizeOf } from "./rows.js";

/** A value that the journal has no row for. */
export type Break = Position &
  ({ readonly origin: "start" } | { readonly origin: "overflow"; readonly missed: number });

/** A page takes no further segment once it has this size. */
const PAGE_BYTES = 4 << 20;

/** What a pipe must deliver next: at least `wanted` values, if the journal has so many and they fit on a page. */
export function pageAfter(
  progress: Progress,
  journal: Journal,
  wanted: number,
  identity: Partial<ClusterIdentity>,
): (Row | Break)[] {
  const { start } = journal;
  const page: (Row | Break)[] = [];
  const first: Break = { index: progress.startIndex, nth: 1, origin: "start" };
  if (isBefore(progress, first)) page.push(first);
  if (isBefore(progress, start))
    page.push(...droppedRestore(progress, start, identity), {
      index: start.index,
      nth: start.nth,
      origin: "overflow",
      missed: Math.max(0, start.count - progress.count),
    });
  for (let bytes = 0, after: Position = progress; bytes === 0 || (page.length < wanted && bytes < PAGE_BYTES);) {
    const rows = journal.rowsAfter(after);
    if (rows.length === 0) break;
    page.push(...rows);
    bytes = rows.reduce((sum, row) => sum + sizeOf(row), bytes);
    after = rows.at(-1) as Row;
  }
  return page;
}

/**
 * A row `restored` in place of those that an overflow has dropped. It comes just before the overflow, at a position of
 * the new history that no transition has. So a saved cursor says whether it is still owed.
 */
function droppedRestore(
  progress: Position,
  lastDropped: Position,
  { ancestry = [], lockWait }: Partial<ClusterIdentity>,
): Row[] {
  const endsWithRestore = lastDropped.nth === 0;
  const row: Row = { index: lastDropped.index - Number(endsWithRestore), nth: 0, origin: "restored", time: 0 };
  const isInGap = (lastIndex: number): boolean => progress.index <= lastIndex && lastIndex < lastDropped.index;
  const isDropped =
    endsWithRestore ||
    ancestry.some(([, lastIndex]) => isInGap(lastIndex)) ||
    // A restore by 0.4.0 has left only these traces.
    (lockWait !== undefined && isInGap(lockWait.afterIndex)) ||
    isRestoredIndex(progress.index) !== isRestoredIndex(lastDropped.index);
  return isDropped && isBefore(progress, row) ? [row] : [];
}

export function progressAfter({ startIndex, count, missed }: Progress, item: Row | Break): Progress {
  const { index, nth } = item;
  if (item.origin === "overflow")
    return { startIndex, index, nth, count: count + item.missed, missed: missed + item.missed };
  return { startIndex, index, nth, count: count + (item.origin === "start" ? 0 : countOf(item)), missed };
}
