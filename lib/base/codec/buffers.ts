/**
 * A `Buffer` is encoded as an extension, which clients and earlier releases can't read, and which no idempotency key has
 * in its checksum. These functions convert between that form and the one in which it is like any `Uint8Array`.
 */
import { concatBytes } from "../chunks.js";
import { EXTENSION } from "./encoder.js";
import { bodyBytes, headerBytes } from "./items.js";

/** The tokens of extensions with a length of 1, 2 and 4 bytes are this far above those of bytes. */
const TO_EXTENSION = 0xc7 - 0xc4;

/** An encoded value that any release can read. */
export interface PlainBytes {
  readonly bytes: Uint8Array;
  /** The ascending positions in `bytes` of the items that have been a `Buffer`. Missing if there are none. */
  readonly buffers?: readonly number[];
}

/** @param encoded a whole value, as rxraft has encoded it. */
export function withoutBuffers(encoded: Uint8Array): PlainBytes {
  const parts: Uint8Array[] = [];
  const buffers: number[] = [];
  let copied = 0;
  for (let at = 0; at < encoded.length;) {
    const token = encoded[at] as number;
    const body = at + headerBytes(token);
    if (token >= 0xc7 && token <= 0xc9 && encoded[body] === EXTENSION.buffer) {
      parts.push(encoded.subarray(copied, at), Uint8Array.of(token - TO_EXTENSION), encoded.subarray(at + 1, body));
      buffers.push(at - buffers.length);
      copied = body + 1;
    }
    at = body + bodyBytes(token, encoded, at, body);
  }
  return copied === 0 ? { bytes: encoded } : { bytes: concatBytes([...parts, encoded.subarray(copied)]), buffers };
}

/** Reverses `withoutBuffers`. Wrong positions give bytes that a decoder refuses, or takes for other plain data. */
export function withBuffers(bytes: Uint8Array, buffers: readonly number[] | undefined): Uint8Array {
  if (buffers === undefined) return bytes;
  const encoded = new Uint8Array(bytes.length + buffers.length);
  let copied = 0;
  for (const [added, at] of buffers.entries()) {
    const token = bytes[at] as number;
    const body = Math.min(at + headerBytes(token), bytes.length);
    encoded.set(bytes.subarray(copied, body), copied + added);
    encoded[at + added] = token + TO_EXTENSION;
    encoded[body + added] = EXTENSION.buffer;
    copied = body;
  }
  encoded.set(bytes.subarray(copied), copied + buffers.length);
  return encoded;
}

/** True if a value from the network may be the `buffers` of these bytes. */
export function areBufferPositions(buffers: unknown, bytes: Uint8Array): boolean {
  const isPosition = (at: number, nth: number, all: readonly number[]): boolean =>
    Number.isInteger(at) && at > (all[nth - 1] ?? -1) && at < bytes.length;
  return buffers === undefined || (Array.isArray(buffers) && (buffers as number[]).every(isPosition));
}
