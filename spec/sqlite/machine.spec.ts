import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import Database from "better-sqlite3";
import { type Command, type Query, type Schema, SqliteMachine } from "../../examples/sqlite/machine.js";
import { diskMachineSuite } from "../../lib/testing/index.js";
import { describeWithSqlite, scratchDirectories } from "./support.js";

const schema: Schema = {
  migrations: [
    "CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT UNIQUE, at INTEGER, seed TEXT)",
    "ALTER TABLE notes ADD COLUMN picture BLOB",
    "CREATE TABLE stamps (text TEXT, at TEXT DEFAULT CURRENT_TIMESTAMP)",
    "CREATE TABLE half (id INTEGER); CREATE TABLE notes (id INTEGER)",
  ],
  transactions: {
    add: ({ sql, now, seed }, ...texts: string[]) =>
      texts.flatMap((text) => sql`INSERT INTO notes (text, at, seed) VALUES (${text}, ${now}, ${seed}) RETURNING id`),
    draw: ({ sql }, bytes: number) => sql`UPDATE notes SET picture = zeroblob(${bytes}) RETURNING length(picture)`,
    /** Runs a function of the test, which no log could hold. */
    call: ({ sql }, transaction: Query) => transaction(sql),
  },
};

function command(name: string | null, args: unknown[], version = 1): Command {
  return { name, args, version, now: 1_700_000_000_000, seed: "seed" };
}

const notes: Query = (sql) =>
  sql`SELECT 1 FROM sqlite_schema WHERE name = 'notes'`.flatMap(() => sql`SELECT * FROM notes ORDER BY id`);
const texts: Query = (sql) => sql<{ text: string }>`SELECT text FROM notes ORDER BY id`.map(({ text }) => text);

test("no version of npm runs the install script of better-sqlite3; scripts/build-sqlite.mjs says how to keep it so", () => {
  const read = (file: string) => JSON.parse(readFileSync(join(__dirname, "../..", file), "utf8")) as never;
  const { packages }: { packages: Record<string, object> } = read("package-lock.json");
  expect(read("package.json")).toHaveProperty("allowScripts.better-sqlite3", false);
  expect(packages["node_modules/better-sqlite3"]).toHaveProperty("gypfile", false);
  expect(packages["node_modules/better-sqlite3"]).not.toHaveProperty("hasInstallScript");
});

