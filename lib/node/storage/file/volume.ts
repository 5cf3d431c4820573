import type { StatsFs } from "node:fs";
import { statfs } from "node:fs/promises";
import { defer, distinctUntilChanged, map, type Observable, repeat, startWith } from "rxjs";
import type { StorageUsage } from "../../../base/ports.js";
import { backgroundClock } from "../../../base/real-clock.js";
import { after } from "../../../base/waits.js";

/** Other programs fill the disk too, so it is measured even while the node writes nothing. The time is the machine's. */
const MEASURE_MS = 2_000;
/** A disk is low without room for the next snapshot, or without its headroom. */
const WANTED = { ofState: 1.25, bytes: 256 << 20, atMostOfDisk: 0.1 };
/** A large disk that is almost full is low too. */
const SHARE = { ofDisk: 0.03, maxBytes: 4 * 2 ** 30 };
/** A smaller change of the free space or of the margin is not worth an event. */
const STEP_SHARE = 0.01;

export type Volume = Readonly<Record<"freeBytes" | "totalBytes", number>>;
type Room = Pick<StorageUsage, "freeBytes" | "marginBytes">;

/**
 * Null if the file system doesn't tell. The counts are in units of `frsize`, which some runtimes omit. `bsize`
 * is usually equal, but 256 times as large on the mounts of Docker Desktop.
 */
export function volumeFrom({ blocks, bavail, bsize, frsize }: StatsFs): Volume | null {
  const unit = frsize > 0 ? frsize : bsize;
  return blocks > 0 ? { freeBytes: bavail * unit, totalBytes: blocks * unit } : null;
}

/** No append waits for this call, so it may use Node's thread pool. */
export async function volumeOf(directory: string): Promise<Volume | null> {
  try {
    return volumeFrom(await statfs(directory));
  } catch {
    return null; // the runtime, its permissions or the file system don't tell; the node acts once the disk is full
  }
}

/** The free space and the margin of a disk without a SQLite database; empty while they are unknown. */
export function roomOf(directory: string, stateBytes: () => number): Observable<Room> {
  return defer(() => volumeOf(directory)).pipe(
    repeat({ delay: () => after(MEASURE_MS, backgroundClock) }),
    map((volume): Room => {
      if (volume === null) return {};
      const { freeBytes, totalBytes } = volume;
      const headroomBytes = Math.min(WANTED.bytes, WANTED.atMostOfDisk * totalBytes);
      const shareBytes = Math.min(SHARE.ofDisk * totalBytes, SHARE.maxBytes);
      const wantedBytes = Math.max(WANTED.ofState * stateBytes(), headroomBytes, shareBytes);
      return { freeBytes, marginBytes: Math.floor(freeBytes - wantedBytes) };
    }),
    startWith<Room>({}),
    distinctUntilChanged((a, b) => isNear(a.freeBytes, b.freeBytes) && isNear(a.marginBytes, b.marginBytes)),
  );
}

function isNear(reported = 0, bytes = 0): boolean {
  return Math.abs(reported - bytes) <= STEP_SHARE * Math.abs(reported);
}
