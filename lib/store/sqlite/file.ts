/** The file of a SQLite database: how it is opened, copied while it is in use, and replaced. */
import { closeSync, fsyncSync, openSync, renameSync, statfsSync, statSync } from "node:fs";
import { type FileHandle, mkdir, open, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { StorageError, StorageFullError } from "../../base/errors.js";
import { systemClock } from "../../base/ports.js";
import { pause } from "../../base/waits.js";
import { HEADROOM_BYTES } from "../../node/engine/databases/checkpoints.js";
import { findDamage } from "./damage.js";
import type { Database, Driver } from "./driver.js";
import { offerTemporaryDirectory } from "./temporary-files.js";

const CHUNK_BYTES = 1 << 20;
/** SQLite's default. With pages of 4 KiB, the write-ahead log then has about 4 MiB. */
const CHECKPOINT_PAGES = 1_000;
const USUAL_LOG_BYTES = 4 << 20;
/** How soon a reader can close a copy that waits for its check. */
const CHECK_POLL_MS = 100;

export class DatabaseFile {
  /** Null unless the file stands still for a copy. */
  private copying: AbortController | null = null;

  /**
   * @param handle reads the file for copies. It stays open as long as `db` does, because a process loses its locks on a
   * file when it closes any descriptor of that file.
   */
  private constructor(
    private readonly driver: Driver,
    private handle: FileHandle,
    public db: Database,
    private readonly withdrawDirectory: () => void,
  ) {}

  static async open(driver: Driver, directory: string): Promise<DatabaseFile> {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    await removeIncoming(directory);
    const path = join(directory, "db.sqlite");
    const handle = await open(path, "a+", 0o600);
    let withdraw: (() => void) | undefined;
    try {
      withdraw = offerTemporaryDirectory(driver, directory);
      syncDirectory(dirname(directory));
      syncDirectory(directory);
      return new DatabaseFile(driver, handle, connect(driver, path), withdraw);
    } catch (error) {
      await handle.close();
      withdraw?.();
      throw error;
    }
  }

  get isCopying(): boolean {
    return this.copying !== null;
  }

  /** Runs a transaction that changes something. Then it and all earlier ones survive a loss of power. */
  commitDurably(transaction: () => void): void {
    this.db.pragma("synchronous = FULL");
    this.db.transaction(transaction)();
    this.db.pragma("synchronous = NORMAL");
  }

  /**
   * Returns the bytes of the database as it is now. Transactions go to the write-ahead log, and only SQLite's
   * checkpoints change the file itself. So the file stands still if they pause until it has been read.
   * @param damaged makes the error with which the bytes end if the file is damaged.
   */
  copy(damaged: (problem: string) => Error): AsyncIterable<Uint8Array> {
    this.db.pragma("wal_checkpoint(TRUNCATE)");
    this.db.pragma("wal_autocheckpoint = 0");
    return this.read((this.copying = new AbortController()), damaged);
  }

  /** Gives up a copy before the writes meanwhile fill the disk. A checkpoint may need their size once more. */
  keepRoom(): void {
    if (this.copying === null) return;
    const logBytes = statSync(`${this.db.name}-wal`).size;
    const { bavail, bsize } = statfsSync(this.db.name);
    if (logBytes > USUAL_LOG_BYTES && bavail * bsize < logBytes + HEADROOM_BYTES) this.freeRoom();
  }

  /** Gives up a copy, and frees the space that it has cost. Returns false if there is none. */
  freeRoom(): boolean {
    if (this.copying === null) return false;
    this.endCopy(
      new StorageFullError("a copy of the database was given up, because the writes meanwhile need the room"),
    );
    this.db.pragma("wal_checkpoint(TRUNCATE)");
    return true;
  }

  /** Replaces `db` with a new connection, which has no functions, settings or temporary tables of the old one. */
  reconnect(): void {
    this.endCopy(new StorageError("snapshot", "the database was migrated while it was copied; try again"));
    this.db.close();
    this.db = connect(this.driver, this.db.name);
  }

  /**
   * Replaces the database with a copy, after `amend` has changed the copy. A crash leaves the old or the new one.
   * @param onReplaced is called before anything else can use the new `db`.
   */
  async replace(
    chunks: AsyncIterable<Uint8Array>,
    amend: (db: Database) => void,
    onReplaced: () => void,
  ): Promise<void> {
    const directory = dirname(this.db.name);
    const path = join(directory, "incoming.sqlite");
    let spare = await open(path, "w+", 0o600);
    try {
      await writeFile(spare, chunks);
      await spare.sync();
      await this.prepareIncoming(path, amend);
      await this.handle.close(); // on Windows, no rename replaces a file that is open

      // Nothing is awaited from here on, so no query finds the database closed.
      this.db.pragma("wal_checkpoint(TRUNCATE)");
      this.db.close();
      syncDirectory(directory); // the old write-ahead log must never appear beside the new file
      renameSync(path, this.db.name);
      syncDirectory(directory);
      [this.handle, spare] = [spare, this.handle];
      this.db = connect(this.driver, this.db.name);
      onReplaced();
    } finally {
      await spare.close();
      await removeIncoming(directory);
    }
  }

  async close(): Promise<void> {
    this.db.close();
    await this.handle.close();
    this.withdrawDirectory();
  }

  private async *read(copy: AbortController, damaged: (problem: string) => Error): AsyncGenerator<Uint8Array> {
    const { signal } = copy;
    const checked = new AbortController();
    const check = findDamage(this.db, this.driver, signal);
    const noteChecked = (): void => checked.abort();
    check.then(noteChecked, noteChecked); // its error is thrown below
    try {
      const buffer = new Uint8Array(CHUNK_BYTES); // rxraft is done with a chunk when it asks for the next one
      for (let position = 0; ;) {
        const { bytesRead } = await this.handle.read({ buffer, position });
        signal.throwIfAborted();
        if (bytesRead === 0 && checked.signal.aborted) break;
        if (bytesRead === 0) await pause(CHECK_POLL_MS, systemClock, checked.signal);
        position += bytesRead;
        yield buffer.subarray(0, bytesRead);
      }
      const problem = await check;
      if (problem !== null) throw damaged(problem);
    } finally {
      if (this.copying === copy) this.endCopy();
    }
  }

  private endCopy(reason?: Error): void {
    this.copying?.abort(reason);
    this.copying = null;
    this.db.pragma(`wal_autocheckpoint = ${CHECKPOINT_PAGES}`);
  }

  /** An old backup, or a member that runs the example of rxraft 0.1.0, has not checked its copy. */
  private async prepareIncoming(path: string, amend: (db: Database) => void): Promise<void> {
    const incoming = connect(this.driver, path);
    try {
      const problem = await findDamage(incoming, this.driver);
      if (problem !== null)
        throw new StorageError(
          "restore",
          `the snapshot holds a damaged database (${problem}); use another backup, or make another member the leader, and start this node again with an empty directory`,
        );
      amend(incoming);
      incoming.pragma("wal_checkpoint(TRUNCATE)"); // `close` does this too, but ignores errors
    } finally {
      incoming.close();
    }
  }
}

function connect({ Database }: Driver, path: string): Database {
  const db = new Database(path);
  try {
    db.pragma("locking_mode = EXCLUSIVE"); // no other program may change or checkpoint the database
    db.pragma("journal_mode = WAL");
    db.pragma("synchronous = NORMAL"); // a commit need not be durable, because Raft's log is
    db.pragma(`journal_size_limit = ${16 << 20}`); // gives back what the log has grown by during a copy
    return db;
  } catch (error) {
    db.close();
    throw error;
  }
}

async function removeIncoming(directory: string): Promise<void> {
  for (const name of ["incoming.sqlite-wal", "incoming.sqlite"]) await rm(join(directory, name), { force: true });
}

function syncDirectory(directory: string): void {
  if (process.platform === "win32") return; // Windows can't open a directory
  const descriptor = openSync(directory, "r");
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}
