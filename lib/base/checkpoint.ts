/**
 * A checkpoint takes the place of a snapshot if the state is in a database (`onDisk`). It says that the database is
 * durable through the snapshot's last entry. Its bytes are this header, followed by the snapshot of whatever wraps the
 * database, such as the table of sessions. It is of no use without that database, so it never leaves its node.
 */
import { concatBytes } from "./chunks.js";

/** Not valid as text or as MessagePack. A new layout needs a new version of the data directory. */
export const CHECKPOINT_HEADER = Uint8Array.from("\xc1\xffrxraft checkpoint 1\x00\x8d\x1a", (char) =>
  char.charCodeAt(0),
);

/**
 * Passes on the bytes of a snapshot. If they are a checkpoint, calls `onCheckpoint` before it yields any of them, and
 * leaves out the header if that returns "strip".
 */
export async function* watchForCheckpoint(
  chunks: AsyncIterable<Uint8Array>,
  onCheckpoint: () => "keep" | "strip",
): AsyncGenerator<Uint8Array, void, undefined> {
  const { length } = CHECKPOINT_HEADER;
  /** Null once it is known what the snapshot is. */
  let start: Uint8Array | null = new Uint8Array(0);
  for await (const chunk of chunks) {
    if (start === null) {
      yield chunk;
      continue;
    }
    const bytes: Uint8Array = start.length === 0 ? chunk : concatBytes([start, chunk]);
    const isAlike: boolean = bytes.subarray(0, length).every((byte, i) => byte === CHECKPOINT_HEADER[i]);
    start = isAlike && bytes.length < length ? new Uint8Array(bytes) : null;
    if (start === null) yield isAlike && onCheckpoint() === "strip" ? bytes.subarray(length) : bytes;
  }
  if (start !== null && start.length > 0) yield start;
}

/** Reads the beginning of a snapshot, and closes it. */
export async function isCheckpoint(chunks: AsyncIterable<Uint8Array>): Promise<boolean> {
  let isFound = false;
  const watched = watchForCheckpoint(chunks, () => {
    isFound = true;
    return "keep";
  });
  await watched.next();
  await watched.return();
  return isFound;
}
