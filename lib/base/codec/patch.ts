/**
 * The difference between two values of plain data. States are immutable and share what has not changed, so a comparison
 * by reference skips most of them.
 */
import { EncodingError } from "../errors.js";
import { kindOf, MAX_DEPTH } from "./plain-data.js";

type Key = string | number;
export type Path = readonly Key[];
type Container = Record<Key, unknown>;

/** Sets or deletes what `path` leads to, or splices the array that it leads to. */
type Change =
  | readonly [type: "set", path: Path, value: unknown]
  | readonly [type: "delete", path: Path]
  | [type: "splice", path: Path, at: number, removed: number, inserted: unknown[]];

/** Changes that apply in order. */
export type Patch = readonly Change[];

/** A range of an old array, and the range of the new one that takes its place. */
export type Gap = readonly [from: number, to: number, oldEnd: number, newEnd: number];

export interface Comparison {
  /** The changes so far. */
  readonly changes: Change[];
  /** Adds the changes between two arrays, or between two objects. */
  readonly compareContainers: (before: object, after: object, path: Path, comparison: Comparison) => void;
}

/** Returns a patch that turns `before` into `after`, with the same order of keys. */
export function patchBetween(before: unknown, after: unknown, compareContainers = compareWhole): Patch {
  const changes: Change[] = [];
  compare(before, after, [], { changes, compareContainers });
  return changes;
}

function compare(before: unknown, after: unknown, path: Path, comparison: Comparison): void {
  if (Object.is(before, after)) return;
  const kind = commonKind(before, after, path.length);
  if (kind === "array" || kind === "object")
    comparison.compareContainers(before as object, after as object, path, comparison);
  else if (!isSameLeaf(kind, before, after)) comparison.changes.push(["set", path, after]);
}

export function compareWhole(before: object, after: object, path: Path, comparison: Comparison): void {
  if (Array.isArray(before) && Array.isArray(after))
    compareItems(before, after, [0, 0, before.length, after.length], path, comparison);
  else compareObjects(before as Container, after as Container, path, comparison);
}

/** Null if the kinds differ. A value that contains itself ends here too, and its encoding fails. */
function commonKind(before: unknown, after: unknown, depth: number): ReturnType<typeof kindOf> {
  const kind = kindOf(after);
  return kind === kindOf(before) && depth < MAX_DEPTH ? kind : null;
}

function isSameLeaf(kind: ReturnType<typeof kindOf>, before: unknown, after: unknown): boolean {
  if (kind !== "bytes") return kind === "date" && Number(before) === Number(after);
  const [a, b] = [before as Uint8Array, after as Uint8Array];
  return a.length === b.length && a.every((byte, i) => byte === b[i]);
}

function compareObjects(before: Container, after: Container, path: Path, comparison: Comparison): void {
  const { changes } = comparison;
  const [oldKeys, newKeys] = [Object.keys(before), Object.keys(after)];
  // No path may have this key, so its object is replaced whole.
  if ([before, after].some((each) => Object.hasOwn(each, "__proto__"))) return void changes.push(["set", path, after]);
  const hasSameKeys = isSameList(oldKeys, newKeys);
  if (!hasSameKeys) {
    // A new key goes to the end, unless it looks like an index. Only an object knows that rule exactly.
    const order = [...oldKeys.filter((key) => Object.hasOwn(after, key)), ...newKeys].map((key) => [key, 0] as const);
    if (!isSameList(Object.keys(Object.fromEntries(order)), newKeys)) return void changes.push(["set", path, after]);
    for (const key of oldKeys) if (!Object.hasOwn(after, key)) changes.push(["delete", [...path, key]]);
  }
  for (const key of newKeys) {
    if (!hasSameKeys && !Object.hasOwn(before, key)) changes.push(["set", [...path, key], after[key]]);
    else if (!Object.is(before[key], after[key])) compare(before[key], after[key], [...path, key], comparison);
  }
}

export function isSameList(a: Path, b: Path): boolean {
  return a.length === b.length && a.every((key, i) => key === b[i]);
}

/** True if the patch between two values would be empty. Making that patch would double the work at each level. */
export function isEqual(before: unknown, after: unknown, depth: number): boolean {
  if (Object.is(before, after)) return true;
  const kind = commonKind(before, after, depth);
  if (kind === "array") {
    const [a, b] = [before as unknown[], after as unknown[]];
    return a.length === b.length && a.every((item, i) => isEqual(item, b[i], depth + 1));
  }
  if (kind !== "object") return isSameLeaf(kind, before, after);
  const [a, b] = [before as Container, after as Container];
  const keys = Object.keys(a);
  return isSameList(keys, Object.keys(b)) && keys.every((key) => isEqual(a[key], b[key], depth + 1));
}

