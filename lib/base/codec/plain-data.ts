import { EncodingError } from "../errors.js";
import { KeptElements } from "./kept-elements.js";
import { aTableCannotBeCopied, Rows } from "./rows.js";

/** Defines plain data: values that survive encoding and decoding unchanged. */

/** The maximum nesting depth of arrays and objects. `1` has depth 0, `[1]` has depth 1, and `[[1]]` has depth 2. */
export const MAX_DEPTH = 64;

/** What an encoder and a decoder take, besides the kinds of value. */
export interface Grammar {
  readonly maxDepth: number;
  /** True if `__proto__` is a key like any other. It never sets a prototype. */
  readonly hasProtoKey: boolean;
}

export const STRICT: Grammar = { maxDepth: MAX_DEPTH, hasProtoKey: false };

/** Problems that both the encoder and `freezeState` report. */
export const TOO_DEEP = `contains itself, or is nested deeper than ${MAX_DEPTH} levels`;
export const PROTO_KEY = "has the key __proto__";
export const HOLE = "is a hole in an array";
const TABLE = "is a Table";

/**
 * Returns the kind of a value; null if it is not plain data. Does not look inside arrays and objects. Avoids
 * `instanceof`, because Jest and `node:vm` have their own copies of the built-in classes.
 */
export function kindOf(value: unknown): "primitive" | "array" | "object" | "bytes" | "date" | null {
  if (typeof value === "function" || typeof value === "symbol") return null;
  if (typeof value === "bigint") return value >= -(2n ** 63n) && value < 2n ** 64n ? "primitive" : null;
  if (typeof value !== "object" || value === null) return "primitive";
  const prototype: unknown = Object.getPrototypeOf(value);
  if (Array.isArray(value)) return Array.isArray(prototype) ? "array" : null; // refuses subclasses of Array
  if (prototype === Object.prototype || prototype === null || Object.hasOwn(prototype as object, "isPrototypeOf"))
    return "object";
  const name = classOf(value);
  if (ArrayBuffer.isView(value)) return name === "Uint8Array" || name === "Buffer" ? "bytes" : null;
  return (name === "Date" || isMereDate(value)) && Number.isFinite(Number(value)) ? "date" : null;
}

/** True for an instance of a subclass of `Date` that adds nothing. A test's fixed clock makes `Date` such a class. */
function isMereDate(value: object): boolean {
  if (tagOf(value) !== "Date" || Object.keys(value).length > 0) return false;
  let prototype = Object.getPrototypeOf(value) as object;
  while (Reflect.ownKeys(prototype).every((key) => key === "constructor"))
    prototype = (Object.getPrototypeOf(prototype) as object | null) ?? Object.prototype;
  return Object.hasOwn(prototype, "getTime") && classOf(prototype) === "Date";
}

/**
 * Like `kindOf`, for a value that every node sees only as its decoded copy. Such a value is judged by what it holds,
 * whatever its constructor is called. States keep the stricter `kindOf`: nodes of all releases must refuse the same ones.
 */
export function kindOfCopied(value: unknown): ReturnType<typeof kindOf> {
  const kind = kindOf(value);
  if (kind !== null || typeof value !== "object" || value === null) return kind;
  if (ArrayBuffer.isView(value)) return tagOf(value) === "Uint8Array" ? "bytes" : null;
  return inheritsNothing(value) ? "object" : null;
}

/** True for an object whose prototypes are all empty, such as Fastify's `request.params` and `request.query`. */
function inheritsNothing(value: object): boolean {
  const prototype = Object.getPrototypeOf(value) as object | null;
  if (prototype === null || Object.hasOwn(prototype, "isPrototypeOf")) return tagOf(value) === "Object";
  return tagOf(value) === "Object" && Reflect.ownKeys(prototype).length === 0 && inheritsNothing(prototype);
}

/** The built-in type of an object, such as `Date`, also for an instance of a subclass. */
function tagOf(value: object): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

export function isSet(value: unknown): boolean {
  return typeof value === "object" && value !== null && tagOf(value) === "Set";
}

export function isBuffer(value: unknown): boolean {
  return ArrayBuffer.isView(value) && classOf(value) === "Buffer";
}

