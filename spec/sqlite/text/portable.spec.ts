import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { DummyDriver, Kysely, sql, SqliteAdapter, SqliteIntrospector, SqliteQueryCompiler } from "kysely";
import { isPortable } from "../../../lib/sqlite/text/portable.js";

describe("the migrations that need not wait for an older SQLite", () => {
  it.each(["../drizzle", "../library/drizzle", "../../../examples/orders/drizzle"])("include those in %s", (path) => {
    const files = readdirSync(join(__dirname, path)).filter((name) => name.endsWith(".sql"));
    expect(files).not.toEqual([]);
    expect(files.filter((name) => !isPortable(readFileSync(join(__dirname, path, name), "utf8")))).toEqual([]);
  });

  it("include those of Kysely", () => {
    const db = new Kysely<{ pet: { id: number } }>({
      dialect: {
        createAdapter: () => new SqliteAdapter(),
        createDriver: () => new DummyDriver(),
        createIntrospector: (kysely) => new SqliteIntrospector(kysely),
        createQueryCompiler: () => new SqliteQueryCompiler(),
      },
    });
    const texts = [
      db.schema
        .createTable("pet")
        .ifNotExists()
        .addColumn("id", "integer", (column) => column.primaryKey().autoIncrement())
        .addColumn("name", "varchar(50)", (column) => column.notNull().unique().defaultTo("it's"))
        .addColumn("born", "text", (column) => column.defaultTo(sql`CURRENT_TIMESTAMP`))
        .addColumn("owner", "integer", (column) => column.references("person.id").onDelete("set null"))
        .addCheckConstraint("named", sql`length(name) > 0`),
      db.schema.createIndex("by_owner").unique().on("pet").columns(["owner", "name desc"]).where("owner", ">", 0),
      db.schema.alterTable("pet").addColumn("tame", "boolean", (column) => column.defaultTo(false)),
      db.schema.alterTable("pet").renameColumn("name", "title"),
      db.schema.alterTable("pet").dropColumn("born"),
      db.schema.createView("pets").as(db.selectFrom("pet").selectAll()),
    ].map((builder) => builder.compile().sql);
    expect(texts.filter((text) => !isPortable(text))).toEqual([]);
  });

  it.each([
    "",
    "CREATE TABLE t (key TEXT COLLATE NOCASE PRIMARY KEY, n REAL DEFAULT -1.5e3, b BLOB DEFAULT x'00') STRICT, WITHOUT ROWID",
    "CREATE TABLE unistr (a DECIMAL(10, 2) CHECK (a NOT BETWEEN 1 AND 2), b TEXT GENERATED ALWAYS AS (a ->> '$.x') STORED)",
    `ALTER TABLE t ADD "constraint" TEXT CONSTRAINT c CHECK (a IN ('ALTER COLUMN', 'unistr(')) -- ALTER COLUMN`,
    "CREATE TRIGGER g AFTER UPDATE OF a ON t WHEN new.a IS NOT old.a BEGIN UPDATE t SET b = datetime('now'); SELECT RAISE(ABORT, 'no'); END",
    "CREATE VIRTUAL TABLE f USING fts5(a, b UNINDEXED, content='t', tokenize='porter unicode61')",
    "INSERT INTO t (a) SELECT count(*) FROM u x LEFT JOIN json_each(x.a) ON 1 WHERE true ON CONFLICT DO UPDATE SET a = excluded.a",
    "BEGIN; UPDATE t SET a = CASE WHEN NOT EXISTS (SELECT 1) THEN CAST(b AS INTEGER) ELSE NULL END; COMMIT",
    "UPDATE t SET a = date(b, 'start of month', '+1 MONTH', '-1.5 days', 'floor', 'weekday 0'), b = 'end of month'",
    "UPDATE t SET a = strftime('%s', b || 'Z', 'unixepoch', '-05:30', '+0001-02-03')",
    "CREATE TABLE date (date DATE, time DATETIME(3) DEFAULT (unixepoch()), b DEFAULT (strftime('%s')))",
  ])("include %s", (text) => {
    expect(isPortable(text)).toBe(true);
  });

  it.each([
    "ALTER TABLE t ALTER COLUMN a SET NOT NULL",
    "CREATE TABLE u (a); ALTER TABLE t ALTER a DROP NOT NULL",
    "ALTER TABLE t ADD CONSTRAINT c CHECK (a > 0)",
    "ALTER TABLE t ADD CHECK (a > 0)",
    "ALTER TABLE t DROP CONSTRAINT c",
    "REINDEX EXPRESSIONS",
    "CREATE TABLE t (a DEFAULT (unistr('a')))",
    `CREATE INDEX i ON t ("unistr"(a))`,
    "CREATE VIEW v AS SELECT * FROM jsonb_each('[]')",
    "CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT json_array_insert('[]', '$[0]', 1); END",
    "UPDATE t SET a = lower(a, 'an argument of the future')",
    "CREATE TABLE t (a) OF THE FUTURE",
    "CREATE VIRTUAL TABLE f USING fts5(a, future=1)",
    ...["date", "time", "datetime", "julianday", "unixepoch", '"date"'].map((f) => `SELECT ${f}(a, 'end of month')`),
    "UPDATE t SET a = strftime('%F', a, '+1 day', 'weekday -1')",
    "CREATE TABLE t (a DEFAULT (date('now', 'start of the future')))",
    "UPDATE t SET a = date(date(a, 'end of year'), '+1 day')",
    "UPDATE t SET a = datetime(a, '+24:00')",
    "UPDATE t SET a = date(a, b)",
    `UPDATE t SET a = date(a, "auto")`,
    "UPDATE t SET a = date(a, '+1 day' || b)",
  ])("exclude %s", (text) => {
    expect(isPortable(text)).toBe(false);
  });

  it("are judged without overflowing the stack", () => {
    expect(isPortable(`SELECT ${"(".repeat(5_000)}1${")".repeat(5_000)}`)).toBe(false);
    expect(isPortable(`INSERT INTO t VALUES ${Array(5_000).fill("(1)").join()}`)).toBe(true);
  });
});
