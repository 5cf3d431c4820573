import CRC32 from "crc-32";

/** The same values as `crc32` of `node:zlib`, for code that also runs in browsers. */
export function crc32(bytes: Uint8Array): number {
  return CRC32.buf(bytes) >>> 0;
}
