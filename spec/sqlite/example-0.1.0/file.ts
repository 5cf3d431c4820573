/** The file of a SQLite database: how it is opened, copied while it is in use, and replaced. */
import { closeSync, fsyncSync, openSync, renameSync } from "node:fs";
import { type FileHandle, mkdir, open, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import Database from "better-sqlite3";

const CHUNK_BYTES = 1 << 20;

export class DatabaseFile {
  /**
   * @param handle reads the file for copies. It stays open as long as `db` does, because a process loses its locks on a
   * file when it closes any descriptor of that file.
   */
  private constructor(
    private readonly directory: string,
    private handle: FileHandle,
    public db: Database.Database,
  ) {}

  static async open(directory: string): Promise<DatabaseFile> {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    await removeIncoming(directory);
    const path = join(directory, "db.sqlite");
    const handle = await open(path, "a+", 0o600);
    try {
      syncDirectory(dirname(directory));
      syncDirectory(directory);
      return new DatabaseFile(directory, handle, connect(path));
    } catch (error) {
      await handle.close();
      throw error;
    }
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
   */
  copy(): AsyncIterable<Uint8Array> {
    const { db, handle } = this;
    db.pragma("wal_checkpoint(TRUNCATE)");
    db.pragma("wal_autocheckpoint = 0");
    return (async function* () {
      try {
        const buffer = new Uint8Array(CHUNK_BYTES); // rxraft is done with a chunk when it asks for the next one
        for (let position = 0; ;) {
          const { bytesRead } = await handle.read({ buffer, position });
          if (bytesRead === 0) return;
          position += bytesRead;
          yield buffer.subarray(0, bytesRead);
        }
      } finally {
        db.pragma("wal_autocheckpoint = 1000"); // SQLite's default
      }
    })();
  }

  /** Replaces the database with a copy, after `amend` has changed the copy. A crash leaves the old or the new one. */
  async replace(chunks: AsyncIterable<Uint8Array>, amend: (db: Database.Database) => void): Promise<void> {
    const path = join(this.directory, "incoming.sqlite");
    let spare = await open(path, "w+", 0o600);
    try {
      await writeFile(spare, chunks);
      await spare.sync();
      const incoming = connect(path);
      try {
        amend(incoming);
        incoming.pragma("wal_checkpoint(TRUNCATE)"); // `close` does this too, but ignores errors
      } finally {
        incoming.close();
      }

      // Nothing is awaited from here on, so no query finds the database closed.
      this.db.pragma("wal_checkpoint(TRUNCATE)");
      this.db.close();
      syncDirectory(this.directory); // the old write-ahead log must never appear beside the new file
      renameSync(path, this.db.name);
      syncDirectory(this.directory);
      [this.handle, spare] = [spare, this.handle];
      this.db = connect(this.db.name);
    } finally {
      await spare.close();
      await removeIncoming(this.directory);
    }
  }

  async close(): Promise<void> {
    this.db.close();
    await this.handle.close();
  }
}

function connect(path: string): Database.Database {
  const db = new Database(path);
  try {
    db.pragma("locking_mode = EXCLUSIVE"); // no other program may change or checkpoint the database
    db.pragma("journal_mode = WAL");
    db.pragma("synchronous = NORMAL"); // a commit need not be durable, because Raft's log is
    db.pragma(`journal_size_limit = ${16 << 20}`); // gives back what the log has grown by during a copy
    // Each node would get another value.
    for (const name of ["random", "randomblob", "current_date", "current_time", "current_timestamp"])
      db.function(name, { varargs: true }, () => {
        throw new Error(`${name} differs between nodes; use the transaction's now or seed`);
      });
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
