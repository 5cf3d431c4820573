import { fstatSync, readlinkSync, type Stats, statSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { hasCode } from "../../node/storage/file/shortages.js";
import { descriptorLink, isReplaced, type Sighting, whereaboutsOf } from "../../node/storage/whereabouts.js";

/** With `moved`, the directory was renamed, and nothing is lost. */
type Place = { readonly type: "inPlace" | "moved" } | { readonly type: "lost"; readonly problem: string };

/** Tells whether the paths of a database and of its write-ahead log still lead to the files of one connection. */
export class FilePlace {
  private readonly baseline: Sighting;
  /** Null until SQLite has created the write-ahead log. It then keeps that file for as long as the connection. */
  private wal: Stats | null;

  constructor(
    private readonly path: string,
    private readonly descriptor: number,
  ) {
    this.baseline = this.sight();
    this.wal = statsOf(`${path}-wal`);
  }

  find(): Place {
    const place = this.search();
    // The second search rules out that the directory was renamed during the first.
    return place.type === "lost" ? this.search() : place;
  }

  private search(): Place {
    const { path, baseline } = this;
    const whereabouts = whereaboutsOf(path, this.sight(), baseline);
    const { type } = whereabouts;
    if (type === "deleted" || type === "replaced") return { type: "lost", problem: `${path} was ${type}` };
    const directory = whereabouts.type === "moved" ? whereabouts.directory : dirname(path);
    if (directory === null) return { type };
    const wal = statsOf(join(directory, `${basename(path)}-wal`));
    this.wal ??= wal;
    if (this.wal === null) return { type };
    if (wal === null) return { type: "lost", problem: `${path}-wal was deleted` };
    // Some file systems derive the inode number from the path.
    if (type === "moved" || !isReplaced(this.wal, wal, baseline)) return { type };
    return { type: "lost", problem: `${path}-wal was replaced` };
  }

  private sight(): Sighting {
    const atPath = statsOf(this.path);
    return { open: fstatSync(this.descriptor), atPath, target: atPath === null ? targetOf(this.descriptor) : null };
  }
}

/** Returns null if nothing is at the path. */
export function statsOf(path: string): Stats | null {
  try {
    return statSync(path, { throwIfNoEntry: false }) ?? null;
  } catch (error) {
    if (hasCode(error, "ENOTDIR")) return null;
    throw error;
  }
}

function targetOf(descriptor: number): string | null {
  try {
    return readlinkSync(descriptorLink(descriptor));
  } catch {
    return null; // only Linux has the link, and a sandbox may hide it
  }
}
