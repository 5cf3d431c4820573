/** Pins how the calls that `openSqlite` has logged apply. A replay must give every member the same rows for ever. */
import { buffer } from "node:stream/consumers";
import Database from "better-sqlite3";
import type { Context, Sql } from "../../../lib/open/sqlite/index.js";
import { defined } from "../../support/defined.js";
import { recorded } from "../../support/recorded.js";
import { texts } from "../databases.js";
import { insertOddValues, ODD_VALUES, storedValues } from "../odd-values.js";
import { call, CLUSTER_TIME, oldLogs, raw, refusal } from "./old-log.js";

const SCHEMA = `
  CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT UNIQUE, at);
  CREATE TABLE dice (id INTEGER PRIMARY KEY, roll DEFAULT (random()));
  CREATE TABLE days (day TEXT); CREATE INDEX by_day ON days (date(day));
  CREATE TABLE guarded (n); CREATE TRIGGER guard BEFORE INSERT ON guarded BEGIN SELECT RAISE(ROLLBACK, 'no'); END;
  CREATE TABLE full (id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO full VALUES (~(1 << 63));
  CREATE VIRTUAL TABLE words USING fts5(text, content = 'notes', content_rowid = 'id');
  INSERT INTO notes (text) VALUES ('first')`;
const DONE = { value: undefined };
const UNIQUE = { refusal: "UNIQUE constraint failed: notes.text" };

type Code = (sql: Sql, context: Context) => unknown;

