import { readFileSync } from "node:fs";
import { join } from "node:path";
import { d1Of } from "../../../lib/open/sqlite/index.js";
import { opsHandler } from "../../../lib/ops/http/index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";

/** The sqlite3 program of the version in each name has written these, with `.dump` or `.dump --data-only`. */
const file = (name: string): string => readFileSync(join(__dirname, "exports", `${name}.sql`), "utf8");
const [DATA, FULL] = [file("data-3.40"), file("full-3.40")];
const IF_MISSING = file("schema").replace(/CREATE \w+/g, "$& IF NOT EXISTS");
const OTHER_TABLES = `
  CREATE VIRTUAL TABLE search USING fts5(a);
  CREATE TABLE teams (id INTEGER PRIMARY KEY on conflict replace);
  CREATE TABLE players (team REFERENCES Teams ON DELETE CASCADE)`;

describe("an export that is sent to the SQL route", () => {
  const open = () => openTestDatabases({ migrations: [file("schema"), OTHER_TABLES] });
  let cluster: Awaited<ReturnType<typeof open>>;
  const select = (text: string) => d1Of(cluster.member("b")).prepare(text).raw();
  beforeAll(async () => (cluster = await open()));
  beforeEach(() => select('DELETE FROM "order"; DELETE FROM users; DELETE FROM teams; DELETE FROM sqlite_sequence'));
  afterAll(() => cluster.close());

  const load = async (sql: string, write = true, db = cluster.member("a")): Promise<unknown> => {
    const ops = opsHandler(db, { authorize: () => "admin", sql: "write" });
    const body = JSON.stringify({ sql, write });
    return (await ops.fetch(new Request("http://localhost/sql", { method: "POST", body }))).json();
  };

  it.each([
    ["of sqlite3 3.40", DATA],
    ["of sqlite3 3.53", file("data-3.53")],
    ["of a dump without its CREATE lines", FULL.replace(/^CREATE.*/gm, "")],
    ["after the pragma of D1", `PRAGMA defer_foreign_keys=TRUE;\n${DATA}`],
    ["after definitions that exist", `BEGIN TRANSACTION;\n${IF_MISSING}${DATA}COMMIT;\nPRAGMA foreign_keys = on;`],
  ])("loads the rows %s, children first, and keeps the next id", async (_, sql) => {
    expect(await load(sql, false)).toMatchObject({ outcome: "dryRun" });
    expect(await load(sql)).toMatchObject({ outcome: "written" });
    expect(await select("SELECT * FROM posts")).toEqual([[1, 7, "a\r\nb", [0, 255], 0.1]]);
    expect(await select("INSERT INTO users DEFAULT VALUES RETURNING id")).toEqual([[21]]);
  });

  it("loads into a schema without the AUTOINCREMENT of its source", async () => {
    await using plain = await openTestDatabases({ migrations: [file("schema").replaceAll("AUTOINCREMENT", "")] });
    const sql = `DELETE FROM sqlite_sequence; ${DATA}`;
    expect(await load(sql, true, plain.member("a"))).toMatchObject({ outcome: "written" });
    expect(await d1Of(plain.member("b")).prepare("SELECT id FROM users").raw()).toContainEqual([7]);
  });

  it("deletes no children through ON CONFLICT REPLACE if it has turned foreign keys off", async () => {
    const sql = "PRAGMA foreign_keys=OFF; INSERT INTO players VALUES (1); INSERT INTO teams VALUES (1)";
    expect(await load(sql)).toMatchObject({ outcome: "written" });
    const again = await load(sql);
    expect(await select("SELECT * FROM players")).toEqual([[1]]);
    expect(again).toMatchObject({ error: { message: expect.stringMatching(/teams .*ON CONFLICT REPLACE/) } });
  });

  it.each<readonly [string, string, RegExp]>([
    ["a full dump of sqlite3 3.40", FULL, /migrations of openDatabase\. Or, .*sqlite3 .*rxraft import/],
    ["a full dump of sqlite3 3.53", file("full-3.53"), /rxraft import/],
    ["a dump with a new table", `${DATA}CREATE TABLE IF NOT EXISTS tags (a)`, /rxraft import/],
    ["a long dump", FULL.repeat(1_000), /10000 statements.*parent tables first.*rxraft import/],
    ["a shadow table", `${DATA}INSERT INTO search_data VALUES (5, x'')`, /virtual tables.*rxraft import/],
    ["a file that ends before its COMMIT", `PRAGMA foreign_keys=OFF; BEGIN; ${DATA}`, /BEGIN is not allowed/],
    ["an orphan", `${DATA}INSERT INTO posts (id, author) VALUES (5, 99)`, /rowid 5 in posts has no parent in users/],
    ...[
      "DELETE FROM users",
      "INSERT OR REPLACE INTO users (id) VALUES (7)",
      "INSERT INTO users (id) VALUES (7) ON CONFLICT DO UPDATE SET id = 9",
    ].map((text) => [`${text} without foreign keys`, `PRAGMA foreign_keys=OFF; ${DATA}${text}`, /cascades/] as const),
  ])("refuses %s, and says why", async (_, sql, message) => {
    expect(await load(sql)).toMatchObject({ error: { message: expect.stringMatching(message) } });
    expect(await select("SELECT * FROM users")).toEqual([]);
  });
});
