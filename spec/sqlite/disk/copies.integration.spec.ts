import fs, { readdirSync, statSync } from "node:fs";
import { dirname } from "node:path";
import Database from "better-sqlite3";
import { firstValueFrom } from "rxjs";
import { ofType, StorageError, StorageFullError } from "../../../lib/index.js";
import { TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import * as compaction from "../../../lib/sqlite/disk/compaction.js";
import { openTestDatabases } from "../../../lib/testing/test-databases.js";
import { long } from "../../support/long.js";
import { execute } from "../databases.js";
import { clusters, dropLog } from "../members.js";
import { scratchDirectories } from "../support.js";
import { bytesIn, contentsOf, DOCS, MIB, names, rows, shrink, smallDisks } from "./support.js";

afterEach(() => jest.restoreAllMocks());

/** The reserve of this disk has 32 MiB, so 30 MiB of free space allow no compacted backup. */
function leaveNoRoomForCompaction(): void {
  jest.spyOn(fs, "statfsSync").mockImplementation(() => ({ bsize: MIB, blocks: 1_000, bavail: 30 }) as fs.StatsFs);
}

describe("the copies of a database", () => {
  const [cluster, emptyDirectory] = [clusters(), scratchDirectories()];

  async function withDeletedRows(keptBytes = 100) {
    const members = await cluster("a");
    const db = await members.open("a", DOCS);
    await db.run("add", "secret", 6 * MIB);
    await db.run("add", "secret", 100);
    await db.run("add", "kept", keptBytes);
    await db.run("remove", "secret");
    return { db, members, file: members.fileOf("a") };
  }

  async function expectCompaction(keptBytes: number) {
    const { db, members, file } = await withDeletedRows(keptBytes);
    const prepare = jest.spyOn(Database.prototype, "prepare");
    const backup = await contentsOf(await db.node.exportSnapshot(), emptyDirectory());
    expect([backup.names, backup.bytes.length < keptBytes + MIB]).toEqual([["kept"], true]);
    const [{ afterBytes }] = await Promise.all([shrink(db), db.run("add", "meanwhile", 10)]);
    expect(Math.max(afterBytes, statSync(file).size)).toBeLessThan(keptBytes + MIB);
    expect(readdirSync(dirname(file))).toEqual(["db.sqlite", "db.sqlite-wal"]);
    expect(await (await members.open("a", DOCS)).read(rows)).toEqual([
      { rowid: 3, name: "kept" },
      { rowid: 4, name: "meanwhile" },
    ]);
    return prepare.mock.calls.some(([text]) => text.startsWith("VACUUM")) ? "here" : "elsewhere";
  }

  it("are compacted for a backup and for shrinking, and each row keeps its id", async () => {
    expect(await expectCompaction(100)).toBe("here");
  });

  long(it)("are compacted in another process if they are large", async () => {
    expect(await expectCompaction(17 * MIB)).toBe("elsewhere");
  });

  it("show no deleted row, even without room for compaction", async () => {
    const { db } = await withDeletedRows();
    leaveNoRoomForCompaction();
    const { bytes, names } = await contentsOf(await db.node.exportSnapshot(), emptyDirectory());
    expect([names, bytes.length > 6 * MIB, bytes.includes("secret")]).toEqual([["kept"], true, false]);
  });

  it("share one file, each with the rows of its own moment, and shrinking waits for them", async () => {
    const { db, file } = await withDeletedRows();
    leaveNoRoomForCompaction();
    const first = await db.node.exportSnapshot();
    const shrinking = shrink(db);
    await db.run("add", "second", MIB);
    const second = await db.node.exportSnapshot();
    await db.run("remove", "kept");
    const third = await db.node.exportSnapshot();
    await db.run("add", "late", 10);
    expect([readdirSync(dirname(file)), statSync(file).size > 6 * MIB]).toEqual([["db.sqlite", "db.sqlite-wal"], true]);
    const found = [];
    for (const copy of [second, first, third]) found.push((await contentsOf(copy, emptyDirectory())).names);
    expect(found).toEqual([["kept", "second"], ["kept"], ["second"]]);
    expect((await shrinking).afterBytes).toBeLessThan(2 * MIB);
  });

  it("are not made for shrinking unless they fit", async () => {
    const { db, file } = await withDeletedRows(4 * MIB);
    smallDisks(() => 13 * MIB);
    await expect(shrink(db)).rejects.toThrow(StorageFullError);
    expect([await db.read(names), statSync(file).size > 10 * MIB]).toEqual([["kept"], true]);
  });

  long(it)("reach a lagging member once it has room, and are in no storage on the way", async () => {
    const members = await cluster("a", "b", "c");
    const [a, b, old] = await members.openAll(DOCS);
    await old.run("add", "old", 4 * MIB);
    await members.stop("c");
    await a.run("add", "new", MIB);
    for (const db of [a, b]) await db.read().then(() => dropLog(db));
    let bytesOfC = 8 * MIB;
    smallDisks((directory) => (directory === dirname(members.fileOf("c")) ? bytesOfC : 100 * MIB));
    const c = await members.open("c", DOCS);
    let largest = 0;
    for (const { node } of [a, b, c])
      node.events
        .pipe(ofType("StorageMeasured"))
        .subscribe(({ snapshotBytes }) => (largest = Math.max(largest, snapshotBytes)));
    const { error } = await firstValueFrom(c.node.events.pipe(ofType("SnapshotFailed")));
    expect(error).toContain("the leader's database needs 5.0 MiB");
    expect(await c.read(names, { consistency: "stale" })).toEqual(["old"]);
    bytesOfC = 11 * MIB;
    await firstValueFrom(c.node.events.pipe(ofType("SnapshotInstalled")));
    expect([await c.read(names), largest < MIB]).toEqual([["old", "new"], true]);
    expect(bytesIn(dirname(members.fileOf("c")))).toBeLessThan(6 * MIB);
  });
});

describe("the file of openDatabase", () => {
  const emptyDirectory = scratchDirectories();
  clusters(); // takes the warnings
  const program = { ...DOCS, ids: ["a"], transactions: { ...DOCS.transactions, execute } };

  it("is not kept frozen by a backup that nobody reads", async () => {
    await using members = await openTestDatabases(program);
    await members.member("a").run("add", "kept", 10);
    leaveNoRoomForCompaction();
    const backup = await members.member("a").node.exportSnapshot();
    await members.advance(60_000);
    await shrink(members.member("a"));
    await expect(contentsOf(backup, emptyDirectory())).rejects.toThrow(StorageError);
  });

  describe("with a backup that is read from the file itself", () => {
    /** A jump would skip the members' timers. Rare heartbeats make an hour cheap without one. */
    const node = { heartbeatIntervalMs: 10_000, electionTimeoutMinMs: 50_000, electionTimeoutMaxMs: 60_000 };

    long(it)("waits for over an hour while the disk has room", async () => {
      smallDisks(() => 1_000 * MIB);
      await using members = await openTestDatabases({ ...program, node, jumps: false });
      await members.member("a").run("add", "kept", 10);
      // As if compaction changed the schema.
      const completerOf = jest.spyOn(compaction, "completerOf").mockReturnValueOnce(() => false);
      const backup = await members.member("a").node.exportSnapshot();
      expect(completerOf).toHaveBeenCalled();
      await members.member("a").run("add", "later", 10);
      await members.advance(3_660_000);
      expect((await contentsOf(backup, emptyDirectory())).names).toEqual(["kept"]);
    });

    it.each(["the room is gone", "the file is to be shrunk"])("waits only until %s", async (end) => {
      let bavail = 900;
      jest.spyOn(fs, "statfsSync").mockImplementation(() => ({ bsize: MIB, blocks: 1_000, bavail }) as fs.StatsFs);
      await using members = await openTestDatabases({ ...program, node, jumps: false });
      const a = members.member("a");
      await a.run("add", "kept", 10);
      bavail = 30; // no room for compaction
      const [first, second] = [await a.node.exportSnapshot(), await a.node.exportSnapshot()];
      bavail = 900;
      await members.advance(150_000);
      expect((await contentsOf(first, emptyDirectory())).names).toEqual(["kept"]);
      if (end === "the room is gone") bavail = 30;
      await Promise.all([end === "the room is gone" || shrink(a), members.advance(60_000)]);
      await expect(contentsOf(second, emptyDirectory())).rejects.toThrow(StorageError);
    });
  });

  it("gives a compacted backup however late it is read", async () => {
    await using members = await openTestDatabases(program);
    await members.member("a").run("add", "kept", 10);
    const backup = await members.member("a").node.exportSnapshot();
    await members.advance(2 * 3_600_000);
    expect((await contentsOf(backup, emptyDirectory())).names).toEqual(["kept"]);
  });

  it("keeps rxraft's tables from transactions after shrinking has moved them", async () => {
    await using members = await openTestDatabases(program);
    const db = members.member("a");
    await db.run("add", "first", 10);
    await shrink(db);
    await expect(db.run("execute", "DELETE FROM raft_timers")).rejects.toThrow(TransactionRefusedError);
    await db.run("execute", "UPDATE docs SET name = 'renamed'");
    expect(await db.read(names)).toEqual(["renamed"]);
  });

  it("keeps the table of sequences when it shrinks, although no table uses it any more", async () => {
    const dropped = "CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT); DROP TABLE t";
    await using members = await openTestDatabases({ ...program, migrations: [dropped] });
    const db = members.member("a");
    await db.run("execute", "INSERT INTO sqlite_sequence (rowid, name, seq) VALUES (7, 'later', 100)");
    await shrink(db);
    expect(await db.read((sql) => sql`SELECT rowid, * FROM sqlite_sequence`)).toEqual([
      { rowid: 7, name: "later", seq: 100 },
    ]);
  });

  it("gets a new connection after large work, which frees the journals and keeps the latest writes", async () => {
    await using members = await openTestDatabases(program);
    const db = members.member("a");
    smallDisks(() => 1_000 * MIB); // other tests write to the real one
    await db.migrate(1);
    const closings = jest.spyOn(Database.prototype, "close");
    await db.run("add", "large", 10 * MIB);
    for (let count = 0; count < 100; count += 1) await db.run("add", "small", 10).then(() => members.advance(70));
    expect(closings).toHaveBeenCalledTimes(1);
    expect(await (await members.restart("a")).read(names)).toHaveLength(101);
  });
});
