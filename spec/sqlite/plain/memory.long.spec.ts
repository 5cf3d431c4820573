import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { EXIT } from "../../../lib/cli/terminal.js";
import { Child } from "../../support/child.js";
import { ask } from "../../support/http-request.js";
import { reservePorts } from "../../support/ports.js";
import { bundle } from "../bundle.js";
import { builtPackage, scratchDirectories } from "../support.js";

const HEAP = "--max-old-space-size=160";

/** Nearly fills a request. */
const filled = (unit: string) => unit.repeat(4_100_000 / unit.length);
const listOf = (count: number, item: string) => Array<string>(count).fill(item).join();
const numbers = (count: number) => `WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ${count})`;
const LEFT_OUT = "rows are left out";

describe("plain SQL in a heap of 160 MB", () => {
  const [built, emptyDirectory] = [builtPackage(), scratchDirectories()];
  let script: string;
  let member: Child;
  let url: string;

  const d1 = (query: Record<string, string>) => ask(`${url}/d1?${new URLSearchParams(query).toString()}`);
  const expectAlive = async () => expect(await d1({ sql: "DELETE FROM t" })).toContain("0 rows");

  beforeAll(async () => (script = await bundle(join(__dirname, "small-member.ts"), built(), built())));
  beforeEach(async () => {
    member = new Child(process.execPath, [HEAP, script, emptyDirectory(), String(await reservePorts(1))]);
    await member.printed(1);
    url = String(member.lines[0]);
    await expectAlive();
  });
  afterEach(() => member.kill());

  it.each<[string, () => string, number, string]>([
    ["a million rows", () => `INSERT INTO t VALUES ${filled("(1),")}(1)`, EXIT.ok, "Changed 1,025,001 rows"],
    [
      "a long list behind WITH and a virtual table",
      () => `WITH x AS (SELECT 1 FROM json_each('[1]') WHERE 1 IN (${filled("1,")}1)) INSERT INTO t SELECT * FROM x`,
      EXIT.ok,
      "Changed 1 row",
    ],
    ["a text full of quotes", () => `INSERT INTO t VALUES ('${filled("''")}')`, EXIT.ok, "Changed 1 row"],
    ["comments without an end", () => `SELECT 1 AS a ${filled("/* ")}`, EXIT.ok, "(1 row)"],
    ["brackets without an end", () => `SELECT ${filled("[")}`, EXIT.failed, "unrecognized token"],
    ["a million statements", () => filled("ab;"), EXIT.failed, "more than 10000 statements"],
    ["a long pragma", () => `PRAGMA table_info(${filled("a,")}`, EXIT.failed, "too long"],
    [
      "parentheses without an end",
      () => `PRAGMA table_info${filled("(")}`,
      EXIT.failed,
      "nested more than 2500 levels",
    ],
    ["a text of 200 MB", () => "SELECT hex(zeroblob(1e8))", EXIT.ok, LEFT_OUT],
    ["a row of 240 MB", () => `SELECT ${listOf(2_000, "hex(zeroblob(6e4))")}`, EXIT.ok, LEFT_OUT],
    [
      "a returned row of 240 MB",
      () => `INSERT INTO t VALUES (1) RETURNING ${listOf(200, "hex(zeroblob(6e5)) AS x")}`,
      EXIT.failed,
      "return fewer columns",
    ],
    [
      "returned rows that are only too large for the answer",
      () => "INSERT INTO t VALUES (1), (2), (3), (4) RETURNING '€' || hex(zeroblob(13e6))",
      EXIT.ok,
      "Changed 4 rows",
    ],
    ["empty blobs", () => `DELETE FROM t; ${numbers(1e4)} SELECT ${listOf(60, "x''")} FROM n`, EXIT.ok, LEFT_OUT],
    ["large integers", () => `${numbers(1e4)} SELECT ${listOf(60, "(1 << 60) + i")} FROM n`, EXIT.ok, LEFT_OUT],
    ["control characters", () => "DELETE FROM t; SELECT '€' || printf('%.*c', 4190000, char(1))", EXIT.ok, "are cut"],
    ["an error of 60 MB", () => "INSERT INTO t SELECT json_extract('0', hex(zeroblob(3e7)))", EXIT.failed, "JSON path"],
  ])("rxraft sql and its member survive %s", async (_name, sqlOf, code, said) => {
    const file = join(emptyDirectory(), "input.sql");
    writeFileSync(file, sqlOf());
    const args = ["sql", "--write", "--file", file, "--limit", "10000", "--timeout-s", "600", "--endpoint", url];
    const end = await new Child(process.execPath, [HEAP, join(built(), "cli/main.js"), ...args]).ended;
    expect([end.code, `${end.lines.at(-1)} ${end.stderr}`]).toEqual([code, expect.stringContaining(said)]);
    await expectAlive();
  });

  it("keeps no script in memory for the sake of one short statement", async () => {
    for (let i = 0; i < 60; i += 1) {
      const body = JSON.stringify({ sql: `SELECT ${i} AS number_of_script; --${filled("x")}`, timeoutMs: 600_000 });
      const headers = { "content-type": "application/json" };
      expect(await ask(`${url}/sql`, { method: "POST", headers, body })).toMatch(/^200/);
    }
  });

  it.each<[string, (size: number) => Record<string, string>, number, number]>([
    ["a bound string", (size) => ({ sql: "INSERT INTO t VALUES (?)", length: String(size) }), 4e7, 6e7],
    ["a blob", (size) => ({ sql: `SELECT zeroblob(${size})` }), 1e7, 3e7],
    ["short rows", (size) => ({ sql: `${numbers(size)} SELECT i FROM n` }), 6e5, 2e6],
    ["long rows", (size) => ({ sql: `${numbers(size)} SELECT i, hex(zeroblob(500)) FROM n` }), 1e5, 1e6],
    ["rows beyond Latin-1", (size) => ({ sql: `${numbers(size)} SELECT '€' || hex(zeroblob(500)) FROM n` }), 5e4, 1e6],
    [
      "a bound string that is cut",
      (size) => ({ sql: "INSERT INTO t VALUES (?)", length: String(size), cut: "" }),
      1.5e7,
      4e7,
    ],
    ["returned rows", (size) => ({ sql: `${numbers(size)} INSERT INTO t SELECT i FROM n RETURNING a` }), 3e5, 2e6],
  ])("a binding refuses %s only if the heap is too small", async (_name, queryOf, fitting, tooLarge) => {
    expect(await d1(queryOf(tooLarge))).toMatch(/TransactionRefusedError: .*don't fit into this member's heap/);
    expect(await d1({ sql: "SELECT 1 FROM t" })).toMatch(/\b0 rows/);
    expect(await d1(queryOf(fitting))).toMatch(/\d rows/);
    await expectAlive();
  });
});
