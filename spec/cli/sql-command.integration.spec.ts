import { once } from "node:events";
import { readdirSync, writeFileSync } from "node:fs";
import { createServer, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { firstValueFrom } from "rxjs";
import { TrialTimeoutError } from "../../lib/base/caller-limit.js";
import type { ClientFlags } from "../../lib/cli/client-command.js";
import { EXIT } from "../../lib/cli/terminal.js";
import { ConfigError } from "../../lib/index.js";
import { d1Of } from "../../lib/open/sqlite/index.js";
import { opsHandler, type OpsOptions } from "../../lib/ops/http/index.js";
import type { SqlAnswer } from "../../lib/ops/http/sql-route.js";
import { Trial } from "../../lib/sqlite/writing/trial/trial.js";
import { openTestDatabases } from "../../lib/testing/index.js";
import { NOTES, texts } from "../sqlite/databases.js";
import { scratchDirectories } from "../sqlite/support.js";
import { ClientFixture } from "../support/client-fixture.js";

const ENDLESS = "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)";

describe("rxraft sql", () => {
  const emptyDirectory = scratchDirectories();
  const open = () => openTestDatabases({ migrations: [NOTES] });
  const servers: Server[] = [];
  let cluster: Awaited<ReturnType<typeof open>>;
  let command: ClientFixture;
  let endpoints: string[];

  const handlerOf = (options: OpsOptions, id = "a") =>
    opsHandler(cluster.member(id), { authorize: () => "admin", ...options });
  const listen = async (handler: RequestListener) => {
    const server = createServer(handler).listen(0, "127.0.0.1");
    servers.push(server);
    await once(server, "listening");
    return `127.0.0.1:${(server.address() as AddressInfo).port}`;
  };
  const serve = async (options: OpsOptions) => (endpoints = [await listen(handlerOf(options))]);
  const sql = (text: string | null, flags?: ClientFlags) =>
    command.run("sql", text === null ? [] : [text], endpoints, flags);
  const json = async (text: string, flags?: ClientFlags) =>
    JSON.parse((await sql(text, { ...flags, json: true })).out) as SqlAnswer;
  const rows = (id = "b") => cluster.member(id).read(texts);
  const failed = (message: string | RegExp, code: number = EXIT.failed) => ({
    code,
    out: "",
    error: expect.stringMatching(message),
  });

  beforeAll(async () => (cluster = await open()));
  beforeEach(async () => {
    command = new ClientFixture();
    await d1Of(cluster.member("a")).exec("DELETE FROM notes; INSERT INTO notes (text) VALUES ('milk'), ('tea')");
    await serve({ sql: "write" });
  });
  afterEach(() => {
    jest.restoreAllMocks();
    command.close();
    for (const server of servers.splice(0)) server.close().closeAllConnections();
  });
  afterAll(() => cluster.close());

  it("refuses text that is nested beyond SQLite's limit at that depth, and runs text below it", async () => {
    await serve({ sql: "write" });
    const nested = (depth: number) => `SELECT ${"(".repeat(depth)}1${")".repeat(depth)}`;
    // If the rest were split, the number of its statements would be refused first.
    const script = `${nested(100_000)}${"; SELECT 1".repeat(10_000)}`;
    expect(await sql(script)).toMatchObject(failed("at character 2508, the SQL is nested more than 2500 levels"));
    expect((await json(nested(2_400))).results).toMatchObject([{ rows: [[1]] }]);
  });

  it("prints a table for each statement", async () => {
    expect(await sql("SELECT * FROM notes; SELECT text FROM notes WHERE 0")).toMatchObject({
      code: EXIT.ok,
      out: "id  text\n1   milk\n2   tea\n(2 rows)\n\ntext\n(0 rows)\n",
    });
  });

  it("says how to allow more time after a slow write was rolled back, and asks no other member", async () => {
    endpoints.push(await listen(handlerOf({ sql: "write" }, "b")));
    const trials = jest.spyOn(Trial.prototype, "batch").mockImplementation(() => {
      throw new TrialTimeoutError(4_200, 4_000);
    });
    expect(await sql("DELETE FROM notes", { write: true })).toMatchObject(
      failed(/ran for 4200 ms.*nothing was changed.*--timeout-s.*parent tables first/),
    );
    expect(trials).toHaveBeenCalledTimes(1);
  });

  it("says why an export may be slow, and only an export", async () => {
    jest.spyOn(Trial.prototype, "batch").mockImplementation(() => {
      throw new TrialTimeoutError(4_200, 4_000);
    });
    expect(
      await sql("INSERT INTO notes VALUES (8, 'a'); INSERT INTO notes VALUES (9, 'b')", { write: true }),
    ).toMatchObject(failed(/ran for 4200 ms.*children come before their parents.*add the index.*rxraft import/));
    expect(await sql("DELETE FROM notes", { write: true })).toMatchObject(failed(/parent tables first\)$/));
  });

  it.each([
    "SELECT text, id, id FROM notes ORDER BY text DESC -- the end",
    "SELECT max(id), text FROM notes /* the end",
    "SELECT id FROM notes UNION ALL SELECT '01' UNION ALL SELECT 1.5 ORDER BY 1 DESC",
    "SELECT CAST(id AS TEXT) FROM notes UNION ALL SELECT 7",
    "SELECT CAST(id AS REAL) FROM notes UNION SELECT '7'",
    "VALUES (1, 'a'), ('2', NULL)",
    "WITH notes(c0) AS (SELECT 5) SELECT *, row_number() OVER () FROM notes",
    "UPDATE notes SET id = id RETURNING *, substr(text, 1, 2) AS short, /* all */ *, id n -- the end",
    "UPDATE notes SET id = id RETURNING (SELECT id FROM notes ORDER BY 1 LIMIT 1), text ORDER BY id DESC LIMIT 1",
  ])("gives the same rows as a binding, although it measures them: %s", async (text) => {
    const [columns, ...rows] = await d1Of(cluster.member("a")).prepare(text).raw({ columnNames: true });
    expect((await json(text, { write: true })).results).toMatchObject([{ columns, rows, hasMore: false }]);
  });

  it("does not round a large integer below a REAL in a union", async () => {
    const { results } = await json("SELECT real FROM (SELECT CAST(1 AS REAL) real) UNION ALL SELECT 9007199254740993");
    expect(results[0]?.rows).toEqual([[1], [{ number: "9007199254740993" }]]);
  });

  it.each([
    "UPDATE notes SET text = hex(randomblob(8)) RETURNING text, hex(random())",
    "WITH r AS NOT MATERIALIZED (SELECT random()) UPDATE notes SET text = hex(random()) RETURNING text, (SELECT * FROM r)",
  ])("returns the random values that every member has written: %s", async (update) => {
    const { results } = await json(update, { write: true });
    expect(results[0]?.rows.map(([text]) => text)).toEqual(await rows());
  });

  it("prints every kind of value without loss", async () => {
    const select = "SELECT NULL a, x'00ff' a, 9007199254740993 b, 1e999 c, '7' d";
    expect((await sql(select)).out).toContain("NULL  x'00ff'  9007199254740993  Infinity  7");
    const row = [null, { blob: "00ff" }, { number: "9007199254740993" }, { number: "Infinity" }, "7"];
    expect((await json(select)).results).toEqual([
      { changes: 0, columns: ["a", "a", "b", "c", "d"], rows: [row], hasMore: false },
    ]);
  });

  it("lets no value, column or error command the terminal", async () => {
    const text = "\u001b[2J\u009b\u202e\nforged";
    const select = `SELECT '${text}' AS "${text}"`;
    for (const { out, error } of [
      await sql(select),
      await sql(select, { json: true }),
      await sql(`SELECT * FROM "${text}"`),
    ]) {
      expect(error ?? out).toContain("\\u001b[2J\\u009b\\u202e\\nforged");
      expect(error ?? out).not.toContain("\u001b");
    }
  });

  it("only counts the rows without --write, and changes them with it", async () => {
    const next = firstValueFrom(cluster.member("a").transitions);
    expect((await sql("DELETE FROM notes; SELECT count(*) n FROM notes")).out).toMatch(
      /^n\n0\n[^]*2 rows would change.*--write/,
    );
    expect([await rows("a"), await rows("b")].join()).toBe("milk,tea,milk,tea");
    expect((await sql("UPDATE notes SET text = 'oil' WHERE id = 1", { write: true })).out).toBe(
      "Changed 1 row, not counting triggers and cascades.\n",
    );
    expect(await rows()).toEqual(["oil", "tea"]);
    expect(await next).toMatchObject({ statements: [{ changes: 1 }] });
  });

  it("shows in the transitions", async () => {
    await serve({ sql: "write", inspect: true });
    await sql("DELETE FROM notes", { write: true });
    const { out } = await command.run("transitions", ["plain", "sql"], endpoints, { since: "start", count: 1 });
    expect(out).toMatch(/plain SQL\n {4}DELETE FROM notes\n$/);
  });

  it.each([true, false])("changes nothing if a statement fails, and names it (--write: %s)", async (write) => {
    expect(await sql("DELETE FROM notes; SELECT nope", { write })).toMatchObject(failed("statement 2: no such column"));
    expect(await sql("DELETE FROM notes; DROP TABLE notes", { write })).toMatchObject(
      failed("statement 2: .*migration"),
    );
    expect(await sql("BEGIN; DELETE FROM notes; ROLLBACK", { write })).toMatchObject(failed("BEGIN is not allowed"));
    expect(await sql("UPDATE OR ROLLBACK notes SET id = 1", { write })).toMatchObject(failed("UNIQUE"));
    expect(await rows("a")).toEqual(["milk", "tea"]);
  });

  it.each([
    ["UTF-8 with a byte order mark", "\ufeff", "\r\n", "utf8"],
    ["UTF-16", "\ufeff", "\r\n", "utf16le"],
    ["lone carriage returns", "", "\r", "utf8"],
  ] as const)(
    "reads %s from a file and from the input, and keeps texts as they are",
    async (_, mark, end, encoding) => {
      const lines = [
        `${mark}BEGIN;`,
        "UPDATE notes SET text = text || 'ü\r\n;' -- it's one row",
        "WHERE id = 1;",
        "COMMIT;",
      ];
      const file = join(emptyDirectory(), "fix.sql");
      writeFileSync(file, (command.input = Buffer.from(lines.join(end), encoding)));
      await sql(null, { file, write: true });
      await sql(null, { write: true });
      expect(await rows()).toEqual(["milkü\r\n;ü\r\n;", "tea"]);
    },
  );

  it("refuses input that is ambiguous, empty or too large", async () => {
    command.input = Buffer.from("SELECT 'ü'", "latin1");
    expect(await sql(null)).toMatchObject(failed("save it as UTF-8", EXIT.usage));
    command.input = Buffer.from("SELECT 1", "utf16le");
    expect(await sql(null)).toMatchObject(failed("UTF-16 with a byte order mark", EXIT.usage));
    expect(await sql("SELECT 1", { file: "a.sql" })).toMatchObject(failed("not both", EXIT.usage));
    expect(await sql("fix.sql")).toMatchObject(failed("--file", EXIT.usage));
    expect(await sql("; -- nothing")).toMatchObject(failed("no statement", EXIT.usage));
    expect(await sql(" ".repeat(4 << 20))).toMatchObject(failed("more than 4 MiB", EXIT.usage));
    expect(await sql("SELECT 1;".repeat(10_001))).toMatchObject(failed("more than 10000 statements"));
  });

  it("bounds the rows, the bytes and the width of an answer, and says so", async () => {
    expect(await sql(`${ENDLESS} SELECT i FROM n`)).toMatchObject({
      out: expect.stringContaining("(100 rows, and more)"),
      notes: [expect.stringContaining("--limit")],
    });
    const large = await sql(`${ENDLESS} SELECT hex(zeroblob(500000)) FROM n`);
    expect(large.out).toMatch(/^.*\n(0{500}…\n){4}\(4 rows, and more\)\n$/);
    expect((await sql("SELECT zeroblob(5000000); SELECT 1")).out).toContain("statement 2 are left out");
    expect((await sql("VALUES (hex(zeroblob(200)), 1), (2, 3)")).out).toMatch(/^2 {61}3$/m);
    expect(large.notes).toEqual([expect.stringContaining("4 MiB"), expect.stringContaining("--json")]);
    expect(await json("DELETE FROM notes RETURNING id", { write: true, limit: 1 })).toMatchObject({
      outcome: "written",
      changes: 2,
      results: [{ rows: [[1]], hasMore: true }],
    });
    expect(await rows()).toEqual([]);
  });

  it("reaches no other file", async () => {
    const directory = emptyDirectory();
    const path = `'${join(directory, "other")}'`;
    for (const text of [
      `ATTACH ${path} AS x`,
      `VACUUM INTO ${path}`,
      `SELECT load_extension(${path})`,
      `SELECT writefile(${path}, 1)`,
      `PRAGMA temp_store_directory = ${path}`,
    ])
      expect(await sql(text, { write: true })).toMatchObject(
        failed(/can't begin|not authorized|no such function|manages/),
      );
    expect(readdirSync(directory)).toEqual([]);
  });

  it("needs the option and the role admin, and only reads with `sql: 'read'`", async () => {
    for (const options of [{}, { inspect: true }]) {
      await serve(options);
      expect(await sql("SELECT 1")).toMatchObject(failed("the option `sql: 'read'`"));
    }
    for (const role of ["read", "write"] as const) {
      await serve({ sql: "write", authorize: () => role });
      expect(await sql("SELECT 1")).toMatchObject(failed("403"));
    }
    const onAccess = jest.fn();
    await serve({ sql: "read", onAccess });
    expect(await json("SELECT 1")).toMatchObject({ outcome: "read" });
    expect(onAccess.mock.calls).toMatchObject([[{ resource: "/sql", denial: null }]]);
    for (const write of [true, false])
      expect(await sql("SELECT 1; WITH a AS (SELECT 1) DELETE FROM notes", { write })).toMatchObject(
        failed("403.*sql: 'write'"),
      );
    expect(await rows()).toEqual(["milk", "tea"]);
  });

  it("checks the option, and the body of a request", async () => {
    const db = cluster.member("a");
    expect(() => handlerOf({ sql: true as never })).toThrow(ConfigError);
    expect(() => opsHandler(db, { sql: "read" })).toThrow(ConfigError);
    expect(() => opsHandler(db.node, { sql: "read", authorize: () => "admin" })).toThrow(ConfigError);
    for (const wrong of [
      { sql: 1 },
      { write: "false" },
      { limit: 0 },
      { key: "" },
      { timeoutMs: 0 },
      { limit: 10_001 },
      { values: [] },
    ]) {
      const body = JSON.stringify({ sql: "SELECT 1", ...wrong });
      expect((await fetch(`http://${endpoints[0]}/sql`, { method: "POST", body })).status).toBe(400);
    }
  });

  it("asks no other member after a lost answer, and says whether rows may have changed", async () => {
    endpoints.unshift(
      await listen((request, response) => (request.method === "GET" ? response.end() : response.destroy())),
    );
    expect(await sql("SELECT 1")).toMatchObject(failed("nothing was changed"));
    expect(await sql("DELETE FROM notes", { write: true })).toMatchObject(
      failed("may still do so", EXIT.indeterminate),
    );
    expect(await sql("INSERT INTO notes VALUES (8, 'a')", { write: true })).toMatchObject(
      failed(/a longer --timeout-s\. An export takes quadratic time.*rxraft import/, EXIT.indeterminate),
    );
    expect(await rows()).toEqual(["milk", "tea"]);
  });

  it("names a key after a lost answer, with which the repeated write takes effect once, on any member", async () => {
    const [direct, handler] = [endpoints, handlerOf({ sql: "write" }, "b")];
    const losing: RequestListener = (request, response) => {
      if (request.method === "POST") response.end = () => response.destroy();
      handler(request, response);
    };
    const insert = "INSERT INTO notes (text) VALUES ('oil')";
    endpoints = [await listen(losing)];
    const [, key = ""] = /--key (\S+)/.exec((await sql(insert, { write: true })).error ?? "") ?? [];
    expect(await rows()).toEqual(["milk", "tea", "oil"]);
    endpoints = direct;
    expect(await json(insert, { write: true, key })).toMatchObject({ outcome: "written", changes: 1 });
    expect(await sql("DELETE FROM notes", { write: true, key })).toMatchObject(failed("other statements"));
    expect(await rows()).toEqual(["milk", "tea", "oil"]);

    const large = () => sql(`${insert} RETURNING zeroblob(9000)`, { write: true, key: `${key} again` });
    expect([await large(), await large()]).toMatchObject([{ code: EXIT.ok }, failed("have taken effect")]);
    expect(await rows()).toHaveLength(4);
  });

  it("passes over a member that is cut off", async () => {
    endpoints.unshift(await listen(handlerOf({ sql: "write", limits: { callTimeoutMs: 20 } }, "c")));
    cluster.partition("c");
    const answer = await json("DELETE FROM notes", { write: true }).finally(() => cluster.heal());
    expect(answer).toMatchObject({ node: "a", changes: 2 });
  });
});
