import crypto from "node:crypto";

/** Returns a generator like `Math.random` (MINSTD). */
export function seededRandom(seed: number): () => number {
  return () => (seed = (seed * 48_271) % 0x7fff_ffff) / 0x7fff_ffff;
}

/** Makes this process draw the same numbers in every run. */
export function replaceRandomness(): void {
  const random = seededRandom(78);
  const below = (limit: number): number => Math.floor(random() * limit);
  const fill = <View extends ArrayBufferView>(view: View): View => {
    const bytes = new Uint8Array(view.buffer, view.byteOffset, view.byteLength);
    for (let at = 0; at < bytes.length; at += 1) bytes[at] = below(256);
    return view;
  };
  Math.random = random;
  Object.assign(globalThis.crypto, { getRandomValues: fill });
  Object.assign(crypto, {
    randomBytes: (length: number) => fill(Buffer.alloc(length)),
    randomInt: (first: number, end?: number) => (end === undefined ? below(first) : first + below(end - first)),
    randomUUID: () =>
      `${below(2 ** 32)
        .toString(16)
        .padStart(8, "0")}-0000-4000-8000-000000000000`,
  });
}
