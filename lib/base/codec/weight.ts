import { bodyBytes, headerBytes, headerNumber } from "./items.js";
import { MAX_DEPTH } from "./plain-data.js";

/** A key that may be an index gives its object a second table. */
const INDEX_BYTES = 160;

/**
 * Estimates the memory of the value that these bytes of MessagePack would give, without making it. That may be 100 times
 * their length. The bytes need not be valid: the estimate ends where decoding would.
 */
export function decodedBytes(bytes: Uint8Array): number {
  const open = [{ isMap: false, itemsLeft: 1 }];
  let [weight, at] = [0, 0];
  for (let parent = open[0]; parent !== undefined && open.length <= MAX_DEPTH + 1; parent = open.at(-1)) {
    const token = bytes[at] ?? 0;
    const body = at + headerBytes(token);
    if (body > bytes.length) break;
    const length = Math.min(bodyBytes(token, bytes, at, body), bytes.length - body);
    const isKey = parent.isMap && parent.itemsLeft % 2 === 0;
    weight += weightOf(token, length) + (isKey && (bytes[body] ?? 0) <= 0x39 ? INDEX_BYTES : 0);
    parent.itemsLeft -= 1;
    if (isContainer(token)) {
      const isMap = token < 0x90 || token >= 0xde;
      const count = token < 0xa0 ? token & 0x0f : headerNumber(bytes, at, body);
      open.push({ isMap, itemsLeft: isMap ? 2 * count : count });
    }
    while (open.at(-1)?.itemsLeft === 0) open.pop();
    at = body + length;
  }
  return weight;
}

/** The bytes that V8 needs for an item whose body has this length, with its place in its container. */
function weightOf(token: number, length: number): number {
  if (token < 0x80 || token >= 0xe0 || (token >= 0xc0 && token < 0xc4)) return 8; // a small integer, null or a boolean
  if (isContainer(token)) return 64;
  if (token < 0xc0 || token >= 0xd9) return 32 + length; // a string
  if (token < 0xc7) return 200 + length; // bytes
  return token >= 0xca && token < 0xd4 ? 32 : 120 + length; // a number; an extension, such as a date
}

function isContainer(token: number): boolean {
  return (token >= 0x80 && token < 0xa0) || (token >= 0xdc && token < 0xe0);
}

/** Estimates the memory that plain data needs beside the state, whose frozen arrays and objects it may contain. */
export function unsharedBytes(value: unknown): number {
  if (typeof value === "string") return 32 + value.length;
  if (ArrayBuffer.isView(value)) return 200 + value.byteLength;
  if (typeof value !== "object" || Object.isFrozen(value)) return 8;
  let bytes = 64;
  for (const child of Array.isArray(value) ? value : Object.values(value as object)) bytes += unsharedBytes(child);
  return bytes;
}
