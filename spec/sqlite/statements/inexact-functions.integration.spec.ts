import type Database from "better-sqlite3";
import { d1Of } from "../../../lib/open/sqlite/index.js";
import { restoreBackup, saveBackup } from "../../../lib/ops/recovery/index.js";
import { WriteGuard } from "../../../lib/sqlite/statements/write-guard.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { execute } from "../databases.js";
import { clusters } from "../members.js";
import { expectRefusal } from "../refusals.js";

const TABLES = "CREATE TABLE t (n UNIQUE); CREATE VIRTUAL TABLE ln USING fts5(text)";
const INSERT = "INSERT INTO t VALUES (2)";
const POW = "INSERT INTO t VALUES (pow(2, 3))";
const IN_THE_SCHEMA = {
  "table defaulted": "CREATE TABLE defaulted (n DEFAULT (pow(2, 3)))",
  "table checked": "CREATE TABLE checked (n CHECK (exp(n) > 0))",
  "table computed": "CREATE TABLE computed (n, m AS (sin(n)) STORED)",
  "index i": "CREATE INDEX i ON t (n, log(n))",
  "trigger g": "CREATE TRIGGER g AFTER INSERT ON t BEGIN DELETE FROM t WHERE cos(n) > 1; END",
  "view v": "CREATE VIEW v AS SELECT power(n, 2) AS n FROM t",
};

const open = (...migrations: string[]) => openTestDatabases({ ids: ["a"], migrations, transactions: { execute } });