describe("a logged call of openSqlite", () => {
  const openLog = oldLogs();

  /** `callOf` makes a call that runs a function of the test, which no log could hold. */
  async function member() {
    const codes: Code[] = [];
    const transactions = {
      code: (context: Context, at: number) => defined(codes[at])(context.sql, context),
      add({ sql }: Context, ...all: string[]) {
        for (const text of all) sql`INSERT INTO notes (text) VALUES (${text})`;
      },
      addLast: ({ sql }: Context, all: string[]) => void sql`INSERT INTO notes (text) VALUES (${all.pop()})`,
    };
    const log = await openLog({ migrations: [SCHEMA], transactions });
    expect(log.migrate(SCHEMA)).toEqual(DONE);
    const callOf = (code: Code) => call("code", codes.push(code) - 1);
    return { log, callOf, run: (code: Code) => defined(log.apply(callOf(code))[0]) };
  }

  it("is undone whole if it is refused, and its neighbours stay", async () => {
    const { log } = await member();
    expect(log.apply(call("add", "a"), call("add", "b", "a"), call("add", "c"))).toEqual([DONE, UNIQUE, DONE]);
    expect(log.read(texts)).toEqual(["first", "a", "c"]);
  });

  it("takes a value as a parameter, never as SQL", async () => {
    const { log } = await member();
    log.run("add", "'); DROP TABLE notes; --");
    expect(log.read(texts)).toEqual(["first", "'); DROP TABLE notes; --"]);
  });

  it("gets the logged seed and user, and the cluster's time", async () => {
    const { log, callOf } = await member();
    const look = callOf((_, { now, seed, user }) => [now, seed, user]);
    expect(log.apply(look, { ...look, seed: "other", user: "ann" })).toEqual([
      { value: [CLUSTER_TIME, "seed", ""] },
      { value: [CLUSTER_TIME, "other", "ann"] },
    ]);
  });

  it("is refused if the database lacks the migration that it needs", async () => {
    const { log } = await member();
    expect(log.apply({ ...call("add", "a"), version: 2 })).toEqual([{ refusal: "the database lacks migration 2" }]);
    expect([log.read(texts), log.machine.version]).toEqual([["first"], 1]);
  });

  it("is refused for a statement that could differ between members, or affect other transactions", async () => {
    const { log, run } = await member();
    const refused = {
      "SELECT random()": "random() differs between members",
      "SELECT RandomBlob(4)": "randomblob() differs",
      "INSERT INTO dice (id) VALUES (1)": "random() differs",
      "SELECT changes()": "use RETURNING",
      "SELECT total_changes()": "use RETURNING",
      "SELECT last_insert_rowid()": "use RETURNING",
      "SELECT sqlite_version()": "differs",
      "SELECT sqlite_source_id()": "differs",
      "SELECT datetime('now')": "'now' in datetime() differs between members; use CURRENT_TIMESTAMP",
      "SELECT date('N' || 'oW')": "'NoW' in date()",
      "SELECT julianday(CAST('now' AS BLOB))": "'now' in julianday()",
      "SELECT time('now' || char(0) || 'x')": "'now' in time()",
      "SELECT unixepoch('subsec')": "'subsec' in unixepoch()",
      "SELECT strftime('%s', 'now')": "'now' in strftime()",
      "SELECT timediff('2020-01-01', 'now')": "'now' in timediff()",
      "SELECT datetime(0, 'unixepoch', 'localtime')": "'localtime' in datetime()",
      "SELECT datetime('2020-01-01', 'UTC')": "stay in UTC",
      "INSERT INTO days VALUES ('now')": "'now' in date()",
      BEGIN: "can't begin with BEGIN",
      "/* SELECT */ COMMIT /* */ -- SELECT": "can't begin with COMMIT",
      end: "can't begin with END",
      ";ROLLBACK": "can't begin with ;",
      "RELEASE entry": "can't begin with RELEASE",
      "PRAGMA case_sensitive_like = 1": "can't begin with PRAGMA",
      "EXPLAIN PRAGMA case_sensitive_like = 1": "can't begin with EXPLAIN",
      "SELECT 1; PRAGMA case_sensitive_like = 1": "more than one statement",
      "CREATE TEMP TABLE own (n)": "can't begin with CREATE",
      "ATTACH ':memory:' AS other": "can't begin with ATTACH",
      "": "can't begin with nothing",
    };
    for (const [text, reason] of Object.entries(refused))
      expect([text, run((sql) => [sql`DELETE FROM notes`, raw(sql, text)])]).toEqual([text, refusal(reason)]);
    expect(log.read((sql) => sql`SELECT text FROM notes WHERE text LIKE 'FIRST'`)).toEqual([{ text: "first" }]);
  });

  it("is refused if it is async, or if its values are no plain data", async () => {
    const { log, run } = await member();
    let kept: Sql | undefined;
    const refused: [Code, string][] = [
      [(sql) => sql`UPDATE notes SET at = ${[1]}`, "can only bind"],
      [(sql) => new Set(sql`DELETE FROM notes RETURNING id`), "Set"],
      [async (sql) => (kept = sql)`DELETE FROM notes`, "Promise"],
      [(sql) => Promise.resolve().then(() => sql`DELETE FROM notes`), "Promise"],
      [(sql) => sql("DELETE FROM notes" as never), "sql is a tag"],
    ];
    for (const [code, reason] of refused) expect(run(code)).toEqual(refusal(reason));
    await Promise.resolve(); // the late statement has its turn
    expect(() => defined(kept)`DELETE FROM notes`).toThrow("the transaction has returned");
    expect(log.read(texts)).toEqual(["first"]);
  });

  it("stores big integers, -0, and a buffer that changes later, as they were bound", async () => {
    const { log, run } = await member();
    run(insertOddValues);
    expect(log.read(storedValues)).toEqual(ODD_VALUES);
  });

  it("reads an integer above 2^53 as the nearest number", async () => {
    const { run } = await member();
    expect(run((sql) => sql`SELECT 9007199254740993 AS large`)).toEqual({ value: [{ large: 2 ** 53 }] });
  });

  it("gives the driver a text that is cut inside an emoji as it is", async () => {
    const { log } = await member();
    const cut = "a😀".slice(0, 2);
    log.run("add", cut);
    const plain = new Database(":memory:");
    const expected = plain.prepare("SELECT hex(?) AS bytes").all(cut);
    plain.close();
    expect(log.read((sql) => sql`SELECT hex(text) AS bytes FROM notes WHERE id = 2`)).toEqual(expected);
  });

  it("gets the time of its entry wherever SQLite would read the clock", async () => {
    const { run } = await member();
    const times: Code = (sql) =>
      sql`SELECT CURRENT_TIMESTAMP AS a, datetime() AS b, CURRENT_DATE AS c, date() AS d, CURRENT_TIME AS e, time() AS f,
        unixepoch() || '' AS g, strftime('%f') AS h, CAST(round((julianday() - 2440587.5) * 864e5) AS INTEGER) AS i`;
    const [stamp, date, time] = ["2024-02-29 12:34:56", "2024-02-29", "12:34:56"];
    expect(run(times)).toEqual({
      value: [
        { a: stamp, b: stamp, c: date, d: date, e: time, f: time, g: "1709210096", h: "56.789", i: CLUSTER_TIME },
      ],
    });
  });

  it("computes all other dates like plain SQLite, with the same types, also for an index", async () => {
    const { log, run } = await member();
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
      const rows = plain.prepare(text).all();
      expect([run((sql) => raw(sql, text)), log.read((sql) => raw(sql, text))]).toEqual([{ value: rows }, rows]);
    }
    plain.close();
    run((sql) => sql`INSERT INTO days VALUES ('2024-02-29 12:00')`);
    expect(log.read((sql) => sql`SELECT day FROM days INDEXED BY by_day WHERE date(day) = '2024-02-29'`)).toHaveLength(
      1,
    );
  });

  it("is the only one refused if it rolls the batch back, even if it catches the error", async () => {
    const { log, callOf } = await member();
    const outcomes = log.apply(
      call("addLast", ["never", "a"]),
      callOf((sql) => sql`INSERT OR ROLLBACK INTO notes (text) VALUES ('first')`),
      call("add", "b"),
      callOf((sql) => {
        for (const text of ["INSERT INTO guarded VALUES (1)", "DELETE FROM notes"])
          expect(() => raw(sql, text)).toThrow("no");
      }),
      call("add", "c"),
    );
    expect(outcomes).toEqual([DONE, UNIQUE, DONE, { refusal: "no" }, DONE]);
    expect(log.read(texts)).toEqual(["first", "a", "b", "c"]);
  });

  it("is refused for the wrong use of a full-text index, which SQLite calls corruption", async () => {
    const { log, run } = await member();
    const unindex: Code = (sql) => void sql`INSERT INTO words (words, rowid, text) VALUES ('delete', 1, 'first')`;
    expect(run(unindex)).toEqual(refusal("malformed"));
    run((sql) => sql`INSERT INTO words (rowid, text) VALUES (1, 'other words')`);
    expect(run(unindex)).toEqual(DONE);
    const copy = await buffer(log.machine.snapshot());
    expect([copy.subarray(0, 15).toString(), log.machine.damage.value]).toEqual(["SQLite format 3", null]);
  });

  it("fails its member for an error that only this member may have, even if it catches the error", async () => {
    const { log, callOf } = await member();
    // The largest row id is the one way to a full disk that the rules leave.
    const overflow = callOf((sql) => expect(() => sql`INSERT INTO full VALUES (NULL)`).toThrow("full"));
    expect(() => log.apply(call("add", "a"), overflow)).toThrow("disk is full");
    expect(log.read(texts)).toEqual(["first"]);
  });

  it("leaves a database in which no query can write, begin a transaction, or read the clock", async () => {
    const { log } = await member();
    for (const [text, reason] of Object.entries({
      BEGIN: "a statement of a query can't begin with BEGIN",
      "DELETE FROM notes RETURNING id": "can't begin with DELETE",
      "WITH one AS (SELECT 1) DELETE FROM notes": "a query can't write",
      "SELECT unixepoch()": "unixepoch has no time in a query",
    }))
      expect(() => log.read((sql) => raw(sql, text))).toThrow(reason);
    log.run("add", "second");
    expect(log.read(texts)).toEqual(["first", "second"]);
  });

  it("is a transition with its outcome, as is a migration, but not a call without a name", async () => {
    const { log } = await member();
    const { notes } = recorded(log.machine.transitions.values);
    log.apply({ ...call("add", "tea"), user: "ann" }, call("add", "tea"), call(null));
    log.migrate("CREATE TABLE tags (name)");
    const added = { origin: "dispatch", action: ["add", "tea"], now: CLUSTER_TIME };
    expect(notes).toEqual([
      { ...added, id: "2:1", index: 2, user: "ann" },
      { ...added, id: "3:1", index: 3, ...UNIQUE },
      { id: "5:1", index: 5, origin: "migration", statements: [{ text: "CREATE TABLE tags (name)", values: [] }] },
    ]);
  });
});
