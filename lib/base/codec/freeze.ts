import { freezeDate, isFrozenDate } from "./frozen-date.js";
import { KeptElements } from "./kept-elements.js";
import { isLenient } from "./leniency.js";
import {
  classOf,
  HOLE,
  isBuffer,
  kindOf,
  MAX_DEPTH,
  notPlainData,
  problemOf,
  PROTO_KEY,
  TOO_DEEP,
} from "./plain-data.js";
import { Rows } from "./rows.js";

/**
 * Checks that a reducer's state is plain data, and freezes all its arrays, objects and dates. A frozen state can't
 * change, so it can be written to a snapshot while the reducer applies later actions. JavaScript can't freeze the content
 * of a `Uint8Array`.
 * @param previous an earlier, already checked state. An object is not checked again if `previous` has it at the same
 * path, or at a path that differs only in the last key or index. For example, the elements that remain in
 * `state.todos` after a `filter` are skipped. An element that moves from `state.todos` to `state.done` is checked.
 * @throws {EncodingError} if a snapshot could not restore the state exactly.
 */
export function freezeState<S>(state: S, previous?: S, tolerated?: Tolerance): S {
  if (state === previous) return state;
  const name = tolerated?.name ?? "state";
  freeze(state, previous, { path: [name], depths: null, tolerated, isStrict: name !== "answer" && !isLenient() });
  return state;
}

/** What a check of a state lets pass, and what it tells. */
export interface Tolerance {
  /** True for an object that passes wherever it is. Also gets a `Date` that is not extensible, which always passes. */
  has(value: object): boolean;
  /** Names a value that is no state, and so must contain no table. */
  readonly name?: "row" | "answer";
  /** Gets each copy of an object with more than `MANY_KEYS` keys. */
  readonly onLargeCopy?: (path: string, keys: number) => void;
}

/** Returns the getter of a key of `this`, if it has one. Unlike `Object.getOwnPropertyDescriptor`, it allocates nothing. */
const hasGetter = Reflect.get(Object.prototype, "__lookupGetter__") as (this: object, key: string) => unknown;

/** Copying and checking such an object takes about a millisecond. */
const MANY_KEYS = 2_000;
const FEW_KEYS = 32;

type Container = Readonly<Record<string | number, unknown>>;

interface Walk {
  /** The keys that lead to the current value. */
  readonly path: (string | number)[];
  /**
   * The greatest depth at which each frozen object was checked. A state may contain the same object many times. It
   * needs another check only if it occurs deeper than before, where it might exceed `MAX_DEPTH`.
   */
  depths: Map<object, number> | null;
  readonly tolerated: Tolerance | undefined;
  /** True if it refuses what a snapshot would drop. */
  readonly isStrict: boolean;
}

function freeze(value: unknown, previous: unknown, walk: Walk): void {
  const { path } = walk;
  const kind = kindOf(value);
  if (kind === null && value instanceof Rows && walk.tolerated?.name === undefined) {
    if (path.length > MAX_DEPTH) throw notPlainData(path, TOO_DEEP);
    return; // it has checked and frozen its rows
  }
  // The state must not contain a `Buffer` or a null-prototype object, because decoding turns them into a `Uint8Array`
  // and an ordinary object. A node that restores a snapshot would then have a different state than the other nodes.
  // Commands may contain both, because every node decodes a command and so gets the same value.
  if (kind === null || (kind === "bytes" && classOf(value as object) === "Buffer"))
    return refuse(value, problemOf(value), walk);
  if (kind === "date") return checkDate(value as Date, walk);
  if (kind !== "array" && kind !== "object") return;
  const keys = kind === "array" ? null : Object.keys(value as object);
  const before = (kindOf(previous) === kind ? previous : {}) as Container;
  const hidden = walk.isStrict ? hiddenPartOf(value as object, keys, before) : null;
  if (hidden !== null) throw notPlainData(path, hidden);
  if (Object.getPrototypeOf(value) === null) return refuse(value, "is an object without a prototype", walk);
  if (Object.hasOwn(value as object, "__proto__")) throw notPlainData(path, PROTO_KEY);
  if (path.length > MAX_DEPTH) throw notPlainData(path, TOO_DEEP);
  freezeChildren(value as Container, keys, before, walk);
  Object.freeze(value);
}

