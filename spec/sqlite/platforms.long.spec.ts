import childProcess from "node:child_process";
import fs from "node:fs";
import { dirname, join } from "node:path";
import Database from "better-sqlite3";
import { saveBackup } from "../../lib/ops/recovery/index.js";
import type { Sql } from "../../lib/open/sqlite/index.js";
import { clusters, type Context, dropLog } from "./members.js";
import { scratchDirectories } from "./support.js";

const DOCS = {
  migrations: [`CREATE TABLE "my ""docs" (id INTEGER PRIMARY KEY, body); CREATE TABLE notes (text)`],
  transactions: {
    fill({ sql }: Context, rows: number, bytes: number) {
      for (let id = 0; id < rows; id += 1) sql`REPLACE INTO "my ""docs" VALUES (${id}, ${"x".repeat(bytes)})`;
    },
  },
};
/** No `body` is JSON, so the new column fails in every row. */
const WITH_THEME = {
  ...DOCS,
  migrations: [...DOCS.migrations, `ALTER TABLE "my ""docs" ADD COLUMN theme TEXT AS (body ->> '$.theme')`],
};
/** With 17 rows of this size, another process checks a copy. */
const LARGE = 1 << 20;
const UNCOMPARED = { compare: false } as const;
const count = (sql: Sql) => sql`SELECT id FROM "my ""docs"`.length;
const onLinux = process.platform === "linux" ? it : it.skip;

/** The files that this process has open, with the deleted ones. */
function openFiles(): string[] {
  const links = fs.readdirSync("/proc/self/fd").map((descriptor) => `/proc/self/fd/${descriptor}`);
  return links.flatMap((link) => {
    try {
      return [fs.readlinkSync(link)];
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === "ENOENT") return []; // other threads close files at any moment
      throw error;
    }
  });
}

afterEach(() => jest.restoreAllMocks());

describe("a copy of a database", () => {
  const [cluster, emptyDirectory] = [clusters(), scratchDirectories()];
  const backupFile = () => join(emptyDirectory(), "backup");

  it.each([
    ["this process", 20_000, true],
    ["another process", LARGE, false],
  ])("passes the check in %s if a generated column fails, unless its table is damaged", async (_, bytes, isHere) => {
    const members = await cluster("a");
    await (await members.open("a", DOCS, UNCOMPARED)).run("fill", 17, bytes);
    const db = await members.open("a", WITH_THEME, UNCOMPARED);
    await db.migrate(2);
    await expect(db.read((sql) => sql`SELECT theme FROM "my ""docs"`)).rejects.toThrow("malformed JSON");
    const pragmas = jest.spyOn(Database.prototype, "pragma");
    await saveBackup(db, backupFile());
    expect(pragmas.mock.calls.some(([text]) => text === "ignore_check_constraints = ON")).toBe(isHere);

    await members.stop("a");
    const file = members.fileOf("a");
    fs.writeFileSync(file, fs.readFileSync(file).fill(0, 50 * 4096, 55 * 4096));
    await expect(saveBackup(await members.open("a", WITH_THEME, UNCOMPARED), backupFile())).rejects.toThrow(
      "is damaged",
    );
  });

  it("does not start a single executable once more", async () => {
    const db = await (await cluster("a")).open("a", DOCS, UNCOMPARED);
    await db.run("fill", 17, LARGE);
    const isSea = jest.spyOn(process.getBuiltinModule("node:sea"), "isSea").mockReturnValue(true);
    const execFile = jest.spyOn(childProcess, "execFile");
    await saveBackup(db, backupFile());
    expect(isSea).toHaveBeenCalled();
    expect(execFile).not.toHaveBeenCalled();
  });

  onLinux("replaces no file that is open, which Windows would refuse", async () => {
    const members = await cluster("a", "b", "c");
    const all = await members.openAll(DOCS);
    await all[0].run("fill", 3, 10);
    for (const db of all) await db.read().then(() => dropLog(db));
    await members.wipe("c");
    const [{ renameSync }, wasOpen] = [fs, [] as boolean[]];
    jest.spyOn(fs, "renameSync").mockImplementation((from, to) => {
      if (to === members.fileOf("c")) wasOpen.push(openFiles().includes(fs.realpathSync(to)));
      renameSync(from, to);
    });
    const c = await members.open("c", DOCS);
    await c.migrate(1);
    expect([await c.read(count), wasOpen]).toEqual([3, [false]]);
  });
});

describe("the temporary files of SQLite", () => {
  const [cluster, emptyDirectory] = [clusters(), scratchDirectories()];

  function setting(assignment = ""): unknown {
    const db = new Database(":memory:");
    const value = db.pragma(`temp_store_directory ${assignment}`, { simple: true });
    db.close();
    return value;
  }

  onLinux("are below dataDir, also after another member of the process has gone", async () => {
    const [first, members] = [await cluster("a"), await cluster("a")];
    await first.open("a", DOCS);
    const db = await members.open("a", DOCS);
    await first.wipe("a");
    const before = openFiles();
    for (const bytes of [1_000, 999]) await db.run("fill", 400, bytes);
    // SQLite 3.54 opens them with O_TMPFILE, so Linux shows their inode in place of a name.
    const temporary = openFiles().filter((file) => /\/(etilqs_|#\d+ )/.test(file) && !before.includes(file));
    expect(temporary.map((file) => dirname(file))).toEqual([fs.realpathSync(dirname(members.fileOf("a")))]);
    await members.stop("a");
    expect(setting()).toBeUndefined();
  });

  it("stay where SQLITE_TMPDIR has put them", async () => {
    jest.replaceProperty(process, "env", { ...process.env, SQLITE_TMPDIR: emptyDirectory() });
    await (await cluster("a")).open("a", DOCS);
    expect(setting()).toBeUndefined();
  });

  it("stay where a pragma of the application has put them", async () => {
    const own = emptyDirectory();
    setting(`= '${own}'`);
    await (await (await cluster("a")).open("a", DOCS)).stop();
    expect(setting()).toBe(own);
    setting("= ''");
  });
});
