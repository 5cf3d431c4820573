/**
 * Finds the items that two arrays have in common, by their contents. SQL and `map` make new rows each time, so references
 * don't show that a list has only shifted.
 */
import { type Gap, isEqual } from "./patch.js";

/** Compares an item of the old array with one of the new. */
type IsSame = (from: number, to: number) => boolean;

/** Equal items that follow each other in both arrays. */
interface Match {
  readonly from: number;
  readonly to: number;
  readonly length: number;
  readonly previous: Match | null;
}

/** How far a series of removals and insertions has come in both arrays. */
interface Route {
  readonly from: number;
  readonly to: number;
  readonly lastMatch: Match | null;
}

/** The search takes the square of the edits in time, so it gives up at either limit. */
const MAX_EDITS = 256;
const MAX_COMPARISONS_PER_ITEM = 16;

/**
 * Returns the ranges in which two arrays differ, from left to right. If there are too many, one range covers them all.
 * @param depth that of the items.
 */
export function gapsBetween(before: readonly unknown[], after: readonly unknown[], depth: number): Gap[] {
  const unshared = trimmed([0, 0, before.length, after.length], (from, to) => Object.is(before[from], after[to]));
  if (!mayHaveShifted(unshared)) return [unshared];
  const isSame: IsSame = (from, to) => isEqual(before[from], after[to], depth);
  const gap = trimmed(unshared, isSame);
  return (mayHaveShifted(gap) ? split(gap, isSame) : null) ?? [gap];
}

function trimmed([from, to, oldEnd, newEnd]: Gap, isSame: IsSame): Gap {
  while (from < oldEnd && to < newEnd && isSame(from, to)) [from, to] = [from + 1, to + 1];
  while (from < oldEnd && to < newEnd && isSame(oldEnd - 1, newEnd - 1)) [oldEnd, newEnd] = [oldEnd - 1, newEnd - 1];
  return [from, to, oldEnd, newEnd];
}

function mayHaveShifted([from, to, oldEnd, newEnd]: Gap): boolean {
  return from < oldEnd && to < newEnd && (oldEnd - from > 1 || newEnd - to > 1);
}

/** Myers's diff algorithm: finds the fewest removals and insertions. Null if it gives up. */
function split(gap: Gap, isSame: IsSame): Gap[] | null {
  const [oldStart, newStart, oldEnd, newEnd] = gap;
  // A change in place sends only the changed fields, so a shift must take fewer edits to be worth it.
  const maxEdits = Math.min(MAX_EDITS, editsInPlace(gap, isSame) - 1);
  let comparisonsLeft = MAX_COMPARISONS_PER_ITEM * (oldEnd - oldStart + newEnd - newStart);
  const extend = (from: number, to: number, previous: Match | null): Route => {
    let length = 0;
    while (from + length < oldEnd && to + length < newEnd && isSame(from + length, to + length)) length += 1;
    comparisonsLeft -= length + 1;
    return {
      from: from + length,
      to: to + length,
      lastMatch: length === 0 ? previous : { from, to, length, previous },
    };
  };

  /** The furthest route with the current number of edits, by how many of them are removals. */
  let routes: Route[] = [{ from: oldStart, to: newStart, lastMatch: null }];
  for (let edits = 1; edits <= maxEdits; edits += 1) {
    const shorter = routes;
    routes = [];
    for (let removals = 0; removals <= edits; removals += 1) {
      const [removing, inserting] = [shorter[removals - 1], shorter[removals]];
      const removes = (removing?.from ?? -Infinity) >= (inserting?.from ?? -Infinity);
      const { from, to, lastMatch } = (removes ? removing : inserting) as Route;
      const route = removes ? extend(from + 1, to, lastMatch) : extend(from, to + 1, lastMatch);
      if (route.from === oldEnd && route.to === newEnd) return gapsAround(route.lastMatch, gap);
      if (comparisonsLeft < 0) return null;
      routes.push(route);
    }
  }
  return null;
}

/** A changed item counts as a removal and an insertion. The count stops beyond `MAX_EDITS`. */
function editsInPlace([from, to, oldEnd, newEnd]: Gap, isSame: IsSame): number {
  let edits = Math.abs(oldEnd - from - (newEnd - to));
  for (; from < oldEnd && to < newEnd && edits <= MAX_EDITS; from += 1, to += 1) if (!isSame(from, to)) edits += 2;
  return edits;
}

function gapsAround(lastMatch: Match | null, [from, to, oldEnd, newEnd]: Gap): Gap[] {
  const gaps: Gap[] = [];
  for (let match = lastMatch; match !== null; match = match.previous) {
    gaps.push([match.from + match.length, match.to + match.length, oldEnd, newEnd]);
    [oldEnd, newEnd] = [match.from, match.to];
  }
  gaps.push([from, to, oldEnd, newEnd]);
  return gaps.reverse();
}
