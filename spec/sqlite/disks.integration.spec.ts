import fs from "node:fs";
import { join } from "node:path";
import Database from "better-sqlite3";
import { StorageError, StorageFullError } from "../../lib/index.js";
import { saveBackup } from "../../lib/ops/recovery/index.js";
import type { Sql } from "../../lib/open/sqlite/index.js";
import { long } from "../support/long.js";
import { clusters, type Context, damage, dropLog, lead, until } from "./members.js";
import { scratchDirectories } from "./support.js";

const PROGRAM = {
  migrations: ["CREATE TABLE docs (id INTEGER PRIMARY KEY, body CHECK (unixepoch() > 0))"],
  transactions: {
    fill({ sql }: Context, rows: number, bytes: number) {
      for (let id = 0; id < rows; id += 1) sql`REPLACE INTO docs VALUES (${id}, ${"x".repeat(bytes)})`;
    },
  },
};
const total = (sql: Sql) => sql<{ n: number }>`SELECT sum(length(body)) AS n FROM docs`[0]?.n;

describe("the disk of a SQLite store", () => {
  const [cluster, emptyDirectory] = [clusters(), scratchDirectories()];
  afterEach(() => jest.restoreAllMocks());

  /** The comparison would meet the damage first. */
  async function withDamage() {
    const members = await cluster("a", "b", "c");
    const all = await members.openAll(PROGRAM, { compare: false });
    await all[0].run("fill", 400, 1_000);
    for (const db of all) await db.read().then(() => dropLog(db));
    await damage(members, "a");
    const a = await members.open("a", PROGRAM, { compare: false });
    return { members, a, c: all[2] };
  }

  long(it)("makes a member unfit whose query meets a damaged page, so that it hands over", async () => {
    const { a } = await withDamage();
    await lead(a);
    await expect(a.read(total)).rejects.toThrow(StorageError);
    await until(a, ({ unfitReason, role }) => unfitReason === "damaged" && role === "follower");
    expect(cluster.warnings).toEqual([
      expect.stringMatching(/^RXRAFT_DATABASE_DAMAGED: a: the database in .* is damaged/),
    ]);
  });

  long(it)("stops only the member on which a transaction needs a damaged page", async () => {
    const { a, c } = await withDamage();
    const failed = expect(a.state.forEach(() => undefined)).rejects.toThrow("is damaged");
    await c.run("fill", 400, 999);
    await failed;
    expect(await c.read(total)).toBe(399_600);
  });

  long(it)("never gives a new member a damaged copy, even if no query has met the damage", async () => {
    const { members, a, c } = await withDamage();
    await lead(a);
    await members.wipe("b");
    const b = await members.open("b", PROGRAM, { compare: false });
    await b.migrate(1);
    expect([await b.read(total), a.metrics.value.unfitReason]).toEqual([400_000, "damaged"]);
    expect(c.metrics.value.counters.snapshotsSent).toBe(1);
  });

  it("refuses the backup of a small database once it is damaged", () => expectNoBackupOfDamage(400));
  long(it)("refuses the backup of a large database once it is damaged", () => expectNoBackupOfDamage(20_000));

  async function expectNoBackupOfDamage(rows: number) {
    const members = await cluster("a");
    const db = await members.open("a", PROGRAM, { compare: false });
    await db.run("fill", rows, 1_000);
    await saveBackup(db, join(emptyDirectory(), "backup"));
    await damage(members, "a");
    const file = join(emptyDirectory(), "backup");
    await expect(saveBackup(await members.open("a", PROGRAM, { compare: false }), file)).rejects.toThrow("is damaged");
    expect(fs.existsSync(file)).toBe(false);
  }

  long(it)("checks a large copy in another process, so that this thread stays free", async () => {
    const db = await (await cluster("a")).open("a", PROGRAM, { compare: false });
    await db.run("fill", 20, 1 << 20);
    const pragmas = jest.spyOn(Database.prototype, "pragma");
    await saveBackup(db, join(emptyDirectory(), "backup"));
    expect(pragmas).toHaveBeenCalledWith("wal_autocheckpoint = 0");
    expect(pragmas).not.toHaveBeenCalledWith("ignore_check_constraints = ON");
  });

  long(it)("gives up a slow copy before the writes meanwhile fill it, and goes on", async () => {
    const members = await cluster("a");
    const db = await members.open("a", PROGRAM, { compare: false });
    await db.run("fill", 16, 1 << 20);
    const logBytes = () => fs.statSync(`${members.fileOf("a")}-wal`).size;
    // The disk has 48 MiB for the write-ahead log, and so no room for a compacted copy.
    const { statfsSync } = fs;
    const { statfs } = fs.promises;
    const short = <T extends { bsize: number }>(real: T, free: number) => ({ ...real, bavail: free / real.bsize });
    jest.spyOn(fs, "statfsSync").mockImplementation((path) => short(statfsSync(path), (48 << 20) - logBytes()));
    jest.spyOn(fs.promises, "statfs").mockImplementation(async (path) => short(await statfs(path), 30 << 20));

    const chunks = (await db.node.exportSnapshot()).chunks[Symbol.asyncIterator]();
    await chunks.next();
    for (let round = 0; round < 16; round += 1) await db.run("fill", 4, (1 << 20) + round);
    expect(logBytes()).toBeLessThan(16 << 20);
    await expect(async () => {
      while ((await chunks.next()).done !== true);
    }).rejects.toThrow(StorageFullError);
  });
});