function checkDate(date: Date, walk: Walk): void {
  if (isFrozenDate(date)) return;
  // Nodes of all releases must refuse the same states. So a subclass passes only while it is the global `Date`.
  if (classOf(date) !== "Date" && Object.getPrototypeOf(date) !== Date.prototype)
    return refuse(date, problemOf(date), walk);
  if (walk.tolerated?.name === "answer") return; // the application may still change it
  if (walk.isStrict && Object.keys(date).length > 0) throw notPlainData(walk.path, "is a Date with further properties");
  if (Object.isExtensible(date)) freezeDate(date);
  else walk.tolerated?.has(date);
}

/**
 * Describes a part of an array or object that a snapshot would drop, or turn into a value; null if it has none.
 * @param keys those that a snapshot keeps; null for an array.
 */
export function hiddenPartOf(value: object, keys: readonly string[] | null, previous?: object): string | null {
  if (Object.getOwnPropertySymbols(value).length > 0) return "has a symbol as a key";
  if (keys === null) {
    // Of all ways to count the properties of an array, this is the fastest.
    const hasMore = Object.values(value).length > (value as unknown[]).length;
    return hasMore ? "is an array with further properties (copy it with [...array])" : null;
  }
  if (Object.getOwnPropertyNames(value).length > keys.length) return "has a property that is not enumerable";
  const suspects = keys.length > FEW_KEYS && previous !== undefined ? changedKeys(value, keys, previous) : keys;
  const getter = suspects.find(hasGetter, value);
  return getter === undefined ? null : `has the getter ${getter.slice(0, 100)}`;
}

/** Looking for a getter takes twenty times as long as copying its key. One that gives the earlier value changes nothing. */
function changedKeys(value: object, keys: readonly string[], previous: object): string[] {
  const [values, earlier] = [Object.values(value), Object.values(previous)];
  return keys.filter((_, at) => values[at] !== earlier[at]);
}

function refuse(value: unknown, problem: string, { path, tolerated }: Walk): void {
  if (tolerated?.has(value as object) === true) return;
  // An entry of an earlier format is still refused with this text, which its session or its key may have stored.
  const isLater = isBuffer(value) || (kindOf(value) === "object" && Object.getPrototypeOf(value) === null);
  const note = isLater ? " (a store takes one from an action once `rxraft upgrade` or node.upgrade() has run)" : "";
  throw notPlainData(path, problem + note);
}

function freezeChildren(container: Container, keys: readonly string[] | null, previous: Container, walk: Walk): void {
  const { path } = walk;
  const count = keys?.length ?? (container["length"] as number);
  if (keys !== null && count > MANY_KEYS && Object.hasOwn(previous, keys[0] as string))
    walk.tolerated?.onLargeCopy?.(path.join(".").slice(0, 200), count);
  const kept = Array.isArray(container) && Array.isArray(previous) ? new KeptElements(container, previous) : null;
  let previousChildren: Set<unknown> | undefined;
  for (let i = 0; i < count; i += 1) {
    if (kept !== null && (i = kept.skip(i)) >= count) break;
    const key = keys?.[i] ?? i;
    const child = container[key];
    if (typeof child === "number" || typeof child === "string") continue;
    if (child === undefined && !(key in container)) throw notPlainData([...path, key], HOLE);
    if (typeof child === "object") {
      if (child === null || child === previous[key]) continue;
      if (Object.isFrozen(child)) {
        // Being frozen does not prove that the child was checked, because the reducer may have frozen it. Skip the
        // child only in two cases:
        // - It was in `previous` under another key or index, as happens after `filter`.
        // - This walk has already checked it, at this depth or deeper.
        if (kept?.find(child) === true) continue;
        previousChildren ??= new Set<unknown>(Array.isArray(previous) ? previous : Object.values(previous));
        const depths = (walk.depths ??= new Map<object, number>());
        if (previousChildren.has(child) || path.length <= (depths.get(child) ?? 0)) continue;
        depths.set(child, path.length);
      }
    }
    path.push(key);
    freeze(child, previous[key], walk);
    path.pop();
  }
}
