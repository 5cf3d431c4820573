/** Values and rows, as a D1 binding takes and gives them. */
import { isAnyArrayBuffer } from "node:util/types";
import { bindable } from "../statements/execute.js";

/** @throws {TypeError} */
export function toSqlite(value: unknown, at: number): unknown {
  if (value === null || typeof value === "string" || typeof value === "number") return value;
  if (typeof value === "bigint" && BigInt.asIntN(64, value) === value) return value;
  if (typeof value === "boolean") return BigInt(value); // a number would be bound as a REAL
  if (ArrayBuffer.isView(value)) return bindable(value);
  if (isAnyArrayBuffer(value)) return bindable(new Uint8Array(value));
  if (Array.isArray(value) && value.every(isByte)) return Uint8Array.from(value);
  const type = Object.prototype.toString.call(value).slice("[object ".length, -1);
  throw new TypeError(
    `value ${at + 1} is ${value === undefined ? "undefined" : `of the type ${type}`}; bind null, a number, a bigint of 64 bits, a string, a boolean or bytes`,
  );
}

export function fromSqlite(value: unknown): unknown {
  return ArrayBuffer.isView(value) ? Array.from(value as Uint8Array) : value;
}

/**
 * Gives each column a key of its own.
 * @param keepsOrder makes `Object.keys` follow the columns, because Drizzle reads the objects of a batch by position.
 */
export function objectsOf(
  columns: readonly string[],
  rows: readonly (readonly unknown[])[],
  keepsOrder: boolean,
): Record<string, unknown>[] {
  if (rows.length === 0) return [];
  const keys = keysOf(columns);
  const objects = rows.map((row) => Object.fromEntries(keys.map((key, at) => [key, fromSqlite(row[at])])));
  if (!keepsOrder || Object.keys(objects[0] as object).every((key, at) => key === keys[at])) return objects;
  // A plain object lists a key such as "2025" before all others.
  const ownKeys = (row: object): (string | symbol)[] => [
    ...new Set([...keys.filter((key) => Object.hasOwn(row, key)), ...Reflect.ownKeys(row)]),
  ];
  return objects.map((row) => new Proxy<typeof row>(row, { ownKeys }));
}

/** The last of equal names stays, because it is the one that D1 and better-sqlite3 keep. */
function keysOf(columns: readonly string[]): readonly string[] {
  const taken = new Set(columns);
  if (taken.size === columns.length) return columns;
  return columns.map((name, at) => {
    if (columns.lastIndexOf(name) === at) return name;
    let number = 1;
    while (taken.has(`${name}:${number}`)) number += 1;
    taken.add(`${name}:${number}`);
    return `${name}:${number}`;
  });
}

function isByte(value: unknown): value is number {
  return typeof value === "number" && value === (value & 0xff);
}
