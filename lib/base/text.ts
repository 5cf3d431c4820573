/** Reads text as people's tools save it. For example, `>` in Windows PowerShell writes UTF-16 with a byte order mark. */
import { getBOMEncoding } from "@exodus/bytes/encoding-lite.js";

export const TEXT_ENCODINGS = "UTF-8, or UTF-16 with a byte order mark";

/** Returns the decoder for a text that begins with `start`. It drops the byte order mark. */
export function decoderOf(start: Uint8Array, options?: { readonly fatal: boolean }): InstanceType<typeof TextDecoder> {
  return new TextDecoder(getBOMEncoding(start) ?? "utf-8", options);
}

/**
 * Decodes a whole text. Its lines end with `\n`.
 * @throws {TypeError} for bytes that are not of its encoding. With `fatal: false`, they become U+FFFD instead.
 */
export function decodeText(bytes: Uint8Array, options = { fatal: true }): string {
  return decoderOf(bytes, options).decode(bytes).replaceAll(/\r\n?/g, "\n");
}

/** For a text that is stored: it keeps its line ends. @throws {TypeError} for other encodings, which would be misread. */
export function decodeExactly(bytes: Uint8Array): string {
  const text = decoderOf(bytes, { fatal: true }).decode(bytes);
  if (text.includes("\0")) throw new TypeError(`it has zero bytes; use ${TEXT_ENCODINGS}`);
  return text;
}
