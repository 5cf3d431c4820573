import { EncodingError } from "../errors.js";
import { isFrozenDate } from "./frozen-date.js";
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

/** Problems that both the encoder and freeze.ts report. */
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
  return (name === "Date" || isFrozenDate(value) || isMereDate(value)) && Number.isFinite(Number(value))
    ? "date"
    : null;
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

/** True if a decoded value is a `Buffer`, or contains one. */
export function hasBuffer(value: unknown, seen = new Set<unknown>()): boolean {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) return isBuffer(value);
  if (seen.has(value)) return false;
  seen.add(value);
  return Object.values(value).some((child) => hasBuffer(child, seen));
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

export function classOf(value: object): string {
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
