import { setMaxListeners } from "node:events";
import { join } from "node:path";
import { StorageError } from "../../../base/errors.js";
import type { LossWatch } from "../../../base/ports.js";
import { realClock } from "../../../base/real-clock.js";
import { pause } from "../../../base/waits.js";
import { descriptorLink, isReplaced, type Sighting, whereaboutsOf } from "../whereabouts.js";
import { pauseInRealTime } from "./commit-file.js";
import { IDENTITY_FILE } from "./directory.js";
import type { Files, FileStats, OpenFile } from "./disk.js";
import type { NeededFile } from "./needed-files.js";
import { orNullOn } from "./shortages.js";

const CHECK_MS = 500;
/** `rm -r` may have got only as far as a temporary file when a call fails. */
const AFTER_ERROR_MS = 250;
/** After this long without a check, as when the thread was blocked, the next write waits for one. */
const OVERDUE_MS = 750;
/** A disk that hangs must not keep the node from failing. */
const MAX_CHECK_MS = 10_000;
/** A log may have thousands of files. Each check looks for all names, but only into this many closed files. */
const FILES_PER_CHECK = 8;

/** An open storage. */
interface Watched {
  /** At least one of them is open. */
  needed(): readonly NeededFile[];
  /** Stops all writing. */
  fail(error: Error): void;
}

/** An open file and the directory, as they were when the storage was opened. */
interface Baseline extends Sighting {
  readonly directory: FileStats;
}

interface Finding {
  readonly file: NeededFile;
  readonly fate: "deleted" | "replaced";
}

/**
 * Notices when somebody deletes or replaces a file that the storage needs. The time is the machine's, like the disk.
 *
 * The member needs the directory, `rxraft.json`, `snapshot` and the `log-…` files, and with SQLite also `db.sqlite` and
 * `db.sqlite-wal`. It goes on without `commit`, `rxraft.peers` and `rxraft.reserve`. A copy in the place of an open
 * file is a loss too, because later writes would not reach the copy.
 * If the directory is renamed, or a symbolic link to it is removed, the member fails when it next opens a log file, or
 * at once if it is saving a snapshot. If an empty directory takes the old path, the files are lost with the next log
 * file or snapshot. While the application blocks the event loop, the loss of a single file may be noticed later.
 */
export class FileWatch implements LossWatch {
  /** Null until a file is lost. That is final. */
  loss: StorageError | null = null;
  #watched: (Watched & { readonly baseline: Baseline }) | null = null;
  #onLoss: ((problem: string) => void) | null = null;
  #checkedAt = Infinity;
  #nextFile = 0;
  readonly #closing = new AbortController();
  /** The inode and the change time with which each closed file last had its own content. */
  readonly #verified = new WeakMap<NeededFile, string>();

