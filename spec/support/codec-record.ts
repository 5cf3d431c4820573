import { createHash } from "node:crypto";
import type { Codec } from "../../lib/base/ports.js";
import { Random } from "../../lib/core/random.js";

/**
 * Gives a codec seeded values, then their bytes whole, damaged and cut. Returns a digest of all that it answers: bytes,
 * values and the classes of its refusals.
 */
export function recordOf(codec: Codec<unknown>, seed: number, count: number): string {
  const random = new Random(seed);
  const hash = createHash("sha256");
  const attempt = (work: () => Uint8Array): Uint8Array | null => {
    try {
      return work();
    } catch (error) {
      hash.update(`${results.length} ${(error as Error).name}`);
      return null;
    }
  };
  const results: Uint8Array[] = [];
  for (let i = 0; i < count; i += 1) {
    const bytes = attempt(() => codec.encode(valueOf(random, 3)));
    if (bytes === null) continue;
    const damaged = bytes.slice().fill(random.below(256), ...placeIn(bytes, random));
    results.push(bytes);
    for (const input of [bytes, damaged, bytes.subarray(0, random.below(bytes.length))])
      results.push(attempt(() => codec.encode(codec.decode(input))) ?? new Uint8Array(0));
  }
  for (const bytes of results) hash.update(bytes); // at the end, so that an overwritten result shows
  return hash.digest("hex").slice(0, 16);
}

function placeIn({ length }: Uint8Array, random: Random): [number, number] {
  const at = random.below(Math.min(length, 60));
  return [at, at + 1];
}

/** The lengths around which a header, a path of the codec or a buffer changes. */
const LENGTHS = [0, 1, 3, 4, 11, 12, 13, 30, 31, 32, 33, 84, 85, 86, 254, 255, 256, 1_400, 4_090, 4_097, 8_192];
const CHARACTERS = ["a", "a", "a", "\0", "\x7f", "\x80", "é", "€", "😀", "\uD83D", "\uFEFF"];
const SCALARS = [null, undefined, true, false, -0, 0.5, NaN, 5n, -(2n ** 63n), new Date(1e12 + 1)];
const REFUSED = [new Map(), new Array<unknown>(1), 2n ** 64n, JSON.parse('{"__proto__":1}') as unknown];

function valueOf(random: Random, depth: number): unknown {
  const pick = <T>(items: readonly T[]): T => items[random.below(items.length)] as T;
  const length = (): number => (random.below(300) === 0 ? 65_534 + random.below(3) : pick(LENGTHS));
  const text = (size: number): string => {
    const at = random.below(size + 1);
    return "x".repeat(at) + pick(CHARACTERS) + "y".repeat(size - at);
  };
  const children = (): unknown[] => Array.from({ length: pick([0, 1, 2, 3, 16]) }, () => valueOf(random, depth - 1));
  const key = (): string => (random.below(2) === 0 ? random.below(2_000).toString(36) : text(random.below(34)));
  const kind = random.below(depth === 0 ? 5 : 9);
  if (kind === 0) return pick(random.below(40) === 0 ? REFUSED : SCALARS);
  if (kind === 1) return pick([1, -1]) * (2 ** random.below(34) - random.below(2));
  if (kind <= 3) return text(length());
  if (kind === 4) return new Uint8Array(length()).fill(random.below(256));
  return kind <= 6 ? children() : Object.fromEntries(children().map((child) => [key(), child]));
}
