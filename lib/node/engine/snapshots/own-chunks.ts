import type { Storage } from "../../../base/ports.js";
import { warn } from "../../../base/warning.js";

/**
 * Copies a snapshot on its way into or out of a storage, because either side may keep, change or reuse its chunks.
 * `FileStorage`, the only storage with `space`, does none of that, and checks the length itself.
 * @param bytes a shorter stream is no error, because a wrapper that encrypts may report the stored length.
 */
export function ownChunks(
  storage: Pick<Storage, "space">,
  chunks: AsyncIterable<Uint8Array>,
  bytes = 0,
): AsyncIterable<Uint8Array> {
  if (storage.space !== undefined) return chunks;
  return (async function* () {
    for await (const chunk of chunks) {
      bytes -= chunk.length;
      yield Uint8Array.prototype.slice.call(chunk); // a `Buffer` stays one, but its own `slice` would not copy
    }
    const message = `storage.readSnapshot has returned ${bytes} bytes fewer than \`meta.bytes\`, so a restored state may lack data; test the storage with \`storageSuite\``;
    if (bytes > 0) warn("RXRAFT_SNAPSHOT_SHORT", message);
  })();
}
