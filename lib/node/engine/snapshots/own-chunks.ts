import { StorageError } from "../../../base/errors.js";
import type { Storage } from "../../../base/ports.js";

/**
 * Copies a snapshot on its way into or out of a storage, because either side may keep, change or reuse its chunks.
 * `FileStorage`, the only storage with `space`, does none of that. The stream throws if it has fewer than `bytes`.
 */
export async function* ownChunks(
  { space }: Pick<Storage, "space">,
  chunks: AsyncIterable<Uint8Array>,
  bytes = 0,
): AsyncGenerator<Uint8Array> {
  let length = 0;
  for await (const chunk of chunks) {
    length += chunk.length;
    yield space === undefined ? Uint8Array.prototype.slice.call(chunk) : chunk; // a `Buffer`'s own `slice` would not copy
  }
  if (length >= bytes) return;
  throw new StorageError(
    "readSnapshot",
    `storage has returned ${length} of the snapshot's ${bytes} bytes, so the state would lack data; test the storage with \`storageSuite\`. If a wrapper that encrypts reports the stored length, no data is lost: let its \`readSnapshot\` return \`{ meta: { ...meta, bytes: decryptedLength }, chunks }\``,
  );
}
