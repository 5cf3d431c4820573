import Database from "better-sqlite3";
import { type Sql, TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { defined } from "../../support/defined.js";
import { texts } from "../databases.js";
import { clusters, type Context } from "../members.js";
import { insertOddValues, ODD_VALUES, storedValues } from "../odd-values.js";
import { bugWith, realTextOf } from "../../support/bugs.js";

const SCHEMA = `
  CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT UNIQUE, at);
  CREATE TABLE days (day TEXT); CREATE INDEX by_day ON days (date(day));
  CREATE TABLE guarded (n); CREATE TRIGGER guard BEFORE INSERT ON guarded BEGIN SELECT RAISE(ROLLBACK, 'no'); END;
  CREATE VIRTUAL TABLE words USING fts5(text, content = 'notes', content_rowid = 'id');
  INSERT INTO notes (text) VALUES ('first')`;

type Code = (sql: Sql, context: Context) => unknown;
const raw = (sql: Sql, text: string) => sql<Record<string, unknown>>(Object.assign([text], { raw: [text] }));

describe("a transaction", () => {
  const cluster = clusters();

  /** One member, whose transaction `call` runs a function of the test. */
  async function member() {
    const codes: Code[] = [];
    const transactions = {
      call: (context: Context, at: number) => defined(codes[at])(context.sql, context),
      add: ({ sql }: Context, ...all: string[]) => all.map((text) => sql`INSERT INTO notes (text) VALUES (${text})`),
      addLast: ({ sql }: Context, all: string[]) => void sql`INSERT INTO notes (text) VALUES (${all.pop()})`,
    };
    const db = await (await cluster("a")).open("a", { migrations: [SCHEMA], transactions });
    await db.run("add");
    return { db, call: (code: Code) => db.run("call", codes.push(code) - 1) };
  }

  it("is undone whole if it is refused, and its neighbours stay", async () => {
    const { db } = await member();
    const [, refused] = await Promise.allSettled([db.run("add", "a"), db.run("add", "b", "a"), db.run("add", "c")]);
    const error = (refused as PromiseRejectedResult).reason;
    expect(error).toBeInstanceOf(TransactionRefusedError);
    expect(error).toMatchObject({
      message: "UNIQUE constraint failed: notes.text",
      cause: { code: "SQLITE_CONSTRAINT_UNIQUE" },
    });
    expect(await db.read(texts)).toEqual(["first", "a", "c"]);
  });

  it("takes a value as a parameter, never as SQL", async () => {
    const { db } = await member();
    await db.run("add", "'); DROP TABLE notes; --");
    expect(await db.read(texts)).toEqual(["first", "'); DROP TABLE notes; --"]);
  });

  it("is refused for a statement that could differ between members, or affect other transactions", async () => {
    const { db, call } = await member();
    const refused = {
      "INSERT INTO days VALUES (datetime(0, 'unixepoch', 'localtime'))": "'localtime' in datetime()",
      "INSERT INTO days VALUES (datetime('2020-01-01', 'UTC'))": "stay in UTC",
      "INSERT INTO days VALUES ('now')": "'now' in date()",
      BEGIN: "can't begin with BEGIN",
      "/* SELECT */ COMMIT /* */ -- SELECT": "can't begin with COMMIT",
      end: "can't begin with END",
      ";ROLLBACK": "can't begin with ;",
      "RELEASE raft_call": "can't begin with RELEASE",
      "PRAGMA case_sensitive_like = 1": "can't begin with PRAGMA",
      "EXPLAIN PRAGMA case_sensitive_like = 1": "can't begin with PRAGMA",
      "SELECT 1; PRAGMA case_sensitive_like = 1": "more than one statement",
      "CREATE TEMP TABLE own (n)": "can't begin with CREATE",
      "ATTACH ':memory:' AS other": "can't begin with ATTACH",
      "": "can't begin with nothing",
    };
    for (const [text, reason] of Object.entries(refused)) {
      const outcome = await call((sql) => [sql`DELETE FROM notes`, raw(sql, text)]).catch(realTextOf);
      expect([text, outcome]).toEqual([text, expect.stringContaining(reason)]);
    }
    expect(await db.read((sql) => sql`SELECT text FROM notes WHERE text LIKE 'FIRST'`)).toEqual([{ text: "first" }]);
  });

  it("is refused if it is async, or if its values are no plain data", async () => {
    const { db, call } = await member();
    let kept: Sql | undefined;
    const refused: [Code, RegExp][] = [
      [(sql) => sql`UPDATE notes SET at = ${[1]}`, /can only bind/],
      [(sql) => new Set(sql`DELETE FROM notes RETURNING id`), /Set/],
      [async (sql) => (kept = sql)`DELETE FROM notes`, /Promise/],
      [(sql) => Promise.resolve().then(() => sql`DELETE FROM notes`), /Promise/],
      [(sql) => sql("DELETE FROM notes" as never), /sql is a tag/],
    ];
    for (const [code, reason] of refused) await expect(call(code)).rejects.toMatchObject(bugWith(reason));
    expect(() => defined(kept)`DELETE FROM notes`).toThrow("the transaction has returned");
    expect(await db.read(texts)).toEqual(["first"]);
  });

  it("stores big integers, -0, and a buffer that changes later, as they were bound", async () => {
    const { db, call } = await member();
    await call(insertOddValues);
    expect(await db.read(storedValues)).toEqual(ODD_VALUES);
  });

  it("gets its `now` wherever SQLite would read the clock", async () => {
    const { call } = await member();
    const [row, now] = (await call((sql, context) => [
      sql`SELECT CURRENT_TIMESTAMP AS a, datetime() AS b, CURRENT_DATE AS c, date() AS d, CURRENT_TIME AS e, time() AS f,
        unixepoch() || '' AS g, strftime('%f') AS h, CAST(round((julianday() - 2440587.5) * 864e5) AS INTEGER) AS i`[0],
      context.now,
    ])) as [unknown, number];
    const [date, time, ms] = new Date(now).toISOString().split(/[T.Z]/) as [string, string, string];
    const [stamp, g, h] = [`${date} ${time}`, String(Math.floor(now / 1000)), `${time.slice(-2)}.${ms}`];
    expect(row).toEqual({ a: stamp, b: stamp, c: date, d: date, e: time, f: time, g, h, i: now });
  });

  it("computes all other dates like plain SQLite, with the same types, also for an index", async () => {
    const { db, call } = await member();
    const plain = new Database(":memory:");
    for (const value of [
      "unixepoch('2024-02-29 12:00')",
      "unixepoch('2024-02-29 12:00:00.5', 'subsec')",
      "datetime(1700000000, 'unixepoch', '+1 month', 'start of day')",
      "julianday(2460000)",
      "strftime('now %Y', '2024-02-29')",
      "timediff('2024-02-29', '2023-01-01')",
      "date(CAST('2024-02-29' AS BLOB))",
      "date('nowhere')",
      "time(NULL)",
    ]) {
      const text = `SELECT ${value} AS value, typeof(${value}) AS type`;
      const expected = plain.prepare(text).all();
      expect([await call((sql) => raw(sql, text)), await db.read((sql) => raw(sql, text))]).toEqual([
        expected,
        expected,
      ]);
    }
    plain.close();
    await call((sql) => sql`INSERT INTO days VALUES ('2024-02-29 12:00')`);
    const found = await db.read((sql) => sql`SELECT day FROM days INDEXED BY by_day WHERE date(day) = '2024-02-29'`);
    expect(found).toHaveLength(1);
  });

  it("is the only one refused if it rolls the batch back, even if it catches the error", async () => {
    const { db, call } = await member();
    const outcomes = await Promise.allSettled([
      db.run("addLast", ["never", "a"]),
      call((sql) => sql`INSERT OR ROLLBACK INTO notes (text) VALUES ('first')`),
      db.run("add", "b"),
      call((sql) => {
        for (const text of ["INSERT INTO guarded VALUES (1)", "DELETE FROM notes"])
          expect(() => raw(sql, text)).toThrow("no");
      }),
      db.run("add", "c"),
    ]);
    expect(outcomes.map((each) => (each.status === "rejected" ? String(each.reason) : "done"))).toEqual([
      "done",
      "TransactionRefusedError: UNIQUE constraint failed: notes.text",
      "done",
      "TransactionRefusedError: no",
      "done",
    ]);
    expect(await db.read(texts)).toEqual(["first", "a", "b", "c"]);
  });

  it("is refused for the wrong use of a full-text index, which SQLite calls corruption, and the database is still copied", async () => {
    const { db, call } = await member();
    const unindex: Code = (sql) => sql`INSERT INTO words (words, rowid, text) VALUES ('delete', 1, 'first')`;
    await expect(call(unindex)).rejects.toMatchObject({ cause: { code: "SQLITE_CORRUPT_VTAB" } });
    await call((sql) => sql`INSERT INTO words (rowid, text) VALUES (1, 'other words')`);
    await call(unindex);
    for await (const _ of (await db.node.exportSnapshot()).chunks);
    expect(db.metrics.value.runningState).toBe("running");
    expect(cluster.warnings).toEqual([expect.stringMatching(/^RXRAFT_LIKELY_BUG/)]);
  });

  it("is not disturbed by a query that tries to write or to begin one", async () => {
    const { db } = await member();
    for (const [text, reason] of Object.entries({
      BEGIN: "a statement of a query can't begin with BEGIN",
      "DELETE FROM notes RETURNING id": "can't begin with DELETE",
      "WITH one AS (SELECT 1) DELETE FROM notes": "a query can't write",
    }))
      await expect(db.read((sql) => raw(sql, text))).rejects.toThrow(reason);
    await db.run("add", "second");
    await db.node.takeSnapshot();
    expect(await db.read(texts)).toEqual(["first", "second"]);
  });
});
