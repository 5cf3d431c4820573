/**
 * A row key is a hash of a table, some of its columns, and their values. Values that SQLite may find equal, by any affinity
 * or collation, have the same key. If other values share one, a query merely runs without need.
 */
import { ROW_KEY_BITS, type RowKey } from "../../../store/queries/table-versions.js";

const MAX_KEYS_OF_FILTER = 256;
const MAX_HASHED_LENGTH = 512;
const DECIMAL = /^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/;
/**
 * Between a number and its text, SQLite may keep only 15 digits. So keys have fewer, and a filter whose number could be
 * rounded either way gets both keys.
 */
const NUMBERS = { digits: 13, error: 2e-14, least: 1e-300, most: 1e300 };

/** Stands for the table and the columns in their keys. */
export function seedOf(table: string, columns: readonly string[]): number {
  return [table, ...columns].reduce(hashed, 1);
}

export function keyOfRow(seed: number, values: readonly unknown[]): RowKey {
  return keyOf(values.reduce<number>((hash, value) => hashed(hash, textOf(normalized(value))), seed));
}

/**
 * The keys of all rows that can match; null if they are too many.
 * @param candidates for each column, the values that it may equal.
 */
export function keysOfFilter(seed: number, candidates: readonly (readonly unknown[])[]): RowKey[] | null {
  let hashes = [seed];
  for (const values of candidates) {
    const texts = new Set<string>();
    for (const value of values.map(normalized))
      if (typeof value === "string") texts.add(value);
      else texts.add(textOf(value * (1 - NUMBERS.error))).add(textOf(value * (1 + NUMBERS.error)));
    if (hashes.length * texts.size > MAX_KEYS_OF_FILTER) return null;
    hashes = hashes.flatMap((hash) => [...texts].map((text) => hashed(hash, text)));
  }
  return hashes.map(keyOf);
}

/** `NOCASE` ends at a zero. Half a surrogate pair is stored as one U+FFFD, or read as three. */
function normalized(value: unknown): string | number {
  if (typeof value === "number" || typeof value === "bigint") return Number(value);
  if (ArrayBuffer.isView(value))
    return Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString("latin1", 0, MAX_HASHED_LENGTH);
  if (typeof value !== "string") return "";
  const [beforeZero = ""] = value.split("\0", 1);
  const text = beforeZero
    .replace(/[\p{Surrogate}\ufffd]/gu, "")
    .trim()
    .toLowerCase();
  return DECIMAL.test(text) ? Number(text) : text;
}

function textOf(value: string | number): string {
  if (typeof value === "string") return value;
  if (Math.abs(value) > NUMBERS.most) return value > 0 ? "inf" : "-inf"; // as SQLite writes infinity
  return Math.abs(value) < NUMBERS.least ? "0" : value.toPrecision(NUMBERS.digits);
}

/** FNV-1a, with the length as a separator. */
function hashed(seed: number, text: string): number {
  let hash = Math.imul(seed ^ text.length, 0x01000193);
  for (let at = 0; at < Math.min(text.length, MAX_HASHED_LENGTH); at += 1)
    hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  return hash;
}

function keyOf(hash: number): RowKey {
  return Math.imul(hash, 0x9e3779b1) >>> (32 - ROW_KEY_BITS);
}
