import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import Database from "better-sqlite3";
import { systemClock } from "../../lib/index.js";
import { loadDriver } from "../../lib/sqlite/base/driver.js";
import type { Entry } from "../../lib/sqlite/entries/calls.js";
import { type Query, SqliteMachine } from "../../lib/sqlite/machine.js";
import type { Context, MemberProgram } from "../../lib/sqlite/base/program.js";
import { diskMachineSuite } from "../../lib/testing/index.js";
import { long } from "../support/long.js";
import { scratchDirectories } from "./support.js";

const program: MemberProgram = {
  migrations: [
    "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT UNIQUE, at INTEGER, seed TEXT)",
    "ALTER TABLE notes ADD COLUMN picture BLOB",
  ],
  transactions: {
    add: ({ sql, now, seed }: Context, ...texts: string[]) =>
      texts.flatMap((text) => sql`INSERT INTO notes (text, at, seed) VALUES (${text}, ${now}, ${seed}) RETURNING id`),
    draw: ({ sql }: Context, bytes: number) =>
      sql`UPDATE notes SET picture = zeroblob(${bytes}) RETURNING length(picture)`,
    limit: ({ sql }: Context) => sql`PRAGMA max_page_count = 1`,
  },
};

/** Without a logged migration, a call migrates like one of the example. */
function call(name: string, args: unknown[], version = 1): Entry {
  return { name, args, version, now: 1_700_000_000_000, seed: "seed" };
}

function machineIn(directory: string): SqliteMachine {
  return new SqliteMachine({ driver: loadDriver(), directory, program, clock: systemClock });
}

const notes: Query = (sql) =>
  sql`SELECT 1 FROM sqlite_schema WHERE name = 'notes'`.flatMap(() => sql`SELECT * FROM notes ORDER BY id`);
const texts: Query = (sql) => sql<{ text: string }>`SELECT text FROM notes ORDER BY id`.map(({ text }) => text);

// The driver comes compiled. But the lock file doesn't say so, and `npm ci` would run node-gyp, which needs Python and make.
test("npm runs no install script of better-sqlite3", () => {
  const manifest: unknown = JSON.parse(readFileSync(join(__dirname, "../../package.json"), "utf8"));
  expect(manifest).toHaveProperty("allowScripts.better-sqlite3", false);
});

describe("SQLite as a machine on disk", () => {
  const cases = diskMachineSuite({
    create: machineIn,
    commands: [
      call("add", ["one"]),
      call("add", ["two", "one"]),
      call("draw", [10], 2),
      "malformed" as never,
      call("add", ["three", "four"]),
    ],
    queries: [undefined, notes, (sql) => sql`SELECT name, sql FROM sqlite_schema`],
  });
  for (const { name, run } of cases) (name.includes("chunks of any size") ? long(it) : it)(name, run);

  describe("on its own", () => {
    const emptyDirectory = scratchDirectories();
    let directory: string;
    let machine: SqliteMachine;
    let index = 0;
    const apply = (...commands: Entry[]) =>
      machine.apply(
        commands.map((command) => ({ index: (index += 1), term: 1, command })),
        `mark ${index}`,
      );

    beforeEach(async () => {
      directory = emptyDirectory();
      machine = machineIn(directory);
      await machine.open();
      apply(call("add", ["first"], 2));
    });
    afterEach(() => machine.close());

    it("throws for a full disk, and applies nothing of the batch", () => {
      expect(() => apply(call("add", ["a"]), call("limit", []), call("draw", [100_000]))).toThrow("disk is full");
      expect(machine.query(texts)).toEqual(["first"]);
    });

    it("throws for a transaction that it doesn't know, because other nodes may know it", () => {
      expect(() => apply(call("erase", []))).toThrow('the transaction "erase" is missing on this node');
    });

    it("keeps the file still while a snapshot is read, and then shrinks the write-ahead log", async () => {
      const file = join(directory, "db.sqlite");
      const chunks = machine.snapshot();
      const before = readFileSync(file);
      apply(call("draw", [20 << 20]));
      expect(Buffer.compare(await buffer(chunks), before)).toBe(0);
      apply(call("add", ["a"]));
      apply(call("add", ["b"]));
      expect(statSync(`${file}-wal`).size).toBeLessThanOrEqual(16 << 20);
    });

    it("keeps its database if a snapshot is none, or is damaged", async () => {
      const damaged = (await buffer(machine.snapshot())).fill(0, 3 * 4096, 4 * 4096);
      const restore = (bytes: Uint8Array) => machine.restore(Readable.from([bytes]), "restored");
      await expect(restore(Buffer.alloc(8192, "no database"))).rejects.toMatchObject({ code: "SQLITE_NOTADB" });
      await expect(restore(damaged)).rejects.toThrow("the snapshot holds a damaged database");
      expect(machine.query(texts)).toEqual(["first"]);
      expect(readdirSync(directory).sort()).toEqual(["db.sqlite", "db.sqlite-wal"]);
    });

    it("refuses a database that was filled outside the cluster, and keeps it", async () => {
      const other = emptyDirectory();
      new Database(join(other, "db.sqlite")).exec("CREATE TABLE own (id)").close();
      await expect(machineIn(other).open()).rejects.toThrow("has data that no other node has");
      expect(existsSync(join(other, "db.sqlite"))).toBe(true);
    });
  });
});
