import { kindOfCopied } from "../../base/codec/plain-data.js";
import { nameOf, Rows } from "../../base/codec/rows.js";

/** An element of an array, a field of an object, or a row of a table. */
export type Child = readonly [name: string | number, value: unknown];

/** In a path, a table is like an object. Null for a value without children. */
export function containerKindOf(value: unknown): "array" | "object" | null {
  const kind = value instanceof Rows ? "object" : kindOfCopied(value);
  return kind === "array" || kind === "object" ? kind : null;
}

export function* childrenOf(container: unknown): Generator<Child> {
  if (Array.isArray(container)) yield* container.entries();
  else if (container instanceof Rows) for (const [key, row] of container) yield [nameOf(key), row];
  else for (const key of Object.keys(container as object)) yield [key, (container as Record<string, unknown>)[key]];
}
