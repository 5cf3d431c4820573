/** The file of a SQLite database: how it is opened, reopened and replaced. */
import { closeSync, openSync, renameSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { dirname, join } from "node:path";
import { StorageError } from "../../base/errors.js";
import { syncAtOnce } from "../../node/storage/file/disk.js";
import { codeOf, type Database, type Driver } from "../base/driver.js";
import { FilePlace, statsOf } from "./file-watch.js";
import { offerTemporaryDirectory } from "./temporary-files.js";
import { trimWal } from "./wal.js";

/** The size of a database as its connection sees it, with the open transaction. */
export interface Size {
  readonly bytes: number;
  /** Without the free pages. */
  readonly usedBytes: number;
}

export class DatabaseFile {
  readonly path: string;
  readonly directory: string;
  private place: FilePlace;
  private measure: (() => Size) | null = null;

  /**
   * @param descriptor reads the file for copies. It stays open as long as `db` does, because a process loses its locks
   * on a file when it closes any descriptor of that file.
   */
  private constructor(
    readonly driver: Driver,
    public descriptor: number,
    public db: Database,
    private readonly withdrawDirectory: () => void,
  ) {
    this.path = db.name;
    this.directory = dirname(db.name);
    this.place = new FilePlace(this.path, descriptor);
  }

  static async open(driver: Driver, directory: string): Promise<DatabaseFile> {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    const path = join(directory, "db.sqlite");
    const descriptor = openSync(path, "a+", 0o600);
    let withdraw: (() => void) | undefined;
    try {
      withdraw = offerTemporaryDirectory(driver, directory);
      syncDirectory(dirname(directory));
      syncDirectory(directory);
      return new DatabaseFile(driver, descriptor, connect(driver, path), withdraw);
    } catch (error) {
      closeSync(descriptor);
      withdraw?.();
      throw error;
    }
  }

  get size(): Size {
    return (this.measure ??= measurerOf(this.db))();
  }

  /** The size of the write-ahead log. */
  get walBytes(): number {
    return statsOf(`${this.path}-wal`)?.size ?? 0;
  }

  /** False if `path` no longer leads to this database. Only `db` and `descriptor` then reach it. */
  get isInPlace(): boolean {
    return this.place.find().type === "inPlace";
  }

  /** Says which file was deleted or replaced; null if none was. */
  get loss(): string | null {
    const place = this.place.find();
    return place.type === "lost" ? place.problem : null;
  }

  requireInPlace(operation: string): void {
    if (!this.isInPlace)
      throw new StorageError(operation, `${this.path} was moved, deleted or replaced while it was open`);
  }

  /** Runs a transaction that changes something. Then it and all earlier ones survive a loss of power. */
  commitDurably(transaction: () => void): void {
    this.db.pragma("synchronous = FULL");
    try {
      this.db.transaction(transaction)();
    } finally {
      this.db.pragma("synchronous = NORMAL");
    }
  }

  /** Moves the write-ahead log into the file. Returns false if the file has no room to grow. */
  checkpoint(): boolean {
    try {
      this.db.pragma("wal_checkpoint(TRUNCATE)");
      return true;
    } catch (error) {
      if (codeOf(error) === "SQLITE_FULL") return false;
      throw error;
    }
  }

  /** Replaces `db` with a new connection, which has no functions, settings, journals or temporary tables of the old one. */
  reconnect(): void {
    this.requireInPlace("open"); // SQLite would create an empty database
    const pageBytes = this.db.pragma("page_size", { simple: true }) as number;
    this.db.close();
    // SQLite deletes the write-ahead log only after a checkpoint, which may need the room that a rollback has left there.
    const isStuck = this.walBytes > 0;
    if (isStuck) trimWal(`${this.path}-wal`, pageBytes);
    this.connectAgain();
    if (isStuck) this.checkpoint();
  }

  /** Replaces the database with another file, which must be durable. A crash leaves the old or the new one. */
  replaceWith(other: string): void {
    this.db.pragma("wal_checkpoint(TRUNCATE)");
    this.db.close();
    this.closeDescriptor(); // on Windows, no rename replaces a file that is open
    syncDirectory(this.directory); // the old write-ahead log must never appear beside the new file
    renameSync(other, this.path);
    syncDirectory(this.directory);
    this.descriptor = openSync(this.path, "r");
    this.connectAgain();
  }

  close(): void {
    this.db.close();
    this.closeDescriptor();
    this.withdrawDirectory();
  }

  private connectAgain(): void {
    this.measure = null;
    this.db = connect(this.driver, this.path);
    this.place = new FilePlace(this.path, this.descriptor);
  }

  private closeDescriptor(): void {
    const { descriptor } = this;
    this.descriptor = -1; // its number may soon be another file's
    if (descriptor >= 0) closeSync(descriptor);
  }
}

export function connect({ Database }: Driver, path: string): Database {
  const db = new Database(path);
  try {
    db.pragma("locking_mode = EXCLUSIVE"); // no other program may change or checkpoint the database
    db.pragma("journal_mode = WAL");
    db.pragma("synchronous = NORMAL"); // a commit need not be durable, because Raft's log is
    db.pragma(`journal_size_limit = ${16 << 20}`); // gives back what the log has grown by during a copy
    db.pragma("secure_delete = FAST"); // zeroes a deleted row in a page that stays in use
    return db;
  } catch (error) {
    db.close();
    const code = codeOf(error);
    if (!code.startsWith("SQLITE_BUSY")) throw error;
    const message = `database is locked: another program has ${path} open, such as a SQLite viewer; close that program, and start again`;
    throw new Database.SqliteError(message, code);
  }
}

/** Blocks, because no query may run while a database is being replaced. */
export function syncDirectory(directory: string): void {
  if (process.platform !== "win32") syncAtOnce(directory, "r"); // Windows can't open a directory
}

function measurerOf(db: Database): () => Size {
  const pageBytes = db.pragma("page_size", { simple: true }) as number;
  const [all, free] = [db.prepare("PRAGMA page_count").pluck(), db.prepare("PRAGMA freelist_count").pluck()];
  return () => {
    const bytes = (all.get() as number) * pageBytes;
    return { bytes, usedBytes: bytes - (free.get() as number) * pageBytes };
  };
}
