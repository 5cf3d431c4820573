import { cpSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { StorageError } from "../../../lib/index.js";
import { loadDriver } from "../../../lib/sqlite/base/driver.js";
import { connect } from "../../../lib/sqlite/file/file.js";
import { trimWal } from "../../../lib/sqlite/file/wal.js";
import { scratchDirectories } from "../support.js";
import { MIB } from "../disk/support.js";

describe("the write-ahead log", () => {
  const emptyDirectory = scratchDirectories();

  it("gives back the room of a rollback without a checkpoint, and keeps the commits before and after it", () => {
    const [directory, copy] = [emptyDirectory(), emptyDirectory()];
    const db = connect(loadDriver(), join(directory, "db"));
    db.exec("PRAGMA cache_size = 10; CREATE TABLE t (value); INSERT INTO t VALUES ('before')");
    db.exec(`BEGIN; INSERT INTO t VALUES (zeroblob(${3 * MIB})); ROLLBACK; INSERT INTO t VALUES ('after')`);
    cpSync(directory, copy, { recursive: true });
    db.close();
    const wal = join(copy, "db-wal");
    expect(statSync(wal).size).toBeGreaterThan(2 * MIB);
    trimWal(wal, 4096);
    expect(statSync(wal).size).toBeLessThan(MIB / 10);
    const trimmed = connect(loadDriver(), join(copy, "db"));
    expect(trimmed.prepare("SELECT value FROM t").pluck().all()).toEqual(["before", "after"]);
    trimmed.close();
  });

  it.each([
    ["refused before a commit, where SQLite before 3.50.2 may leave them", "COMMIT", StorageError],
    ["dropped after the last commit", "ROLLBACK", null],
  ])("has its frames without a checksum %s", (_, ending, error) => {
    const [directory, wal] = [emptyDirectory(), join(emptyDirectory(), "wal")];
    const db = connect(loadDriver(), join(directory, "db"));
    db.exec("PRAGMA cache_size = 10; CREATE TABLE t (value)");
    const { size } = statSync(join(directory, "db-wal"));
    db.exec(`BEGIN; INSERT INTO t VALUES (zeroblob(${MIB})); ${ending}`);
    const bytes = readFileSync(join(directory, "db-wal")).fill(0, size + 8, size + 24);
    db.close();
    writeFileSync(wal, bytes);
    if (error === null) trimWal(wal, 4096);
    else expect(() => trimWal(wal, 4096)).toThrow(error);
    expect(statSync(wal).size).toBe(error === null ? size : bytes.length);
  });
});
