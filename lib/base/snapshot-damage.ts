import { CorruptLogError } from "./errors.js";
import type { Storage } from "./ports.js";

/**
 * Reads the whole stored snapshot. Returns the error if it is damaged; null if it is intact, or if there is none.
 * @param pace wraps the chunks, so that a storage in memory doesn't block the thread.
 */
export async function findSnapshotDamage(
  storage: Pick<Storage, "readSnapshot">,
  pace = (chunks: AsyncIterable<Uint8Array>) => chunks,
): Promise<CorruptLogError | null> {
  try {
    const snapshot = await storage.readSnapshot();
    if (snapshot !== null) for await (const _ of pace(snapshot.chunks));
    return null;
  } catch (error) {
    if (error instanceof CorruptLogError) return error;
    throw error;
  }
}
