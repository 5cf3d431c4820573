/** Base64 for Node.js and for browsers. `Buffer` is the fastest, but browsers have none. */

/** `String.fromCharCode` takes its characters as arguments, whose number is limited. */
const SLICE_BYTES = 8 << 10;

function nodeBuffer(): typeof Buffer | undefined {
  return (globalThis as { readonly Buffer?: typeof Buffer }).Buffer;
}

export function toBase64(bytes: Uint8Array): string {
  const fast = nodeBuffer()?.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("base64");
  if (fast !== undefined) return fast;
  let text = "";
  for (let at = 0; at < bytes.length; at += SLICE_BYTES)
    text += String.fromCharCode(...bytes.subarray(at, at + SLICE_BYTES));
  return btoa(text);
}

/** Text that is not base64 gives an exception, or bytes without a meaning. */
export function fromBase64(text: string): Uint8Array {
  const fast = nodeBuffer()?.from(text, "base64");
  if (fast !== undefined) return new Uint8Array(fast.buffer, fast.byteOffset, fast.length);
  const characters = atob(text);
  const bytes = new Uint8Array(characters.length);
  for (let i = 0; i < bytes.length; i += 1) bytes[i] = characters.charCodeAt(i);
  return bytes;
}
