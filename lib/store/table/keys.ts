/** The keys of a table, and their order. It is that of IndexedDB: numbers, then strings, then arrays. */
import { refuseUnknownOptions } from "../../base/check.js";
import type { Key } from "../../base/codec/rows.js";

/** Selects rows of a table. Each field narrows the selection. */
export interface Range {
  /** Array keys that begin with these elements, or string keys that begin with this text. */
  readonly prefix?: Exclude<Key, number> | undefined;
  /** The lowest key. */
  readonly from?: Key | undefined;
  /** The keys are below this one. */
  readonly to?: Key | undefined;
  /** Begins with the highest key of the selection. */
  readonly reverse?: boolean | undefined;
  readonly limit?: number | undefined;
}

/** A key, or a place between keys. */
export type Bound = number | string | readonly Bound[];

/** As an element, an array is above the elements of every key. As a key, it is above every string. */
const TOP: Bound = [];

export function compareKeys(a: Bound, b: Bound): number {
  if (typeof a === "string" && typeof b === "string") return a < b ? -1 : a === b ? 0 : 1;
  if (typeof a === "number" && typeof b === "number") return a - b;
  if (typeof a !== "object" || typeof b !== "object") return rankOf(a) - rankOf(b);
  for (let at = 0; at < a.length && at < b.length; at += 1) {
    const order = compareKeys(a[at] as Bound, b[at] as Bound);
    if (order !== 0) return order;
  }
  return a.length - b.length;
}

function rankOf(key: Bound): number {
  return typeof key === "number" ? 0 : typeof key === "string" ? 1 : 2;
}

/** @throws {TypeError} if the value is no key. */
export function checkedKey(key: unknown, name = "a key"): Key {
  if (isElement(key)) return key;
  if (Array.isArray(key) && key.findIndex((element) => !isElement(element)) === -1) return key as Key;
  const found = Array.isArray(key) ? "an array with other elements" : typeof key === "number" ? key : kindText(key);
  throw new TypeError(`${name} of a Table must be a finite number, a string, or an array of them, but is ${found}`);
}

function isElement(value: unknown): value is number | string {
  return typeof value === "string" || Number.isFinite(value);
}

function kindText(value: unknown): string {
  return value === null || value === undefined ? String(value) : `of the type ${typeof value}`;
}

/** Returns the form in which a table keeps a key: a frozen copy, without -0, which equals 0 as a key. */
export function keptKey(key: Key): Key {
  if (typeof key === "object") return Object.freeze(Array.from(key, (element) => (element === 0 ? 0 : element)));
  return key === 0 ? 0 : key;
}

/** Checks a range. Returns its lowest key and the place above its keys, each undefined if there is none. */
export function boundsOf(range: Range): { readonly low: Bound | undefined; readonly high: Bound | undefined } {
  refuseUnknownOptions(range, ["prefix", "from", "to", "reverse", "limit"]);
  const { prefix, from, to, limit = Infinity, reverse = false } = range;
  if (!(limit === Infinity || (Number.isInteger(limit) && limit >= 0)))
    throw new TypeError("the `limit` of a range must be a whole number from 0");
  if (typeof reverse !== "boolean") throw new TypeError("`reverse` of a range must be true or false");
  const start = prefix === undefined ? undefined : checkedKey(prefix, "the `prefix` of a range");
  if (typeof start === "number") throw new TypeError("the `prefix` of a range must be a string or an array");
  const lows = [start, from === undefined ? from : checkedKey(from, "`from` in a range")];
  const highs = [start === undefined ? start : above(start), to === undefined ? to : checkedKey(to, "`to` in a range")];
  const sorted = (bounds: (Bound | undefined)[]): Bound[] =>
    bounds.filter((bound) => bound !== undefined).sort(compareKeys);
  return { low: sorted(lows).at(-1), high: sorted(highs).at(0) };
}

/** The first place after all keys with this prefix. */
function above(prefix: Exclude<Key, number>): Bound {
  if (typeof prefix !== "string") return [...prefix, TOP];
  let last = prefix.length - 1;
  while (prefix.charCodeAt(last) === 0xffff) last -= 1;
  return last < 0 ? TOP : prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1);
}