describe("SQLite's inexact functions", () => {
  const cluster = clusters();
  const { warnings } = cluster;
  afterEach(() => jest.restoreAllMocks());

  it("are refused in a write, and work in a statement that reads", async () => {
    await using test = await open(TABLES);
    const db = test.member("a");
    const ofOne = "exp ln log log2 log10 sin cos tan asin acos atan sinh cosh tanh asinh acosh atanh".split(" ");
    for (const call of [...ofOne.map((name) => `${name}(1)`), "pow(2, 3)", "power(2, 3)", "atan2(1, 2)"]) {
      const reason = new RegExp(`${call.split("(")[0]}\\(\\) may give other digits.*in JavaScript`);
      await expectRefusal(db.run("execute", `INSERT INTO t VALUES (${call})`), reason);
      expect(await db.run("execute", `SELECT ${call} IS NOT NULL AS n`)).toEqual([{ n: 1 }]);
    }
    expect(await db.read((sql) => sql`SELECT count(*), pow(2, 3) AS n FROM t`)).toEqual([{ "count(*)": 0, n: 8 }]);
  });

  it("are refused in an ORM's connection and in plain SQL, and a refusal that is caught writes nothing", async () => {
    await using test = await openTestDatabases({
      migrations: [TABLES],
      orm: (connection) => connection as unknown as Database.Database,
      transactions: {
        withOrm: ({ orm }) => orm.prepare(POW).run(),
        caught: ({ orm }) => {
          expect(() => orm.prepare(POW).run()).toThrow(TypeError);
          orm.prepare(INSERT).run();
        },
      },
    });
    const db = test.member("a");
    await expectRefusal(db.run("withOrm"), /pow\(\)/);
    await expectRefusal(d1Of(db).prepare(POW).run(), /pow\(\)/);
    await expectRefusal(d1Of(db).exec(`${INSERT}; ${POW}`), /pow\(\)/);
    await db.run("caught");
    for (const member of test.members) expect(await member.read((sql) => sql`SELECT n FROM t`)).toEqual([{ n: 2 }]);
  });

  it("are found wherever an expression may be", async () => {
    await using test = await open(TABLES);
    for (const text of [
      `UPDATE t SET n = 1 + "POW" /* ! */ (n, 2)`,
      "UPDATE t SET n = -[exp](n)",
      "DELETE FROM t WHERE n IS DISTINCT FROM exp(n)",
      "DELETE FROM t WHERE n BETWEEN 1 AND exp(n)",
      "UPDATE t SET n = CASE WHEN n THEN exp(n) END",
      "INSERT INTO t SELECT t.n FROM t JOIN t AS u ON exp(u.n) > 1",
      "INSERT INTO t SELECT n FROM t ORDER BY n, exp(n) LIMIT 1",
      "INSERT INTO t SELECT value FROM t, json_each(exp(n))",
      "INSERT INTO t SELECT a FROM (SELECT 1 IS DISTINCT FROM 2, (SELECT n FROM t), exp(1) AS a)",
      "WITH a AS (SELECT 1) INSERT INTO t VALUES (1) ON CONFLICT DO UPDATE SET n = exp(n)",
      "DELETE FROM t RETURNING n, exp(n)",
      "INSERT INTO t SELECT bm25(ln) FROM ln('word')",
    ])
      await expectRefusal(test.member("a").run("execute", text), /may give other digits/);
  });

  it("are not confused with exact functions, names, strings or comments", async () => {
    const names = `
      CREATE TABLE IF NOT EXISTS log (exp PRIMARY KEY, power DECIMAL(10, 2), sin DEFAULT 'sin(1)');
      CREATE TABLE "power" (log REFERENCES log (exp));
      CREATE UNIQUE INDEX pow ON log (power, exp);
      CREATE VIEW exp (n) AS SELECT exp FROM log;
      CREATE TRIGGER cos AFTER INSERT ON power BEGIN INSERT INTO log (exp) VALUES (new.log); END`;
    await using test = await open(TABLES, names);
    for (const text of [
      "INSERT INTO t VALUES (sqrt(2) + floor(1.5) + ceil(1.5) + trunc(1.5) + mod(7, 2) + radians(degrees(pi())))",
      "INSERT INTO log (exp, power) VALUES ('pow(2, 3)', 1) -- , pow(2, 3)",
      "INSERT INTO main.log(exp) /* = exp(1) */ VALUES (1)",
      "INSERT INTO t AS log (n) VALUES (1)",
      "UPDATE log SET power = (exp), (sin) = (power) WHERE exp IN (1)",
      "WITH pow(n) AS (SELECT 3), tan(n) AS (SELECT n FROM pow) INSERT INTO t SELECT n FROM tan",
      "INSERT INTO t SELECT n FROM ln('a') AS a, t, ln('b') AS b JOIN ln('c') AS c",
    ])
      await test.member("a").run("execute", text);
    expect(await test.member("a").read((sql) => sql`SELECT count(*) AS n FROM t`)).toEqual([{ n: 3 }]);
    expect(warnings).toEqual([]);
  });

  it("still apply in a write that an earlier release has logged", async () => {
    await using test = await openTestDatabases({ migrations: [TABLES], transactions: { execute } });
    await test.member("a").migrate(1);
    await test.stop("c");
    const admitsAll = jest.spyOn(WriteGuard.prototype, "admit").mockReturnValue(() => undefined);
    await test.member("a").run("execute", POW);
    admitsAll.mockRestore();
    const c = await test.restart("c");
    expect(await c.read((sql) => sql`SELECT n FROM t`)).toEqual([{ n: 8 }]);
    await expectRefusal(c.run("execute", POW), /pow\(\)/);
  });

  it("are refused in each migration of a database that is in use", async () => {
    await using test = await open(TABLES);
    await test.member("a").run("execute", INSERT);
    for (const text of [POW, "ALTER TABLE t ADD m AS (exp(n))", ...Object.values(IN_THE_SCHEMA)]) {
      const db = await test.restart("a", { migrations: [TABLES, text, ""] });
      await expectRefusal(db.migrate(2), /migration 2 has changed nothing: .* in JavaScript, or in a query\. Correct/);
    }
    const db = await test.restart("a", { migrations: [TABLES, "UPDATE t SET n = sqrt(n * 8)"] });
    expect(await db.read((sql) => sql`SELECT n FROM t`)).toEqual([{ n: 4 }]);
  });

  it("are refused in the last migration of a new cluster, and only warned of once another follows", async () => {
    await using test = await open(TABLES);
    const refusing = await test.restart("a", { migrations: [TABLES, POW] });
    await expectRefusal(refusing.migrate(2), /has shipped, keep it, and append another/);
    const db = await test.restart("a", { migrations: [TABLES, POW, ""] });
    expect(await db.read((sql) => sql`SELECT n FROM t`)).toEqual([{ n: 8 }]);
    expect(warnings).toContainEqual(expect.stringMatching(/^RXRAFT_SQL_HAZARD: after migration 2, pow\(\)/));
  });

  it("are only warned of in the migrations that a restored cluster repeats", async () => {
    const [source, members] = [await cluster("old"), await cluster("a")];
    const old = await source.open("old", { migrations: [TABLES], transactions: { execute } });
    await old.run("execute", INSERT);
    const file = `${source.nodeOf("old").dataDir}.backup`;
    await saveBackup(old, file);
    await restoreBackup(file, { id: "a", peers: members.peers, dataDir: members.nodeOf("a").dataDir });
    await (await members.open("a", { migrations: [TABLES, POW], transactions: { execute } })).migrate(2);
    await members.stop("a");
    expect(warnings).toContainEqual(expect.stringMatching(/^RXRAFT_SQL_HAZARD: after migration 2, pow\(\)/));
  });

  it("keep working in a schema that has them, which each start warns of", async () => {
    await using test = await open(TABLES, Object.values(IN_THE_SCHEMA).join(";"), "");
    await test.member("a").run("execute", INSERT);
    warnings.length = 0;
    const db = await test.restart("a");
    for (const text of [
      "INSERT INTO defaulted DEFAULT VALUES",
      "INSERT INTO checked VALUES (1)",
      "INSERT INTO computed VALUES (1)",
      "INSERT INTO t SELECT n FROM v",
    ])
      await db.run("execute", text);
    expect(await db.read((sql) => sql`SELECT n FROM t UNION SELECT n FROM defaulted`)).toEqual(
      [2, 4, 8].map((n) => ({ n })),
    );
    expect(warnings.map((warning) => warning.split(",")[0])).toEqual(
      Object.keys(IN_THE_SCHEMA).map((name) => `RXRAFT_SQL_HAZARD: in the ${name}`),
    );
  });
});