  constructor(
    private readonly directory: string,
    private readonly files: Files,
  ) {
    setMaxListeners(0, this.#closing.signal); // each call that has failed adds one
  }

  async open(watched: Watched): Promise<void> {
    const { name, handle } = watched.needed().find(isOpen) as Required<NeededFile>;
    const [sighting, directory] = await Promise.all([this.#sight(name, handle), this.files.stat(this.directory)]);
    this.#watched = { baseline: { directory, ...sighting }, ...watched };
  }

  watchForLoss(onLoss: (problem: string) => void): void {
    this.#onLoss = onLoss;
    this.#checkedAt = performance.now();
    void this.#checkRegularly();
  }

  async checkAfterError(): Promise<void> {
    await pause(AFTER_ERROR_MS, realClock);
    await Promise.race([this.#check("all"), pauseInRealTime(MAX_CHECK_MS, this.#closing.signal)]);
  }

  /** Runs a write to the log, unless an overdue check finds its file lost. */
  guard(write: () => Promise<void>): Promise<void> {
    if (performance.now() - this.#checkedAt < OVERDUE_MS) return write();
    return this.#check("open").then(() => (this.loss === null ? write() : Promise.reject(this.loss)));
  }

  /** Checks once more, so that closing writes nothing into a directory that has taken the place of this one. */
  async close(): Promise<void> {
    if (this.#onLoss !== null) await this.#check("open");
    this.#watched = null;
    this.#closing.abort();
  }

  async #checkRegularly(): Promise<void> {
    while (this.#watched !== null) {
      await this.#check("all");
      await pauseInRealTime(CHECK_MS, this.#closing.signal);
    }
  }

  /** Never rejects. A check of the `open` files needs no free descriptor, so a write may wait for it. */
  async #check(scope: "open" | "all"): Promise<void> {
    const watched = this.#watched;
    if (watched === null) return;
    const startedAt = performance.now();
    const needed = scope === "all" ? watched.needed() : watched.needed().filter(isOpen);
    const first = this.#nextFile < needed.length ? this.#nextFile : 0;
    if (scope === "all") this.#nextFile = first + FILES_PER_CHECK;
    // An error proves no loss: the storage may just have closed the file. A failing disk shows in the next write.
    const search = (): Promise<Finding | null> => this.#search(needed, first, watched.baseline).catch(() => null);
    // The second search rules out that the directory was renamed during the first.
    const finding = (await search()) && (await search());
    this.#checkedAt = startedAt;
    if (finding === null || this.#watched === null || !watched.needed().includes(finding.file)) return;
    const problem = `${join(this.directory, finding.file.name)} was ${finding.fate}`;
    this.#watched = null;
    this.loss = new StorageError("append", `${problem}; nothing more is written`);
    this.#onLoss?.(problem);
    watched.fail(this.loss);
  }

  /** @param first the position in `needed` from which closed files are looked into. */
  async #search(needed: readonly NeededFile[], first: number, baseline: Baseline): Promise<Finding | null> {
    let { directory } = this;
    for (const file of needed.filter(isOpen)) {
      const sighting = await this.#sight(file.name, file.handle);
      const whereabouts = whereaboutsOf(file.name, sighting, baseline);
      if (whereabouts.type === "moved") {
        if (await this.#hasOtherDataAtPath(baseline)) return { file, fate: "replaced" };
        if (whereabouts.directory === null) return null;
        directory = whereabouts.directory;
      } else if (whereabouts.type !== "inPlace") return { file, fate: whereabouts.type };
      if (!(await file.hasOwnContent(directory, sighting.open.size, this.files))) return { file, fate: "replaced" };
    }
    if (needed.every(isOpen)) return null;
    const names = needed.length > FILES_PER_CHECK ? new Set(await this.files.readdir(directory)) : null;
    const isDue = (at: number): boolean => names === null || (at >= first && at < first + FILES_PER_CHECK);
    const suspects = needed.filter((file, at) => names?.has(file.name) === false || (isDue(at) && !isOpen(file)));
    const findings = await Promise.all(suspects.map((file) => this.#inspect(file, directory)));
    return findings.find((finding) => finding !== null) ?? null;
  }

  /** New files would damage that data. An empty directory doesn't count: a deployment may soon make it a link. */
  async #hasOtherDataAtPath(baseline: Baseline): Promise<boolean> {
    if ((await this.#statsOf(join(this.directory, IDENTITY_FILE))) === null) return false;
    return isReplaced(baseline.directory, await this.files.stat(this.directory), baseline);
  }

  async #inspect(file: NeededFile, directory: string): Promise<Finding | null> {
    const stats = await this.#statsOf(join(directory, file.name));
    if (stats === null) return { file, fate: "deleted" };
    const version = `${stats.ino} ${stats.ctimeMs}`;
    if (isOpen(file) || this.#verified.get(file) === version) return null;
    if (!(await file.hasOwnContent(directory, stats.size, this.files))) return { file, fate: "replaced" };
    this.#verified.set(file, version);
    return null;
  }

  async #sight(name: string, handle: OpenFile): Promise<Sighting> {
    const [open, atPath] = await Promise.all([handle.stat(), this.#statsOf(join(this.directory, name))]);
    // Only Linux has the link, and a sandbox may hide it.
    const target = atPath === null ? await this.files.readlink(descriptorLink(handle.fd)).catch(() => null) : null;
    return { open, atPath, target };
  }

  #statsOf(path: string): Promise<FileStats | null> {
    return orNullOn(this.files.stat(path), "ENOENT", "ENOTDIR");
  }
}

function isOpen(file: NeededFile): file is Required<NeededFile> {
  return file.handle !== undefined;
}
