import Database from "better-sqlite3";
import { d1Of, type D1Binding, TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";

const SCHEMA = `
  CREATE TABLE notes (id INTEGER PRIMARY KEY, text UNIQUE);
  CREATE TABLE "it's größer" (a); CREATE TABLE optimize (a); CREATE VIRTUAL TABLE search USING fts4;
  CREATE VIEW files AS SELECT file FROM pragma_database_list`;

describe("a D1 binding", () => {
  const open = () => openTestDatabases({ migrations: [SCHEMA] });
  let cluster: Awaited<ReturnType<typeof open>>;
  let d1: D1Binding;
  beforeAll(async () => (d1 = d1Of((cluster = await open()).member("a"))));
  beforeEach(() => d1.exec("DELETE FROM notes"));
  afterAll(() => cluster.close());

  const add = (text: unknown) => d1.prepare("INSERT INTO notes (text) VALUES (?) RETURNING *").bind(text);
  const texts = async (id = "b") =>
    (await d1Of(cluster.member(id)).prepare("SELECT text FROM notes ORDER BY id").raw()).flat();
  const expectRefusal = async (call: Promise<unknown>, message: string | RegExp) => {
    await expect(call).rejects.toThrow(TransactionRefusedError);
    await expect(call).rejects.toThrow(message);
  };

  it("writes through each of its methods, and another member reads the rows at once", async () => {
    expect(await add("run").run()).toMatchObject({
      success: true,
      meta: { changes: 1, last_row_id: 1, changed_db: true },
    });
    expect((await add("all").all()).results).toEqual([{ id: 2, text: "all" }]);
    expect(await add("first").first()).toEqual({ id: 3, text: "first" });
    expect(await add("column").first("id")).toBe(4);
    expect(await add("raw").raw()).toEqual([[5, "raw"]]);
    await d1.withSession().batch([add("session")]);
    expect(await texts()).toEqual(["run", "all", "first", "column", "raw", "session"]);
  });

  describe.each([
    ["parentheses", "(", ")"],
    ["parentheses around a column `end`", "((SELECT 1 AS end) * ", ")"],
    ["CASE", "CASE ", " WHEN 1 THEN 1 END"],
    ["prefix operators", "~ - NOT + ", ""],
  ])("with nested %s", (_, opening, closing) => {
    const nested = (depth: number) => `SELECT ${opening.repeat(depth)}1${closing.repeat(depth)}`;

    it("refuses a text that is too deep in each of its methods, before it reads the rest", async () => {
      const text = `${nested(2_501)}, “never read”`;
      const script = `INSERT INTO notes (text) VALUES (1); ${text}`;
      const message = /^at character \d+, the SQL is nested more than 2500 levels deep/;
      await expectRefusal(d1.prepare(text).all(), message);
      await expectRefusal(d1.prepare(script).run(), message);
      await expectRefusal(d1.batch([add(1), d1.prepare(script)]), message);
      await expectRefusal(d1.exec(script), message);
      expect(await texts()).toEqual([]);
    });

    it("runs the deepest text that SQLite itself takes", async () => {
      const db = new Database(":memory:");
      let [taken, refused] = [1, 2_501];
      while (refused - taken > 1) {
        const depth = (taken + refused) >> 1;
        try {
          db.prepare(nested(depth));
          taken = depth;
        } catch {
          refused = depth;
        }
      }
      const expected = db.prepare(nested(taken)).raw().all();
      db.close();
      expect(taken).toBeGreaterThan(200);
      expect(await d1.prepare(nested(taken)).raw()).toEqual(expected);
    });
  });

  it("counts no level for what has ended, or is in a string, a name or a comment", async () => {
    const many = "(".repeat(3_000);
    const list = "(CASE WHEN NOT -1 THEN 0 ELSE 1 END), ".repeat(3_000);
    const text = `SELECT length('${many}') AS "${many}" /* ${many} */ WHERE 1 IN (${list}1)`;
    expect(await d1.prepare(text).raw()).toEqual([[3_000]]);
  });

  it("gives null without a row, but still the names of the columns", async () => {
    const none = d1.prepare("SELECT * FROM notes");
    expect([await none.first(), await none.first("id"), await none.raw({ columnNames: true })]).toEqual([
      null,
      null,
      [["id", "text"]],
    ]);
    expect(await d1.batch([])).toEqual([]);
    await expect(d1.prepare("SELECT 1 AS a").first("toString")).rejects.toThrow(RangeError);
  });

  it("ends a read at its first row, but finishes a write", async () => {
    expect(await d1.prepare("WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n").first("i")).toBe(
      1,
    );
    expect(await d1.prepare("SELECT json(column1) AS a FROM (VALUES ('1'), ('{'))").first("a")).toBe("1");
    await d1.prepare("INSERT INTO notes (text) VALUES (1), (2), (3) RETURNING id").first();
    expect(await texts()).toEqual([1, 2, 3]);
  });

  it("runs a batch in order, and gives each statement its own result", async () => {
    const results = await d1.batch([
      add("x"),
      add("y"),
      d1.prepare("UPDATE notes SET text = upper(text)"),
      d1.prepare("SELECT group_concat(text) AS joined FROM notes"),
    ]);
    expect(results.map(({ meta }) => `${meta.changes} ${meta.last_row_id}`)).toEqual(["1 1", "1 2", "2 2", "0 2"]);
    expect(results[3]?.results).toEqual([{ joined: "X,Y" }]);
  });

  it("never tells the rowid of another caller", async () => {
    const upsert = d1.prepare("INSERT INTO notes (text) VALUES ('x') ON CONFLICT DO UPDATE SET text = 'x'");
    await upsert.run();
    const [, { meta }] = await Promise.all([add("y").run(), upsert.run()]);
    expect(meta).toMatchObject({ changes: 1, last_row_id: 0 });
  });

  it.each(["ABORT", "FAIL", "ROLLBACK"])("undoes a whole batch that fails with OR %s, and no other", async (how) => {
    const failing = d1.prepare(`INSERT OR ${how} INTO notes (text) VALUES ('y'), ('x')`);
    const [kept, refused] = [add("kept").run(), d1.batch([add("x"), failing])];
    await expectRefusal(refused, /^UNIQUE constraint failed: notes.text$/);
    await expect(refused).rejects.toMatchObject({ cause: { code: "SQLITE_CONSTRAINT_UNIQUE" } });
    await kept;
    expect([await texts("a"), await texts("b")]).toEqual([["kept"], ["kept"]]);
  });

  it("runs a script as one transaction, and names the statement that fails", async () => {
    const script =
      "-- a; comment\nINSERT INTO notes (text)\nVALUES ('a;b');; INSERT INTO notes (text) VALUES ('‘c’');\n";
    await expectRefusal(d1.exec(`${script} SELECT nope`), "statement 3: no such column: nope");
    await expectRefusal(d1.exec(`PRAGMA synchronous = OFF; ${script}`), "statement 1: rxraft manages");
    await expect(d1.exec(script + script)).rejects.toMatchObject({ cause: { code: "SQLITE_CONSTRAINT_UNIQUE" } });
    expect(await d1.exec(script)).toMatchObject({ count: 2 });
    expect(await texts()).toEqual(["a;b", "‘c’"]);
  });

  it.each([
    ["true", true, 1, "integer"],
    ["null", null, null, "null"],
    ["a large integer", 2n ** 62n, 2n ** 62n, "integer"],
    ["an infinity", Infinity, Infinity, "real"],
    ["any text", "'); ?1 \0 😀", "'); ?1 \0 😀", "text"],
    ["a part of a Buffer", Buffer.from([1, 2, 3]).subarray(1), [2, 3], "blob"],
    ["an ArrayBuffer", Uint8Array.of(1, 2).buffer, [1, 2], "blob"],
    ["an array of bytes", [0, 255], [0, 255], "blob"],
  ])("stores %s", async (_, given, read, type) => {
    expect(await add(given).first("text")).toEqual(read);
    expect(await texts()).toEqual([read]);
    expect(await d1.prepare("SELECT typeof(text) FROM notes").raw()).toEqual([[type]]);
  });

  it("refuses what is no value, no text or no statement", async () => {
    for (const value of [undefined, new Date(0), {}, [256], ["a"], 2n ** 63n])
      expect(() => add(value)).toThrow(TypeError);
    expect(() => d1.prepare(["SELECT 1"] as never)).toThrow(TypeError);
    await expect(d1.batch(["SELECT 1"] as never)).rejects.toThrow(TypeError);
  });

  it("binds numbered parameters as SQLite does, and counts the values", async () => {
    expect(await d1.prepare("SELECT ?, ?3, ?1, ?, '?2', ?03").bind("a", "b", "c", "d").raw()).toEqual([
      ["a", "c", "a", "d", "?2", "c"],
    ]);
    await d1.prepare("INSERT INTO notes VALUES (?2, ?1 || ?1)").bind("x", 7).run();
    expect(await texts()).toEqual(["xx"]);
    for (const text of ["SELECT ?, ?", "SELECT ?2, ?1", "INSERT INTO notes VALUES (?1, ?2)"])
      for (const values of [[1], [1, 2, 3]])
        await expectRefusal(
          d1
            .prepare(text)
            .bind(...values)
            .run(),
          /parameter/,
        );
  });

  it("binds $1 by its number", async () => {
    await d1.prepare("INSERT INTO notes VALUES ($2, $1 || '$2' || $1)").bind("x", 7).run();
    expect(await texts()).toEqual(["x$2x"]);
    expect(await d1.prepare("SELECT id FROM notes WHERE text = $1").bind("x$2x").first("id")).toBe(7);
  });

  it("runs several statements of one text, whose last gets the values and gives the rows", async () => {
    const reset = d1.prepare("DELETE FROM notes; INSERT INTO notes (text) VALUES (? || ';') RETURNING text; -- end");
    expect(await reset.bind("a").first()).toEqual({ text: "a;" });
    expect(await d1.batch([add("b"), reset.bind("c"), add("d")])).toMatchObject([
      { results: [{ text: "b" }] },
      { results: [{ text: "c;" }], meta: { changes: 3 } },
      { results: [{ text: "d" }] },
    ]);
    await expectRefusal(d1.prepare("DELETE FROM notes; SELECT ?; SELECT 1").bind(1).run(), /parameter/);
    expect(await texts()).toEqual(["c;", "d"]);
  });

  it.each([
    "PRAGMA foreign_keys = ON;",
    "pragma main.foreign_keys('yes')",
    "PRAGMA defer_foreign_keys = true",
    '/* setup */ create table if not exists main."NOTES" (other);',
    "CREATE VIRTUAL TABLE IF NOT EXISTS search USING fts4",
    "CREATE VIEW IF NOT EXISTS files AS SELECT 1",
  ])("takes %j, alone and in a batch", async (text) => {
    const nothing = { results: [], meta: { changes: 0 } };
    expect(await d1.prepare(text).run()).toMatchObject(nothing);
    expect(await d1.batch([d1.prepare(text), add("x")])).toMatchObject([nothing, { meta: { changes: 1 } }]);
    expect(await texts()).toEqual(["x"]);
  });

  it("gives last_insert_rowid() after a write of the same call, and otherwise says how to get the id", async () => {
    const select = d1.prepare("SELECT last_insert_rowid() AS id");
    const ignored = d1.prepare("INSERT OR IGNORE INTO notes (text) VALUES ('x')");
    expect((await d1.batch([add("x"), select]))[1]?.results).toEqual([{ id: 1 }]);
    expect((await d1.batch([ignored, select]))[1]?.results).toEqual([{ id: 0 }]);
    await expectRefusal(select.first(), /RETURNING.*meta.last_row_id/);
    await expectRefusal(d1.batch([select, add("y")]), /RETURNING.*meta.last_row_id/);
  });

  it.each(["changes()", "total_changes()"])("gives %s only after a write of the same call", async (counter) => {
    const select = d1.prepare(`SELECT ${counter} AS n`);
    const missed = d1.prepare("DELETE FROM notes WHERE text = 'missing'");
    expect((await d1.batch([add("x"), select]))[1]?.results).toEqual([{ n: 1 }]);
    expect((await d1.batch([missed, select]))[1]?.results).toEqual([{ n: 0 }]);
    await expectRefusal(select.first(), /its own call.*meta.changes/);
    await expectRefusal(d1.batch([select, add("y")]), /its own call.*meta.changes/);
  });

  it("keeps the value of every column, whatever its name, and their order in a batch", async () => {
    const select = d1.prepare(`SELECT 'a' id, 'b' "2025", 'c' "id:1", 'd' "7", 'e' id, 'f' __proto__, 'g' "7"`);
    const row = { "id:2": "a", 2025: "b", "id:1": "c", "7:1": "d", id: "e", ["__proto__"]: "f", 7: "g" };
    expect(await select.first()).toEqual(row);
    for (const others of [[], [add("x")]]) {
      const [result] = await d1.batch<object>([select, ...others]);
      expect(result?.results).toEqual([row]);
      expect(result?.results.flatMap(Object.values).join("")).toBe("abcdefg");
    }
  });

  it("finds a write behind a WITH or a comment, and gives all members its time and chance", async () => {
    await d1.exec(
      "/* SELECT */ WITH a(x) AS (SELECT random()), b AS (SELECT 1) INSERT INTO notes (text) SELECT x || datetime('now') FROM a",
    );
    expect(await texts("a")).toHaveLength(1);
    expect(await texts("c")).toEqual(await texts("a"));
    expect(await d1.prepare("INSERT INTO optimize (a) VALUES ('optimize')").run()).toMatchObject({
      meta: { changes: 1 },
    });
  });

  it("stores a text that is the name of a forbidden table", async () => {
    await d1.exec("INSERT INTO notes (text) SELECT 'dbstat' || 'pragma_x' FROM json_each('[1]')");
    expect(await texts()).toEqual(["dbstatpragma_x"]);
  });

  it("counts no change for the explanation of a write", async () => {
    for (const others of [[], [add("x")]])
      expect((await d1.batch([d1.prepare("EXPLAIN DELETE FROM notes"), ...others]))[0]?.meta.changes).toBe(0);
  });

  it("lets no member collect the returned rows of a script, which may not fit into memory", async () => {
    const text = "INSERT INTO notes (text) VALUES (1), (2) RETURNING *";
    const file = new Database(":memory:");
    const all = jest.spyOn(Object.getPrototypeOf(file.prepare("SELECT 1")) as Database.Statement, "all");
    file.close();
    await d1.exec(text);
    const [stored, collected] = [await texts(), all.mock.contexts.map(({ source }: Database.Statement) => source)];
    all.mockRestore();
    expect([stored, collected.length > 0, collected.includes(text)]).toEqual([[1, 2], true, false]);
  });

  it("describes the schema through pragmas", async () => {
    for (const name of [`'it''s größer'`, `"it's größer"`, "[it's größer]", "optimize"])
      expect(await d1.prepare(`pragma main.table_info(${name});`).first("name")).toBe("a");
    expect(await d1.prepare("PRAGMA index_list(notes)").first("unique")).toBe(1);
  });

  it.each([
    ["begin immediate", /one batch.*declare a transaction/],
    ["SAVEPOINT a", /one batch/],
    ["COMMIT", /one batch/],
    ["CREATE TEMP TABLE t (a)", /migration/],
    ["/* */ drop table notes", /migration/],
    ["ATTACH ':memory:' AS other", /can't begin with ATTACH/],
    ["VACUUM", /can't begin with VACUUM/],
    ["PRAGMA foreign_keys = OFF", /manages the settings/],
    ["PRAGMA foreign_keys(0)", /manages the settings/],
    ["EXPLAIN PRAGMA foreign_keys = OFF", /can't begin with PRAGMA/],
    ["SELECT * FROM 'pragma_optimize'(-1)", /only this member's file/],
    ["SELECT optimize(search) FROM search", /only this member's file/],
    ["INSERT INTO notes (text) VALUES (1); DROP TABLE notes", /migration/],
    ["CREATE TABLE notes (a)", /migration/],
    ["CREATE TABLE IF NOT EXISTS missing (a)", /migration/],
    ["CREATE TABLE IF NOT EXISTS temp.notes (a)", /migration/],
    ["CREATE INDEX IF NOT EXISTS missing ON notes (text)", /migration/],
    ["CREATE VIEW IF NOT EXISTS missing AS SELECT 1", /migration/],
    ["CREATE VIRTUAL TABLE IF NOT EXISTS missing USING fts5(a)", /migration/],
    ["CREATE TRIGGER IF NOT EXISTS missing AFTER INSERT ON notes BEGIN SELECT 1; END", /migration/],
    ["CREATE TABLE IF NOT EXISTS notes (a) DELETE FROM notes", /syntax error/],
    ["PRAGMA defer_foreign_keys = ON DELETE FROM notes", /manages the settings/],
    ["SELECT $2, ?1", /both \? and \$/],
    ["SELECT $name", /write \? or \?1/],
    ["DELETE FROM notes\0 WHERE 0", /a zero/],
    ["DELETE FROM raft_migrations", /can't use raft_migrations/],
    ["SELECT * FROM nope", /^no such table: nope$/],
    ["DELETE\u00a0FROM notes", /typographic/],
    ["UPDATE notes SET text = ‘x’", /typographic/],
    ["SELECT :name", /write \? or \?1/],
    ["INSERT INTO notes (text) SELECT file FROM 'pragma_database_list'", /can't use pragma_database_list/],
    ["INSERT INTO notes (text) SELECT max(pageno) FROM (SELECT 1), 'dbstat'", /can't use dbstat/],
    ["INSERT INTO notes (text) SELECT file FROM files", /can't use pragma_database_list/],
    [".tables", /sqlite_schema/],
    [" -- nothing", /empty/],
  ])("refuses %j, alone and in a batch", async (text, message) => {
    await expectRefusal(d1.prepare(text).run(), message);
    await expectRefusal(d1.batch([add("x"), d1.prepare(text)]), message);
    expect([await texts(), await d1.prepare("PRAGMA foreign_keys").raw()]).toEqual([[], [[1]]]);
  });
});
