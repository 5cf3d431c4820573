import { findDamage, findDamageHere } from "../file/damage.js";
import type { DatabaseFile } from "../file/file.js";
import { readInto, WalReader } from "../file/wal.js";

/** SQLite's default. With pages of 4 KiB, the write-ahead log then has about 4 MiB. */
const CHECKPOINT_PAGES = 1_000;

/** The bytes of a database at one moment. */
export interface Image {
  readonly bytes: number;
  readonly pageBytes: number;
  /** Both arguments are multiples of `pageBytes`. The result belongs to the caller. */
  read(position: number, length: number): Buffer;
}

/**
 * Keeps the file of a database still, while transactions go on. They go to the write-ahead log, and only SQLite's
 * checkpoints change the file itself, so those pause. The file and a part of that log then show the database as it was
 * at any later commit. So a backup that begins during a transfer has all writes, and neither needs a copy on the disk.
 */
export class FrozenFile {
  /** False if the disk had no room for the first checkpoint, so that the file alone is no database. */
  private readonly isWhole: boolean;
  private readonly pageBytes: number;
  /** True if the path was gone at the first checkpoint, and no image has been taken since. */
  private isDetached: boolean;
  private readonly thawed = new AbortController();
  private wal: WalReader | null = null;
  private checking: Promise<string | null> | null = null;

  /** No transaction may be open, here and in `image`. */
  constructor(private readonly file: DatabaseFile) {
    this.pageBytes = file.db.pragma("page_size", { simple: true }) as number;
    this.isWhole = file.checkpoint();
    this.isDetached = !file.isInPlace;
    if (!this.isWhole) file.requireInPlace("snapshot");
    file.db.pragma("wal_autocheckpoint = 0");
  }

  /** True if the file alone has all that is committed. */
  get isCurrent(): boolean {
    return this.file.walBytes === 0;
  }

  image(): Image {
    const { file, pageBytes } = this;
    const wal = this.isDetached || this.isCurrent ? null : (this.wal ??= new WalReader(`${file.path}-wal`, pageBytes));
    if (!this.isDetached) file.requireInPlace("snapshot"); // a deleted write-ahead log looks empty
    this.isDetached = false;
    const newer = wal?.committedPages();
    const read = (position: number, length: number): Buffer => {
      this.thawed.signal.throwIfAborted();
      const bytes = Buffer.alloc(length);
      readInto(bytes, file.descriptor, position);
      for (let at = 0; at < length; at += pageBytes) {
        const offset = newer?.get((position + at) / pageBytes + 1);
        if (offset !== undefined) wal?.pageAt(offset).copy(bytes, at);
      }
      return bytes;
    };
    return { bytes: file.size.bytes, pageBytes, read };
  }

  /** Resolves with the first problem in the file, or with null. All callers share one check. */
  findDamage(): Promise<string | null> {
    const { db, driver } = this.file;
    const check = async (): Promise<string | null> =>
      this.isWhole && this.file.isInPlace ? findDamage(db, driver, this.thawed.signal) : findDamageHere(db);
    if (this.checking === null) (this.checking = check()).catch(() => undefined); // a caller may await it later
    return this.checking;
  }

  thaw(reason: unknown): void {
    this.thawed.abort(reason);
    this.wal?.close();
    this.file.db.pragma(`wal_autocheckpoint = ${CHECKPOINT_PAGES}`);
  }
}
