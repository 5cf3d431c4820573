import { StorageError } from "../../../base/errors.js";
import { spaceOf } from "../../../base/optional-members.js";
import type { Storage } from "../../../base/ports.js";

/**
 * Copies a snapshot on its way into or out of a storage, because either side may keep, change or reuse its chunks.
 * `FileStorage`, the only storage with `space`, does none of that, and checks the length itself.
 * @param bytes the stream throws if it has fewer.
 */
export function ownChunks(
  storage: Pick<Storage, "space">,
  chunks: AsyncIterable<Uint8Array>,
  bytes = 0,
): AsyncIterable<Uint8Array> {
  if (spaceOf(storage) !== undefined) return chunks;
  return (async function* () {
    for await (const chunk of chunks) {
      bytes -= chunk.length;
      yield Uint8Array.prototype.slice.call(chunk); // a `Buffer` stays one, but its own `slice` would not copy
    }
    if (bytes > 0) throw new StorageError("readSnapshot", `the snapshot has ended ${bytes} bytes too early`);
  })();
}
