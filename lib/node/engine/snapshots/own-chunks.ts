import { StorageError } from "../../../base/errors.js";
import type { Storage } from "../../../base/ports.js";

/**
 * Copies a snapshot on its way into or out of a storage, because either side may keep, change or reuse its chunks.
 * `FileStorage`, the only storage with `space`, does none of that.
 * @param bytes the stream throws if it has another length. It does so before the last byte, at which a peer would stop.
 */
export async function* ownChunks(
  { space }: Pick<Storage, "space">,
  chunks: AsyncIterable<Uint8Array>,
  bytes?: number,
): AsyncGenerator<Uint8Array> {
  let length = 0;
  let last: Uint8Array | undefined;
  for await (const chunk of chunks) {
    length += chunk.length;
    const own = space === undefined ? Uint8Array.prototype.slice.call(chunk) : chunk; // a `Buffer`'s `slice` would not copy
    if (length < (bytes ?? Infinity)) yield own;
    else last ??= own;
  }
  if (bytes !== undefined && length !== bytes)
    throw new StorageError(
      "readSnapshot",
      `storage has returned ${length} bytes of a snapshot whose \`meta.bytes\` is ${bytes}, so a state could lack data; test the storage with \`storageSuite\`. If a wrapper that encrypts or compresses reports the stored length, no data is lost: let its \`readSnapshot\` return \`{ meta: { ...meta, bytes: decryptedLength }, chunks }\``,
    );
  if (last !== undefined) yield last;
}
