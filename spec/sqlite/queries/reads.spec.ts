import Database from "better-sqlite3";
import { firstValueFrom } from "rxjs";
import { type Sql, TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { replaceImpureFunctions } from "../../../lib/sqlite/statements/impure-functions.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { add, execute, NOTES, PROGRAM } from "../databases.js";
import { catchWarnings } from "../../support/warnings.js";

const today = (sql: Sql) => sql`SELECT CURRENT_DATE AS today, date('now', '-1 day') AS yesterday`;
const open = () =>
  openTestDatabases({
    ids: ["a"],
    startTime: new Date("2031-02-03T04:00:00Z"),
    migrations: [`${NOTES}; CREATE INDEX by_day ON notes (date(text)); CREATE VIRTUAL TABLE pages USING fts5(body)`],
    queries: { execute, today: ({ sql }) => today(sql) },
    transactions: {
      ...PROGRAM.transactions,
      count(context) {
        const { sql, at, now } = context;
        const counters = () => sql`SELECT last_insert_rowid() AS id, changes() AS last, total_changes() AS total`[0];
        const seen = [counters()];
        sql`INSERT INTO pages (rowid, body) VALUES (7, 'text')`;
        seen.push(counters());
        add(context, "second");
        at("later", now + 60_000, ["add", "later"]);
        sql`UPDATE notes SET text = ''`;
        return [...seen, counters()];
      },
    },
  });

describe("a statement that only reads", () => {
  it("gets the time in a single query, but not in a followed one", async () => {
    await using test = await open();
    const [db, client] = [test.member("a"), await test.connect()];
    const answers = [await db.query("today"), await db.read(today), await client.query("today")];
    expect(answers).toEqual(Array(3).fill([{ today: "2031-02-03", yesterday: "2031-02-02" }]));
    for (const followed of [db.follow("today"), db.live(today)])
      await expect(firstValueFrom(followed)).rejects.toThrow("has no time in a followed query");
  });

  it.each(["sqlite_version()", "datetime('now', 'localtime')", "date(lower('NOW'))"])(
    "may use %s, which a write may not",
    async (call) => {
      using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
      await using test = await open();
      const db = test.member("a");
      expect(await db.query("execute", `SELECT ${call} IS NULL AS missing`)).toEqual([{ missing: 0 }]);
      expect(await db.run("execute", `SELECT ${call}`)).toHaveLength(1);
      await expect(db.run("execute", `INSERT INTO pages SELECT ${call}`)).rejects.toThrow(TransactionRefusedError);
    },
  );

  it.each(["last_insert_rowid()", "changes()"])(
    "gets %s only in a transaction, because a query has written nothing",
    async (counter) => {
      using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
      await using test = await open();
      const [db, select] = [test.member("a"), `SELECT ${counter} AS id`];
      await expect(db.query("execute", select)).rejects.toThrow(/RETURNING.*meta/);
      expect(await db.run("execute", select)).toEqual([{ id: 0 }]);
      await expect(db.run("execute", `INSERT INTO pages ${select}`)).rejects.toThrow(TransactionRefusedError);
    },
  );

  it.each([
    ["INSERT INTO tags VALUES ('old') ON CONFLICT DO UPDATE SET name = name", 500],
    ["INSERT INTO tags VALUES ('old') ON CONFLICT DO UPDATE SET name = name RETURNING 1", 500],
    ['INSERT INTO "Keys" VALUES (1)', 500],
    ["INSERT INTO tags (rowid, name) VALUES (1, 'new') ON CONFLICT DO UPDATE SET name = name", 1], // like the timer's row
  ])("gets no unrelated rowid after a timer and %s", async (text, id) => {
    await using test = await openTestDatabases({
      ids: ["a"],
      migrations: ["CREATE TABLE tags (name UNIQUE); CREATE TABLE keys (k PRIMARY KEY) WITHOUT ROWID"],
      transactions: {
        insert({ sql, at, now }) {
          sql`INSERT INTO tags (rowid, name) VALUES (500, 'old')`;
          at("later", now + 60_000, ["insert"]);
          execute({ sql }, text);
          return sql`SELECT last_insert_rowid() AS id`;
        },
      },
    });
    expect(await test.member("a").run("insert")).toEqual([{ id }]);
  });

  it("counts the writes of its own transaction, without the timers", async () => {
    await using test = await open();
    await test.member("a").run("add", "first");
    expect(await test.member("a").run("count")).toEqual([
      { id: 0, last: 0, total: 0 },
      { id: 7, last: 1, total: 1 },
      { id: 2, last: 2, total: 4 },
    ]);
  });

  it("gets another random number for each row", async () => {
    await using test = await open();
    const text =
      "WITH n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n LIMIT 3000) SELECT count(DISTINCT random()) AS n FROM n";
    expect(await test.member("a").query("execute", text)).toEqual([{ n: 3000 }]);
  });
});

describe("CURRENT_TIMESTAMP", () => {
  it("is computed once for each time, and stays out of indexes", () => {
    const [computed, db] = [jest.fn(), new Database(":memory:")];
    let now = 0;
    replaceImpureFunctions(db, new Database(":memory:", { verbose: computed }), () => now);
    db.exec("CREATE TABLE t (n); INSERT INTO t VALUES (1), (2), (3)");
    const times = db.prepare("SELECT CURRENT_TIMESTAMP FROM t").pluck();
    expect(times.all()).toEqual(Array(3).fill("1970-01-01 00:00:00"));
    now = 1_000;
    expect(times.all()).toEqual(Array(3).fill("1970-01-01 00:00:01"));
    expect(computed).toHaveBeenCalledTimes(2);
    expect(() => db.exec("CREATE INDEX i ON t (n) WHERE n < CURRENT_TIMESTAMP")).toThrow("non-deterministic");
  });
});
