import { d1Of, TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { WriteGuard } from "../../../lib/sqlite/statements/write-guard.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { clusters } from "../members.js";
import { execute } from "../databases.js";
import { expectRefusal } from "../refusals.js";

const TABLES = `
  CREATE TABLE teams (id INTEGER PRIMARY KEY);
  CREATE TABLE audit (what);
  CREATE TABLE users (n, at DEFAULT CURRENT_TIMESTAMP, key DEFAULT (randomblob(8)), team REFERENCES teams);
  INSERT INTO users (n) VALUES (0);`;
const CHECK = "CREATE TABLE events (at CHECK (datetime(at) IS NOT NULL));";
const VIEW = "CREATE VIEW clock AS SELECT datetime('now') AS at, 1 AS one;";
const UPDATE = "UPDATE users SET n = n + 1";
const trigger = (value: string) =>
  `CREATE TRIGGER t AFTER UPDATE OF n ON users BEGIN UPDATE users SET at = ${value}; END;`;
const AUDITED = trigger("(SELECT what FROM audit)");

const open = (...migrations: string[]) => openTestDatabases({ ids: ["a"], migrations, transactions: { execute } });

/** The only row of this database is from a migration, but has been updated. */
async function inUse(first: string, ...later: string[]) {
  const test = await open(TABLES + first);
  await test.member("a").run("execute", UPDATE);
  await test.restart("a", { migrations: [TABLES + first, ...later] });
  return test;
}

describe("a migration that would stop writes", () => {
  const { warnings } = clusters();
  afterEach(() => jest.restoreAllMocks());

  it.each([
    ["the trigger t has 'now'", trigger("datetime('now')"), CHECK],
    ["the trigger t has 'now'", trigger(`"datetime"(coalesce(new.team, 'NOW'))`), CHECK],
    ["the view clock has 'now'", VIEW + trigger("(SELECT at FROM clock)"), CHECK],
    ["the trigger t has 'localtime'", "", trigger("datetime(abs(new.n), 'localtime')")],
  ])("is refused, and says: %s", async (reason, first, second) => {
    await using test = await inUse(first, second);
    const migrated = test.member("a").migrate(2);
    await expect(migrated).rejects.toThrow(TransactionRefusedError);
    await expect(migrated).rejects.toThrow(reason);
    await (await test.restart("a", { migrations: [TABLES + first] })).run("execute", UPDATE);
  });

  it.each([
    ["another function", trigger("date('now')"), [CHECK]],
    ["a text that is only compared", trigger("datetime(nullif(new.at, 'now'), 'subsec')"), [CHECK]],
    [
      "a rebuild",
      AUDITED,
      ["DROP TABLE audit; DROP TABLE teams; CREATE TABLE Audit (what); CREATE TABLE Teams (id PRIMARY KEY)"],
    ],
    ["a table that the next migration brings", AUDITED, ["DROP TABLE audit", "CREATE TABLE audit (what)"]],
    ["the drop of a table and its trigger", AUDITED, ["DROP TABLE audit; DROP TRIGGER t"]],
    ["a generated column", AUDITED, ["ALTER TABLE users ADD twice AS (2 * n)"]],
    ["a fault that was there before", "CREATE TRIGGER d AFTER DELETE ON users BEGIN SELECT typo; END", [CHECK]],
    ["a writable view", VIEW, ["CREATE TRIGGER v INSTEAD OF INSERT ON clock BEGIN SELECT 1; END"]],
    [
      "a full-text index",
      "",
      [
        "CREATE VIRTUAL TABLE f USING fts5(n); CREATE TRIGGER t AFTER UPDATE ON users BEGIN DELETE FROM f; INSERT INTO f VALUES (random()); END",
      ],
    ],
  ])("is not seen in %s", async (_, first, later) => {
    await using test = await inUse(first, ...later);
    await test.member("a").run("execute", UPDATE);
    expect(warnings).toEqual([]);
  });

  it.each([
    ["no such table: main.audit", AUDITED, "DROP TABLE audit"],
    [
      "no such table: main.audit",
      `CREATE VIEW recent AS SELECT what FROM audit; ${trigger("(SELECT what FROM recent)")}`,
      "DROP TABLE Audit",
    ],
    [
      "ON CONFLICT clause",
      `CREATE UNIQUE INDEX once ON audit (what); ${trigger("1; INSERT INTO audit VALUES (1) ON CONFLICT (what) DO NOTHING")}`,
      "DROP INDEX once",
    ],
    ["no such column: new.typo", "", trigger("new.typo")],
    ["changes() differs", "", trigger("changes()")],
    ["can't use raft_migrations", "", trigger("(SELECT count(*) FROM raft_migrations)")],
    ["the missing table teams", "", "DROP TABLE teams"],
  ])("is refused if a trigger or a foreign key would fail: %s", async (reason, first, second) => {
    await using test = await inUse(first, second, "");
    const migrated = test.member("a").migrate(2);
    await expectRefusal(migrated, /migration 2 has changed nothing: \w+ fails on users/);
    await expect(migrated).rejects.toThrow(reason);
    await (await test.restart("a", { migrations: [TABLES + first] })).run("execute", UPDATE);
  });

  it("is refused as the last of a new cluster, and only warned of once another follows", async () => {
    await using test = await open(TABLES);
    const migrations = [TABLES, "DROP TABLE teams"];
    await expectRefusal((await test.restart("a", { migrations })).migrate(2), /missing table teams.*append another/);
    await (await test.restart("a", { migrations: [...migrations, ""] })).migrate(3);
    expect(warnings).toContainEqual(
      expect.stringMatching(/^RXRAFT_SQL_HAZARD: after migration 2, INSERT fails on users/),
    );
  });

  it("is not looked for in unrelated tables, which would slow down a long list of migrations", async () => {
    const admit = jest.spyOn(WriteGuard.prototype, "admit");
    await using test = await open(`${TABLES} CREATE TABLE logs (a DEFAULT (1))`, "ALTER TABLE logs ADD b");
    await test.member("a").migrate(2);
    const compiled = admit.mock.calls.map(([text]) => text);
    expect(new Set(compiled)).toEqual(new Set(['INSERT INTO "logs" DEFAULT VALUES']));
  });

  it("is only warned of if no trigger uses the time of a view", async () => {
    await using test = await inUse(VIEW + trigger("(SELECT one FROM clock)"), CHECK);
    await test.member("a").run("execute", UPDATE);
    expect(warnings).toEqual([expect.stringContaining("RXRAFT_SQL_HAZARD: after migration 2, the view clock")]);
  });

  it("is only warned of in a new cluster, whose rows depend on time and chance", async () => {
    const first = TABLES + trigger("datetime('now')");
    await using test = await open(first);
    await test.advance(5_000);
    const db = await test.restart("a", { migrations: [first, CHECK, ""] });
    await db.run("execute", "DELETE FROM users");
    expect(warnings).toEqual([expect.stringMatching(/^RXRAFT_SQL_HAZARD: the trigger t has 'now'/)]);
  });
});

describe("after a check has begun to use a date function", () => {
  it.each([
    ["datetime('now')", [], "datetime()"],
    ["datetime(?, '+1 day')", ["now"], "datetime(datetime(), '+1 day')"],
    ["datetime(coalesce(?, 'now'))", [null], "datetime()"],
    ["datetime(CASE WHEN 'now' = ? THEN 'now' END)", ["now"], "datetime()"],
    ["datetime(CASE WHEN ? THEN CASE WHEN 0 THEN 1 ELSE (coalesce(NULL, 'now')) END END)", [1], "datetime()"],
    ["datetime(iif(?, 'now', 'now'))", [0], "datetime()"],
    ["datetime((SELECT coalesce(?, 'now')))", [null], "datetime()"],
    ["datetime((SELECT CASE WHEN count(*) = 0 THEN ? END AS due FROM events))", ["now"], "datetime()"],
    [
      "datetime((WITH a AS (SELECT 1), b AS (SELECT 2) SELECT CASE WHEN 1 THEN ? END due LIMIT 1))",
      ["now"],
      "datetime()",
    ],
    ["datetime('subsec')", [], "strftime('%F %H:%M:%f')"],
  ])("a statement can still write %s", async (value, values, expected) => {
    await using test = await openTestDatabases({ migrations: [CHECK], transactions: {} });
    const statement = d1Of(test.member("a")).prepare(
      `INSERT INTO events VALUES (${value}) RETURNING ${expected} AS at`,
    );
    const { results } = await statement.bind(...values).all();
    for (const db of test.members) expect(await db.read((sql) => sql`SELECT at FROM events`)).toEqual(results);
  });

  // With the time in place of 'now', each of these would choose the other date.
  it.each([
    "CASE coalesce(NULL, ?) WHEN 'now' THEN :right ELSE :wrong END",
    "CASE (?) WHEN 'now' THEN :right ELSE :wrong END",
    "CASE CASE WHEN 1 THEN ? END WHEN 'now' THEN :right ELSE :wrong END",
    "CASE WHEN CASE WHEN 0 THEN '' ELSE ? END = 'now' THEN :right ELSE :wrong END",
    "iif('now' = coalesce(NULL, ?), :right, :wrong)",
    "iif('now' IS iif(1, ?, NULL), :right, :wrong)",
    "iif(CASE WHEN 1 THEN ? END = 'now', :right, :wrong)",
    "(SELECT CASE CASE WHEN s.end THEN ? END WHEN 'now' THEN :right ELSE :wrong END FROM (SELECT 1 AS end) s)",
    "iif(?, :wrong, :right)",
    "iif(coalesce(NULL, ?), :wrong, :right)",
    "coalesce((SELECT :right WHERE 'now' = CASE WHEN 1 THEN ? END), :wrong)",
    "(SELECT column1 FROM (VALUES (:right, 'a'), (:wrong, NULL)) ORDER BY 1 > 0, coalesce(column2, ?))",
  ])("a statement that only compares 'now' stores the right date: %s", async (choice) => {
    await using test = await open(CHECK);
    const value = choice.replace(":right", "'2030-01-01'").replace(":wrong", "'2030-01-08'");
    const insert = (text: string) => d1Of(test.member("a")).prepare(`INSERT INTO events VALUES (datetime(${text}))`);
    await insert(value).bind("now").run();
    await insert(value.replace("?", "'now'")).run();
    const at = "2030-01-01 00:00:00";
    expect(await test.member("a").read((sql) => sql`SELECT at FROM events`)).toEqual([{ at }, { at }]);
  });

  it.each([
    ["+coalesce(end, 'now')", "+coalesce(end, CURRENT_TIMESTAMP)"],
    ["'' || coalesce(end, 'now')", "'' || coalesce(end, CURRENT_TIMESTAMP)"],
    [
      "iif(end > 0, end, CASE WHEN end IS NULL THEN 'now' END)",
      `iif(end > 0, end, CASE WHEN "end" IS NULL THEN 'now' END)`,
    ],
  ])("a statement with %s throws, and one with %s works", async (refused, accepted) => {
    await using test = await open(CHECK);
    const insert = (value: string) =>
      d1Of(test.member("a")).prepare(`INSERT INTO events SELECT datetime(${value}) FROM (SELECT NULL AS end)`).run();
    await expect(insert(refused)).rejects.toThrow(TransactionRefusedError);
    await insert(accepted);
    expect(await test.member("a").read((sql) => sql`SELECT at FROM events`)).toHaveLength(1);
  });

  it("the check still can't read the clock", async () => {
    await using test = await open(CHECK);
    const written = d1Of(test.member("a")).prepare("INSERT INTO events VALUES (datetime(?1)), (?1)").bind("now").run();
    await expect(written).rejects.toThrow(TransactionRefusedError);
  });
});
