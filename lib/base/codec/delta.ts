/**
 * Sends bytes to a receiver that has similar ones, as rsync does. Unlike a patch, a delta needs no memory of what the
 * receiver was sent before. Both sides cut their bytes into chunks at places that the content decides, so an insertion
 * changes only its own chunk. Clients and members of different releases must cut and hash alike.
 */
import { concatBytes } from "../chunks.js";
import { EncodingError } from "../errors.js";
import { stirHigh, stirLow } from "./digest.js";

/** Describes the chunks that a receiver has. */
export interface Signature {
  /** A chunk has about 2 ** `bits` bytes. */
  readonly bits: number;
  /** Random, so that two chunks don't have the same hash every time. */
  readonly seed: number;
  readonly hashes: readonly number[];
}

/** For each chunk: its bytes, or its position in the signature. */
export type Delta = readonly (Uint8Array | number)[];

export const CHUNK_BITS = { min: 8, max: 24 } as const;
export const MAX_HASHES = 1_024;
/** Keeps a signature at about 1 kB, while a small change costs about 1 % of the bytes. */
const USUAL_CHUNKS = 128;

/** What a receiver has. */
export class Baseline {
  readonly signature: Signature;
  private readonly chunks: readonly Uint8Array[];

  constructor(values: readonly Uint8Array[], seed: number) {
    const bytes = values.reduce((sum, { length }) => sum + length, 0);
    const bits = Math.max(CHUNK_BITS.min, Math.ceil(Math.log2(bytes / USUAL_CHUNKS)));
    this.chunks = values.flatMap((value) => chunksOf(value, bits)).slice(0, MAX_HASHES);
    this.signature = { bits, seed, hashes: this.chunks.map((chunk) => hashOf(chunk, seed)) };
  }

  /** @throws {EncodingError} if the delta was made for another signature. */
  restore(delta: Delta): Uint8Array {
    const chunks = delta.map((part) => (typeof part === "number" ? this.chunks[part] : part));
    if (chunks.every((chunk) => chunk !== undefined)) return concatBytes(chunks);
    throw new EncodingError("the delta names a chunk that its receiver does not have");
  }
}

export function deltaOf(bytes: Uint8Array, { bits, seed, hashes }: Signature): Delta {
  const positions = new Map(hashes.map((hash, position) => [hash, position]));
  return chunksOf(bytes, bits).map((chunk) => positions.get(hashOf(chunk, seed)) ?? chunk);
}

/** A chunk ends where a rolling hash of the last 32 bytes begins with `bits` zeros. */
function chunksOf(bytes: Uint8Array, bits: number): Uint8Array[] {
  const [shortest, longest] = [1 << (bits - 2), 1 << (bits + 2)];
  const chunks: Uint8Array[] = [];
  for (let from = 0, to = 1, rolling = 0; to <= bytes.length; to += 1) {
    rolling = ((rolling << 1) + stirHigh(-1, bytes[to - 1] as number)) | 0;
    const isBoundary = rolling >>> (32 - bits) === 0 && to - from >= shortest;
    if (!isBoundary && to - from < longest && to < bytes.length) continue;
    chunks.push(bytes.subarray(from, to));
    from = to;
  }
  return chunks;
}

/** 53 bits, as many as a number holds. */
function hashOf(chunk: Uint8Array, seed: number): number {
  let high = seed ^ chunk.length;
  let low = ~seed;
  for (let at = 0; at < chunk.length; at += 1) {
    high = stirHigh(high, chunk[at] as number);
    low = stirLow(low, chunk[at] as number);
  }
  return (high >>> 11) * 2 ** 32 + (low >>> 0);
}