describeWithSqlite("the machine of the SQLite example", () => {
  const cases = diskMachineSuite({
    create: (directory) => new SqliteMachine(directory, schema),
    commands: [
      command("add", ["one"]),
      command("add", ["two", "one"]),
      command("draw", [10], 2),
      command(null, [], 3),
      command("add", ["three", "four"]),
    ],
    queries: [notes, (sql) => sql`SELECT name, sql FROM sqlite_schema`, (sql) => sql`SELECT version FROM raft`],
  });
  for (const { name, run } of cases) it(name, run);

  describe("on its own", () => {
    const emptyDirectory = scratchDirectories();
    let directory: string;
    let machine: SqliteMachine;
    let index = 0;
    const apply = (...commands: Command[]) =>
      machine.apply(
        commands.map((command) => ({ index: (index += 1), term: 1, command })),
        `mark ${index}`,
      );
    const call = (transaction: Query, version?: number): Command => command("call", [transaction], version);

    beforeEach(async () => {
      directory = emptyDirectory();
      machine = new SqliteMachine(directory, schema);
      await machine.open();
      apply(command("add", ["first"]));
    });
    afterEach(() => machine.close());

    it("undoes a refused transaction whole, and keeps its neighbours", () => {
      expect(apply(command("add", ["a"]), command("add", ["b", "a"]), command("add", ["c"]))).toEqual([
        { value: [{ id: 2 }] },
        { refusal: "UNIQUE constraint failed: notes.text" },
        { value: [{ id: 3 }] },
      ]);
      expect(machine.query(texts)).toEqual(["first", "a", "c"]);
    });

    it("takes a value as a parameter, never as SQL", () => {
      apply(command("add", ["'); DROP TABLE notes; --"]));
      expect(machine.query(texts)).toEqual(["first", "'); DROP TABLE notes; --"]);
    });

    it.each<[string, Query, RegExp]>([
      ["random()", (sql) => sql`UPDATE notes SET at = random()`, /^random differs between nodes/],
      ["randomblob()", (sql) => sql`UPDATE notes SET seed = randomblob(4)`, /^randomblob differs/],
      ["the time in a default", (sql) => sql`INSERT INTO stamps (text) VALUES ('x')`, /^current_timestamp differs/],
      ["a rollback", (sql) => sql`INSERT OR ROLLBACK INTO notes (text) VALUES ('first')`, /^"OR ROLLBACK" could undo/],
      [
        "a deferred key",
        (sql) => sql`CREATE TABLE t (id REFERENCES notes DEFERRABLE INITIALLY DEFERRED)`,
        /could undo/,
      ],
      ["an array for a value", (sql) => sql`UPDATE notes SET at = ${[1]}`, /can only bind/],
      ["a result that is not plain data", (sql) => new Set(sql`DELETE FROM notes RETURNING id`), /Set/],
      ["a promise", async (sql) => sql`DELETE FROM notes`, /Promise/],
      ["a promise that writes later", (sql) => Promise.resolve().then(() => sql`DELETE FROM notes`), /Promise/],
      ["a commit", (sql) => [sql`DELETE FROM notes`, sql`/* now */ COMMIT`], /^"COMMIT" could undo/],
      ["an end", (sql) => [sql`DELETE FROM notes`, sql`end`], /^"end" could undo/],
      ["a rollback of its own", (sql) => sql`ROLLBACK`, /^"ROLLBACK" could undo/],
    ])("refuses a transaction with %s", (_name, transaction, refusal) => {
      apply(command(null, [], 3));
      const before = machine.query(notes);
      expect(apply(call(transaction))).toEqual([{ refusal: expect.stringMatching(refusal) }]);
      expect(machine.query(notes)).toEqual(before);
    });

    it("takes a trigger, and the words of transactions in a text", () => {
      const create: Query = (sql) => [
        sql`CREATE TRIGGER touch AFTER DELETE ON notes BEGIN UPDATE notes SET at = 0; END`,
        sql`SELECT '; commit' AS text`,
      ];
      expect(apply(call(create))).toEqual([{ value: [[], [{ text: "; commit" }]] }]);
    });

    it("undoes a migration that fails", () => {
      expect(apply(command(null, [], 4))).toEqual([{ refusal: "table notes already exists" }]);
      const half = machine.query((sql) => sql`SELECT name FROM sqlite_schema WHERE name = 'half'`);
      expect([machine.version, half]).toEqual([1, []]);
    });

    it("lets no query write", () => {
      expect(() => machine.query((sql) => sql`DELETE FROM notes RETURNING id`)).toThrow("only a transaction may write");
      expect(machine.query(texts)).toEqual(["first"]);
    });

    it("throws for a full disk, even if the transaction catches the error, and applies nothing of the batch", () => {
      const fill = call((sql) => {
        sql`PRAGMA max_page_count = 1`;
        try {
          sql`UPDATE notes SET seed = zeroblob(100000)`;
        } catch (cause) {
          throw new Error("the note is too long", { cause });
        }
      });
      expect(() => apply(command("add", ["a"]), fill)).toThrow("database or disk is full");
      expect(machine.query(texts)).toEqual(["first"]);
    });

    it("throws for a transaction that it doesn't know, because other nodes may know it", () => {
      expect(() => apply(command("erase", []))).toThrow('this node has no transaction "erase"');
    });

    it("keeps the file still while a snapshot is read, and then shrinks the write-ahead log", async () => {
      const file = join(directory, "db.sqlite");
      const chunks = machine.snapshot();
      const before = readFileSync(file);
      apply(command("draw", [20 << 20], 2));
      expect(Buffer.compare(await buffer(chunks), before)).toBe(0);
      apply(command("add", ["a"]));
      apply(command("add", ["b"]));
      expect(statSync(`${file}-wal`).size).toBeLessThanOrEqual(16 << 20);
    });

    it("keeps its database if a snapshot is none", async () => {
      const chunks = (async function* () {
        yield Buffer.alloc(8192, "no database");
      })();
      await expect(machine.restore(chunks, "restored")).rejects.toMatchObject({ code: "SQLITE_NOTADB" });
      expect(machine.query(texts)).toEqual(["first"]);
      expect(readdirSync(directory).sort()).toEqual(["db.sqlite", "db.sqlite-wal"]);
    });

    it("refuses a database that was filled outside the cluster, and keeps it", async () => {
      const other = emptyDirectory();
      new Database(join(other, "db.sqlite")).exec("CREATE TABLE own (id)").close();
      await expect(new SqliteMachine(other, schema).open()).rejects.toThrow("has data that no other node has");
      expect(existsSync(join(other, "db.sqlite"))).toBe(true);
    });
  });
});