/** Says why a value is not plain data. */
export function problemOf(value: unknown): string {
  if (value === aTableCannotBeCopied) return "is of a Table that was copied without its rows (change it with with())";
  if (typeof value === "bigint") return "is a bigint of more than 64 bits";
  if (typeof value !== "object" || value === null) return `is a ${typeof value}`;
  if (value instanceof Rows) return TABLE;
  if (inheritsNothing(value)) return "is an object with an empty prototype (copy it with { ...value })";
  return tagOf(value) === "Date" && Number.isNaN(Number(value))
    ? "is an invalid Date"
    : `is an instance of ${classOf(value)}`;
}

function classOf(value: object): string {
  return (value as { constructor?: { name?: string } }).constructor?.name ?? "an unknown class";
}

/** @param path the name of the whole value, then the keys that lead to the part with the problem. */
export function notPlainData(path: readonly (string | number)[], problem: string): EncodingError {
  const place = path.join(".").slice(0, 200);
  if (problem === TABLE)
    return new EncodingError(
      `${place} ${TABLE}, which stays in the state of the members; take rows from it with get() or range(), and give clients a query, or a view without it`,
    );
  return new EncodingError(
    `${place} ${problem}, so it can't be replicated unchanged; ` +
      "use plain objects, arrays, primitives, Date and Uint8Array, or pass a codec of your own",
  );
}

/**
 * Checks that a reducer's state is plain data, and freezes all its arrays and objects. A frozen state can't change, so
 * it can be written to a snapshot while the reducer applies later actions. JavaScript can't freeze the content of a
 * `Date` or a `Uint8Array`.
 * @param previous an earlier, already checked state. An object is not checked again if `previous` has it at the same
 * path, or at a path that differs only in the last key or index. For example, the elements that remain in
 * `state.todos` after a `filter` are skipped. An element that moves from `state.todos` to `state.done` is checked.
 * @throws {EncodingError} if a snapshot could not restore the state exactly.
 */
export function freezeState<S>(state: S, previous?: S, tolerated?: Tolerance): S {
  const path = [tolerated?.name ?? "state"];
  if (state !== previous) freeze(state, previous, { path, depths: new Map(), tolerated });
  return state;
}

/** What a check of a state lets pass, and what it tells. */
export interface Tolerance {
  /** True for an object that passes wherever it is. */
  has(value: object): boolean;
  /** Names a value that is no state, and so must contain no table. */
  readonly name?: "row" | "answer";
  /** Gets each copy of an object with more than `MANY_KEYS` keys. */
  readonly onLargeCopy?: (path: string, keys: number) => void;
}

/** Copying and checking such an object takes about a millisecond. */
const MANY_KEYS = 2_000;

type Container = Readonly<Record<string | number, unknown>>;

interface Walk {
  /** The keys that lead to the current value. */
  readonly path: (string | number)[];
  /**
   * The greatest depth at which each frozen object was checked. A state may contain the same object many times. It
   * needs another check only if it occurs deeper than before, where it might exceed `MAX_DEPTH`.
   */
  readonly depths: Map<object, number>;
  readonly tolerated: Tolerance | undefined;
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
  // Nodes of all releases must refuse the same states. So a subclass passes only while it is the global `Date`.
  if (kind === "date" && classOf(value as object) !== "Date" && Object.getPrototypeOf(value) !== Date.prototype)
    return refuse(value, problemOf(value), walk);
  if (kind !== "array" && kind !== "object") return;
  if (Object.getPrototypeOf(value) === null) return refuse(value, "is an object without a prototype", walk);
  if (Object.hasOwn(value as object, "__proto__")) throw notPlainData(path, PROTO_KEY);
  if (path.length > MAX_DEPTH) throw notPlainData(path, TOO_DEEP);
  freezeChildren(value as Container, (kindOf(previous) === kind ? previous : {}) as Container, walk);
  Object.freeze(value);
}

function refuse(value: unknown, problem: string, { path, tolerated }: Walk): void {
  if (tolerated?.has(value as object) === true) return;
  // An entry of an earlier format is still refused with this text, which its session or its key may have stored.
  const isLater = isBuffer(value) || (kindOf(value) === "object" && Object.getPrototypeOf(value) === null);
  const note = isLater ? " (a store takes one from an action once `rxraft upgrade` or node.upgrade() has run)" : "";
  throw notPlainData(path, problem + note);
}

function freezeChildren(container: Container, previous: Container, walk: Walk): void {
  const { path, depths } = walk;
  const keys = Array.isArray(container) ? null : Object.keys(container);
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
        if (previousChildren.has(child) || path.length <= (depths.get(child) ?? 0)) continue;
        depths.set(child, path.length);
      }
    }
    path.push(key);
    freeze(child, previous[key], walk);
    path.pop();
  }
}