/** Walks both ranges. An item that only one of them has is removed or inserted, or changed if both sides have one. */
export function compareItems(
  before: readonly unknown[],
  after: readonly unknown[],
  [from, to, oldEnd, newEnd]: Gap,
  path: Path,
  comparison: Comparison,
): void {
  // A view may copy its items. Then only their contents show where one was inserted or removed.
  const isSame = oldEnd - from === newEnd - to ? Object.is : (a: unknown, b: unknown) => isEqual(a, b, path.length + 1);
  while (from < oldEnd && to < newEnd && isSame(before[from], after[to])) [from, to] = [from + 1, to + 1];
  while (from < oldEnd && to < newEnd && isSame(before[oldEnd - 1], after[newEnd - 1]))
    [oldEnd, newEnd] = [oldEnd - 1, newEnd - 1];
  const [oldItems, newItems] = [new Set(before.slice(from, oldEnd)), new Set(after.slice(to, newEnd))];
  let splice: Extract<Change, { 0: "splice" }> | null = null;
  while (from < oldEnd || to < newEnd) {
    const [old, next] = [before[from], after[to]];
    const hasBoth = from < oldEnd && to < newEnd;
    if (hasBoth && (Object.is(old, next) || (!newItems.has(old) && !oldItems.has(next)))) {
      if (!Object.is(old, next)) compare(old, next, [...path, to], comparison);
      [from, to, splice] = [from + 1, to + 1, null];
      continue;
    }
    if (splice === null) comparison.changes.push((splice = ["splice", path, to, 0, []]));
    if (hasBoth ? !oldItems.has(next) || Object.is(old, after[to + 1]) : from === oldEnd) {
      splice[4].push(next);
      newItems.delete(next);
      to += 1;
    } else {
      splice[3] += 1;
      oldItems.delete(old);
      from += 1;
    }
  }
}

/** Returns a frozen value that shares all unchanged parts with `value`. @throws if the patch does not fit. */
export function patched(value: unknown, patch: Patch): unknown {
  const root: Container = { value };
  const copies = new Map<unknown, ArrayCopy | null>();
  const copyAt = (parent: Container, key: Key): Container => {
    copies.get(parent)?.fillTo(Number(key) + 1);
    const child = parent[key];
    if (copies.has(child)) return child as Container;
    const array = Array.isArray(child) ? new ArrayCopy(child) : null;
    copies.set((parent[key] = array?.items ?? { ...(child as object) }), array);
    return parent[key] as Container;
  };
  for (const change of patch) {
    const path = ["value", ...change[1]];
    if (path.includes("__proto__")) throw new EncodingError("the patch has the key __proto__");
    if (change[0] === "splice") {
      const array = copies.get(path.reduce(copyAt, root));
      if (!array) throw new EncodingError("the patch splices what is no array");
      array.splice(change[2], change[3], change[4]);
      continue;
    }
    const key = path.pop() as Key;
    const parent = path.reduce(copyAt, root);
    copies.get(parent)?.fillTo(Number(key) + 1);
    if (change[0] === "set") parent[key] = change[2];
    else Reflect.deleteProperty(parent, key);
  }
  for (const [copy, array] of copies) {
    array?.fillTo(Infinity);
    Object.freeze(copy);
  }
  return root["value"];
}

/**
 * Copies an array only as far as the changes have come. A patch goes through each array from left to right, so a splice
 * moves no item, and any number of them take linear time.
 */
class ArrayCopy {
  readonly items: unknown[] = [];
  /** The position of the first item of `source` that is neither copied nor removed. */
  private next = 0;

  constructor(private source: readonly unknown[]) {}

  fillTo(length: number): void {
    const { items, source } = this;
    while (items.length < length && this.next < source.length) items.push(source[this.next++]);
  }

  splice(at: number, removed: number, inserted: readonly unknown[]): void {
    if (at < this.items.length)
      [this.source, this.next] = [this.items.splice(at).concat(this.source.slice(this.next)), 0];
    this.fillTo(at);
    this.next += removed;
    for (const item of inserted) this.items.push(item);
  }
}
