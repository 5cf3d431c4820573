/**
 * A write to an open file succeeds even after the file was deleted. This is the rule by which the log and the SQLite
 * database find out what has become of theirs. A false alarm would be an outage, so a file that is at its path is never
 * lost, whatever its link count says.
 */
import { basename, dirname } from "node:path";
import type { FileStats } from "./file/disk.js";

export type Whereabouts =
  | { readonly type: "inPlace" | "deleted" | "replaced" }
  /** The directory has another name, which is null if the system doesn't tell it. */
  | { readonly type: "moved"; readonly directory: string | null };

/** An open file, as the file system shows it at one moment. */
export interface Sighting {
  readonly open: FileStats;
  /** Null if nothing is at the path at which it was opened. */
  readonly atPath: FileStats | null;
  /** The target of `descriptorLink`; null if the system has no such link. */
  readonly target: string | null;
}

export function descriptorLink(descriptor: number): string {
  return `/proc/self/fd/${descriptor}`;
}

/** @param baseline of a file that was just opened. It shows whether inode numbers and link counts mean anything here. */
export function whereaboutsOf(path: string, { open, atPath, target }: Sighting, baseline: Sighting): Whereabouts {
  if (atPath !== null) return { type: isReplaced(open, atPath, baseline) ? "replaced" : "inPlace" };
  if (open.nlink === 0 && baseline.open.nlink > 0) return { type: "deleted" };
  if (target === null) return { type: "moved", directory: null };
  // Linux appends " (deleted)" to the name, even if the file has another hard link.
  return basename(target) === basename(path) ? { type: "moved", directory: dirname(target) } : { type: "deleted" };
}

export function isReplaced(open: FileStats, atPath: FileStats, baseline: Sighting): boolean {
  return !isSameFile(open, atPath) && baseline.atPath !== null && isSameFile(baseline.open, baseline.atPath);
}

function isSameFile(a: FileStats, b: FileStats): boolean {
  return a.ino === b.ino && a.dev === b.dev;
}
