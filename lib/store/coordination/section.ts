import type { ByteReader } from "../../base/chunks.js";
import { decodeFrozen, encodeInSlices } from "../../base/codec/index.js";

/**
 * Encodes plain data as a section of a snapshot: slices of MessagePack, each after its length as a big-endian u32. A
 * length of 0 ends the section. `value` must not change until the iteration ends.
 */
export function* encodeSection(value: unknown): IterableIterator<Uint8Array> {
  for (const slice of encodeInSlices(value)) if (slice.length > 0) yield* [u32(slice.length), slice];
  yield u32(0);
}

/** Reads what `encodeSection` has written, as a deeply frozen value. The bytes after the section stay in `reader`. */
export function decodeSection(reader: ByteReader): Promise<unknown> {
  return decodeFrozen(slicesOf(reader));
}

async function* slicesOf(reader: ByteReader): AsyncGenerator<Uint8Array> {
  for (;;) {
    await reader.need(4);
    const length = reader.u32();
    if (length === 0) return;
    await reader.need(length);
    yield reader.bytes(length);
  }
}

function u32(value: number): Uint8Array {
  const bytes = new Uint8Array(4);
  new DataView(bytes.buffer).setUint32(0, value);
  return bytes;
}
