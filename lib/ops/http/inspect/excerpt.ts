/** Writes any value as JSON, but only as much of it as there is room for. */
import { isSet, kindOfCopied, MAX_DEPTH } from "../../../base/codec/plain-data.js";
import { nameOf, Rows } from "../../../base/codec/rows.js";

export const CUT = "…";

/** The value as JSON. A longer text than `room` is cut, and ends with `CUT`, which no JSON does. */
export function excerptOf(value: unknown, room: number): string {
  let text = "";
  let isTooDeep = false;
  const isFull = (): boolean => isTooDeep || text.length > room;
  const write = (part: unknown, depth: number): void => {
    const container = containerOf(part);
    if (container === null) return void (text += JSON.stringify(leafOf(part, 0, room)));
    if (depth > 2 * MAX_DEPTH) return void (isTooDeep = true); // with a `stateCodec`, a state may contain itself
    let separator = "";
    text += container.isList ? "[" : "{";
    for (const [key, child] of container.children) {
      text += container.isList ? separator : `${separator}${JSON.stringify(key.slice(0, room))}:`;
      separator = ",";
      if (!isFull()) write(child, depth + 1);
      if (isFull()) return;
    }
    text += container.isList ? "]" : "}";
  };
  write(value, 0);
  return isFull() ? text.slice(0, room) + CUT : text;
}

export function cut(text: string, room: number): string {
  return text.length > room ? text.slice(0, room) + CUT : text;
}

export interface Container {
  readonly isList: boolean;
  readonly size: number;
  readonly children: Iterable<readonly [key: string, value: unknown]>;
}

/** Null for a value without children. A state with a `stateCodec` may also have maps, sets and instances of classes. */
export function containerOf(value: unknown): Container | null {
  if (typeof value !== "object" || value === null || ArrayBuffer.isView(value) || isDate(value)) return null;
  if (Array.isArray(value)) return { isList: true, size: value.length, children: numbered(value) };
  if (isSet(value)) return { isList: true, size: (value as Set<0>).size, children: numbered(value as Set<0>) };
  if (value instanceof Rows || tagOf(value) === "[object Map]")
    return { isList: false, size: (value as Rows).size, children: named(value as Rows) };
  const keys = Object.keys(value);
  return { isList: false, size: keys.length, children: fields(value, keys) };
}

/** The length of the text of a string or of bytes; null for any other value. */
export function textLengthOf(value: unknown): number | null {
  if (typeof value === "string") return value.length;
  return ArrayBuffer.isView(value) ? 4 * Math.ceil(value.byteLength / 3) : null;
}

/** What stands for a value without children in JSON. Of a string, or of bytes in base64, only `length` characters. */
export function leafOf(value: unknown, from: number, length: number): string | number | boolean | null {
  if (typeof value === "string") return value.slice(from, from + length);
  if (ArrayBuffer.isView(value)) {
    const bytes = Buffer.from(value.buffer, value.byteOffset, value.byteLength);
    const base64 = bytes.toString("base64", 3 * Math.floor(from / 4), 3 * Math.ceil((from + length) / 4));
    return base64.slice(from % 4, (from % 4) + length);
  }
  if (typeof value === "number") return Number.isFinite(value) ? value : String(value);
  if (typeof value === "bigint") return String(value);
  if (typeof value === "boolean") return value;
  return kindOfCopied(value) === "date" ? (value as Date).toISOString() : null;
}

function* numbered(items: Iterable<unknown>): Container["children"] {
  let position = 0;
  for (const item of items) yield [String(position++), item];
}

function* named(rows: Rows): Container["children"] {
  // The key of a map may be anything.
  for (const [key, row] of rows) yield [typeof key === "object" && !Array.isArray(key) ? "(object)" : nameOf(key), row];
}

function* fields(object: object, keys: readonly string[]): Container["children"] {
  for (const key of keys) yield [key, (object as Record<string, unknown>)[key]];
}

function isDate(value: object): boolean {
  return tagOf(value) === "[object Date]";
}

function tagOf(value: object): string {
  return Object.prototype.toString.call(value);
}
