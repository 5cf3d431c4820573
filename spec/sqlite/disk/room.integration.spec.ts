import fs from "node:fs";
import { basename } from "node:path";
import Database from "better-sqlite3";
import { StorageFullError } from "../../../lib/index.js";
import type { TransactionContext } from "../../../lib/open/sqlite/index.js";
import { Trial } from "../../../lib/sqlite/writing/trial/trial.js";
import { SqliteMachine } from "../../../lib/sqlite/machine.js";
import { openTestDatabases } from "../../../lib/testing/test-databases.js";
import { clusters, until } from "../members.js";
import { long, longButFirst } from "../../support/long.js";
import { DOCS, MIB, names, smallDisks } from "./support.js";
import { failInserts } from "./volumes.js";

const PROGRAM = {
  ...DOCS,
  transactions: {
    ...DOCS.transactions,
    purge: ({ sql }: TransactionContext, name: string) =>
      void sql`/* old rows */ delete FROM docs WHERE name = ${name}`,
    plan: ({ at, now }: TransactionContext, name: string, ms: number, action: [string, ...unknown[]]) =>
      at(name, now + ms, action),
    replace({ at, cancel, now }: TransactionContext, name: string, action: [string, ...unknown[]]) {
      cancel(name);
      at(`instead of ${name}`, now, action);
    },
  },
};

