import { statfs } from "node:fs/promises";
import { defer, distinctUntilKeyChanged, map, type Observable, repeat, startWith } from "rxjs";
import type { StorageUsage } from "../../../base/ports.js";
import { backgroundClock } from "../../../base/real-clock.js";
import { after } from "../../../base/waits.js";

/** Other programs fill the disk too, so it is measured even while the node writes nothing. The time is the machine's. */
const MEASURE_MS = 2_000;
/** A disk is low without room for the next snapshot, or without its headroom. */
const WANTED = { ofState: 1.25, bytes: 256 << 20, atMostOfDisk: 0.1, atLeastOfDisk: 0.03 };

type Shortage = Pick<StorageUsage, "freeBytes" | "marginBytes">;

/** No append waits for this call, so it may use Node's thread pool. */
export async function volumeOf(directory: string): Promise<{ freeBytes: number; totalBytes: number } | null> {
  try {
    const { blocks, bavail, bsize } = await statfs(directory);
    return blocks > 0 ? { freeBytes: bavail * bsize, totalBytes: blocks * bsize } : null;
  } catch {
    return null; // the runtime, its permissions or the file system don't tell; the node acts once the disk is full
  }
}

/** The free space and the negative margin of a disk without a SQLite database while it is low; otherwise empty. */
export function shortagesOf(directory: string, stateBytes: () => number): Observable<Shortage> {
  return defer(() => volumeOf(directory)).pipe(
    repeat({ delay: () => after(MEASURE_MS, backgroundClock) }),
    map((volume): Shortage => {
      const { freeBytes = Infinity, totalBytes = 0 } = volume ?? {};
      const headroomBytes = Math.min(WANTED.bytes, WANTED.atMostOfDisk * totalBytes);
      const wantedBytes = Math.max(WANTED.ofState * stateBytes(), headroomBytes, WANTED.atLeastOfDisk * totalBytes);
      return freeBytes < wantedBytes ? { freeBytes, marginBytes: Math.floor(freeBytes - wantedBytes) } : {};
    }),
    startWith<Shortage>({}),
    distinctUntilKeyChanged("marginBytes"),
  );
}
