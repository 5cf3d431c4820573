/** Finds the paths at which two frozen states differ. They share what has not changed, so most parts are skipped. */
import { kindOf } from "../../../base/codec/plain-data.js";
import { nameOf } from "../../../base/codec/rows.js";
import { rowDifferences } from "../../../store/table/differences.js";
import { Table } from "../../../store/table/table.js";

/** Stands for the value on the side that doesn't have the path. */
export const ABSENT = Symbol("absent");

export interface Change {
  readonly keys: readonly string[];
  readonly before: unknown;
  readonly after: unknown;
}

type Pair = readonly [key: string, before: unknown, after: unknown];

/** Returns the first `limit` changes. */
export function changesBetween(before: unknown, after: unknown, limit: number): Change[] {
  const changes: Change[] = [];
  const compare = (keys: readonly string[], old: unknown, next: unknown): void => {
    if (Object.is(old, next)) return;
    const pairs = childPairs(old, next, limit);
    if (pairs === null && !isSameLeaf(old, next)) changes.push({ keys, before: old, after: next });
    for (const [key, oldChild, nextChild] of pairs ?? []) {
      compare([...keys, key], oldChild, nextChild);
      if (changes.length >= limit) return;
    }
  };
  compare([], before, after);
  return changes;
}

/** The children that may differ; null unless both values are containers of one kind. */
function childPairs(before: unknown, after: unknown, limit: number): Iterable<Pair> | null {
  if (before instanceof Table && after instanceof Table)
    return rowPairs(before as Table<unknown>, after as Table<unknown>, limit);
  const kind = kindOf(before);
  if (kind !== kindOf(after)) return null;
  if (kind === "array") return itemPairs(before as unknown[], after as unknown[]);
  return kind === "object" ? fieldPairs(before as Record<string, unknown>, after as Record<string, unknown>) : null;
}

/** A row may have been replaced by an equal one, which is no change. So the first `limit` rows may not be enough. */
function* rowPairs(before: Table<unknown>, after: Table<unknown>, limit: number): Iterable<Pair> {
  const rows = rowDifferences(before, after, limit);
  const pairOf = ([key, old = ABSENT, row = ABSENT]: (typeof rows)[number]): Pair => [nameOf(key), old, row];
  yield* rows.map(pairOf);
  if (rows.length === limit) yield* rowDifferences(before, after, Infinity).slice(0, -limit).map(pairOf);
}

/** Items that have only moved, because others were added or removed before them, are no changes. */
function* itemPairs(before: readonly unknown[], after: readonly unknown[]): Iterable<Pair> {
  let [from, to, oldEnd, newEnd] = [0, 0, before.length, after.length];
  while (from < oldEnd && to < newEnd && Object.is(before[from], after[to])) [from, to] = [from + 1, to + 1];
  while (from < oldEnd && to < newEnd && Object.is(before[oldEnd - 1], after[newEnd - 1]))
    [oldEnd, newEnd] = [oldEnd - 1, newEnd - 1];
  const [oldItems, newItems] = [new Set(before.slice(from, oldEnd)), new Set(after.slice(to, newEnd))];
  while (from < oldEnd || to < newEnd) {
    const isRemoved = from < oldEnd && !newItems.has(before[from]);
    const isAdded = to < newEnd && !oldItems.has(after[to]);
    if (to === newEnd || (from < oldEnd && isRemoved && !isAdded)) yield [String(from), before[from++], ABSENT];
    else if (from === oldEnd || (isAdded && !isRemoved)) yield [String(to), ABSENT, after[to++]];
    else yield [String(to), before[from++], after[to++]];
  }
}

function* fieldPairs(before: Record<string, unknown>, after: Record<string, unknown>): Iterable<Pair> {
  for (const key of Object.keys(after))
    if (!Object.hasOwn(before, key)) yield [key, ABSENT, after[key]];
    else if (!Object.is(before[key], after[key])) yield [key, before[key], after[key]];
  for (const key of Object.keys(before)) if (!Object.hasOwn(after, key)) yield [key, before[key], ABSENT];
}

function isSameLeaf(before: unknown, after: unknown): boolean {
  const kind = kindOf(before);
  if (kind !== kindOf(after)) return false;
  if (kind === "bytes") return Buffer.compare(before as Uint8Array, after as Uint8Array) === 0;
  return kind === "date" && Number(before) === Number(after);
}