describe("a database on a small disk", () => {
  const cluster = clusters();
  /** The MiB of each member's disk. */
  let sizes: number[];
  beforeEach(() => {
    sizes = [10, 10, 10];
    smallDisks((directory) => MIB * (sizes[Number(basename(directory)) || 0] ?? 0));
  });
  afterEach(() => jest.restoreAllMocks());

  /** The rows take 7 of the 8 MiB that a disk of 10 MiB allows. */
  async function nearlyFull() {
    const members = await openTestDatabases(PROGRAM);
    for (let count = 0; count < 14; count += 1) {
      await members.member("a").run("add", "old", MIB / 2);
      await members.advance(1_000);
    }
    return members;
  }

  it("refuses growth without logging it, and takes the same key once rows are deleted", async () => {
    await using members = await nearlyFull();
    const a = members.member("a");
    const add = () => a.dispatch(["add", "new", MIB], { key: "once" });
    const seen: unknown[] = [];
    a.transitions.subscribe((transition) => seen.push(transition));
    await expect(add()).rejects.toThrow(StorageFullError);
    await members.advance(1_000);
    expect(seen).toEqual([]);
    await members.member("b").run("remove", "old");
    await add();
    expect(await members.member("c").read(names)).toEqual(["new"]);
  });

  longButFirst(it.each)(["remove", "purge"] as const)(
    "lets a delete that adds pages take half of the reserve: %s",
    async (how) => {
      const trigger = `CREATE TABLE tombstones (body);
      CREATE TRIGGER bury AFTER DELETE ON docs BEGIN INSERT INTO tombstones VALUES (zeroblob(old.name)); END`;
      sizes = [20];
      await using members = await openTestDatabases({
        ...PROGRAM,
        ids: ["a"],
        migrations: [...DOCS.migrations, trigger],
      });
      const a = members.member("a");
      const sizesOfTombstones = Array.from({ length: 20 }, (_, at) => String(MIB / 4 + at));
      for (const name of sizesOfTombstones) await a.run("add", name, 0);
      await expect(async () => {
        for (;;) await a.run("add", "old", MIB / 4).then(() => members.advance(1_000));
      }).rejects.toThrow(StorageFullError);
      let deleted = 0;
      await expect(async () => {
        for (const name of sizesOfTombstones) {
          await a.run(how, name).then(() => members.advance(1_000));
          deleted += 1;
        }
      }).rejects.toThrow("the database would take");
      expect(deleted).toBeGreaterThanOrEqual(2);
      expect(deleted).toBeLessThanOrEqual(9);
    },
  );

  it("grows as long as a majority has room, whichever member is asked", async () => {
    await using members = await nearlyFull();
    sizes = [100, 10, 10];
    await members.advance(1_000);
    await expect(members.member("a").run("add", "new", MIB)).rejects.toThrow(StorageFullError);
    sizes = [100, 100, 10];
    await members.advance(1_500);
    await members.member("c").run("add", "new", MIB);
    expect(await members.member("c").read(names)).toContain("new");
  });

  it("lets timers wait for room, while a later one deletes rows", async () => {
    await using members = await nearlyFull();
    const a = members.member("a");
    for (let count = 0; count < 5; count += 1) await a.run("plan", `grow ${count}`, 1_000, ["add", "new", MIB]);
    await a.run("plan", "purge", 5_000, ["remove", "old"]);
    const trials = jest.spyOn(Trial.prototype, "fire");
    await members.advance(3_000);
    expect(trials.mock.calls.length).toBeLessThanOrEqual(3 * 5); // at most once on each member
    expect(await a.read(names)).not.toContain("new");
    await members.advance(10_000);
    expect(await a.read(names)).toEqual(["new", "new", "new", "new", "new"]);
  });

  long(it)("doesn't let a new timer wait because it has got the row of one that has waited", async () => {
    await using members = await nearlyFull();
    const a = members.member("a");
    await a.run("plan", "grow", 1_000, ["add", "new", MIB]);
    await members.advance(5_000);
    await a.run("replace", "grow", ["remove", "old"]);
    await members.advance(2_000);
    expect(await a.read(names)).toEqual([]);
  });

  longButFirst(it.each)([
    ["an index", "CREATE INDEX bodies ON docs (body)"],
    ["a rebuilt table", "CREATE TABLE next AS SELECT * FROM docs; DROP TABLE docs"],
  ])("tries a migration with %s that doesn't fit once, and again when the disks are larger", async (_, text) => {
    await using members = await nearlyFull();
    const trials = jest.spyOn(Trial.prototype, "migrate");
    const migrations = [...DOCS.migrations, text];
    await members.restart("a", { migrations });
    await members.advance(30_000);
    expect(trials).toHaveBeenCalledTimes(1);
    expect(cluster.warnings).toContainEqual(expect.stringMatching(/^RXRAFT_MIGRATION_FAILED.*out of disk space/));
    sizes = [100, 100, 100];
    await members.advance(5_000);
    expect(await members.member("b").read()).toEqual({ version: 2 });
  });

  long(it)("lets a committed entry wait on the member that has no room for it, and can stop meanwhile", async () => {
    await using members = await openTestDatabases(PROGRAM);
    await members.member("a").run("add", "first", 10);
    await members.advance(1_000);
    failInserts((directory) => basename(directory) === "2" && sizes[2] === 10);
    await members.member("a").run("add", "second", 10);
    await members.advance(2_000);
    expect(await members.member("c").read(names, { consistency: "stale" })).toEqual(["first"]);
    await expect(members.member("c").read(names)).rejects.toThrow(StorageFullError);
    sizes[2] = 100;
    await members.advance(1_000);
    expect(await members.member("c").read(names)).toEqual(["first", "second"]);
    await members.advance(1_000);
    sizes[2] = 10;
    await members.member("a").run("add", "third", 10);
    await members.advance(1_000);
  });

  it("applies a batch in parts if its journals don't fit", async () => {
    await using members = await openTestDatabases(PROGRAM);
    const { apply } = SqliteMachine.prototype;
    const batches = jest.spyOn(SqliteMachine.prototype, "apply").mockImplementation(function (
      this: SqliteMachine,
      batch,
      mark,
    ) {
      if (batch.length > 1) throw new Database.SqliteError("database or disk is full", "SQLITE_FULL");
      return apply.call(this, batch, mark);
    });
    const all = ["one", "two", "three", "four", "five"];
    await Promise.all(all.map((name) => members.member("a").run("add", name, 10)));
    expect(await members.member("b").read(names)).toEqual(all);
    expect(batches.mock.results.map(({ type }) => type)).toContain("throw");
  });

  longButFirst(it.each)([{}, { snapshotPolicy: { entries: 10_000 } }])(
    "frees its log early for the rows, with %j",
    async (node) => {
      sizes = [100, 100, 100];
      await using members = await openTestDatabases({ ...PROGRAM, node });
      const a = members.member("a");
      for (let count = 0; count < 5; count += 1) await a.run("add", "x".repeat(MIB), 0);
      await members.advance(1_000);
      const before = a.metrics.value.snapshot.index;
      sizes = [7, 7, 7];
      await members.advance(2_000);
      expect(a.metrics.value.snapshot.index).toBeGreaterThan(before);
    },
  );

  describe("with 6 MiB of log, and a reserve of 32 MiB", () => {
    const explicit = { snapshotPolicy: { entries: 1_000_000, bytes: 1 << 30 } };

    async function withLog(node: object) {
      let freeMib = 1_000;
      jest
        .spyOn(fs, "statfsSync")
        .mockImplementation(() => ({ bsize: MIB, blocks: 1_000, bavail: freeMib }) as fs.StatsFs);
      const members = await openTestDatabases({ ...PROGRAM, node });
      const { index } = await members.member("a").dispatch(["add", "first", 0]);
      for (let count = 0; count < 6; count += 1) await members.member("a").run("remove", "x".repeat(MIB));
      await members.advance(1_000);
      /** The members that have taken a snapshot once the disks have had this much free space for a while. */
      const snapshotsAt = async (mib: number): Promise<string[]> => {
        freeMib = mib;
        await members.advance(3_000);
        return ["a", "b", "c"].filter((id) => members.member(id).metrics.value.snapshot.index > index);
      };
      return { a: members.member("a"), snapshotsAt, [Symbol.asyncDispose]: () => members.close() };
    }

    it("takes a snapshot by default as soon as the disk is low", async () => {
      await using disks = await withLog({});
      expect(await disks.snapshotsAt(70)).toEqual([]);
      expect(await disks.snapshotsAt(60)).toEqual(["a", "b", "c"]);
    });

    it("follows an explicit policy until the next writes may be refused", async () => {
      await using disks = await withLog(explicit);
      expect(await disks.snapshotsAt(45)).toEqual([]);
      expect(await disks.snapshotsAt(36)).toEqual(["a", "b", "c"]);
      await disks.a.run("add", "new", MIB);
    });

    it("sets an explicit policy aside on all members once one has refused a large write", async () => {
      await using disks = await withLog(explicit);
      expect(await disks.snapshotsAt(43)).toEqual([]);
      await expect(disks.a.run("add", "new".repeat(100), 14 * MIB)).rejects.toThrow(StorageFullError);
      expect(await disks.snapshotsAt(43)).toEqual(["a", "b", "c"]);
    });
  });

  it("warns while a second database fits, reports that it is full, and still grants locks", async () => {
    sizes = [40];
    const db = await (await cluster("a")).open("a", PROGRAM);
    for (let count = 0; count < 15; count += 1) await db.run("add", "old", MIB);
    const { storage, isStorageFull } = await until(db, (now) => (now.storage?.databaseBytes ?? 0) > 15 * MIB);
    expect([cluster.warnings, isStorageFull]).toEqual([[expect.stringMatching(/^RXRAFT_DISK_LOW: a: /)], false]);
    expect(storage?.freeBytes).toBeGreaterThan(15 * MIB);

    await expect(async () => {
      for (;;) await db.run("add", "old", MIB);
    }).rejects.toThrow(StorageFullError);
    expect((await until(db, (now) => now.isStorageFull)).storage?.isLogFull).toBe(false);
    await (await db.lock("job")).release();
    await db.run("remove", "old");
    await until(db, (now) => !now.isStorageFull);
  });
});
