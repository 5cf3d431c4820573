import { openTestDatabases } from "../../../lib/testing/index.js";
import { execute } from "../databases.js";
import { expectRefusal } from "../refusals.js";
import { clusters } from "../members.js";

const FIRST = "CREATE TABLE t (n)";
const CLEAN = "-- customers\nCREATE TABLE customers (\n  name TEXT,\n  city TEXT DEFAULT 'Ulm'\n);\n";
const INDENTED = CLEAN.replaceAll("  ", "\u00a0\u00a0");
const COLUMNS = "SELECT group_concat(name) AS names FROM pragma_table_info('customers')";

const open = () => openTestDatabases({ ids: ["a"], migrations: [FIRST], transactions: { execute } });

async function released(text: string) {
  const test = await open();
  await test.member("a").run("execute", "INSERT INTO t VALUES (1)");
  await test.restart("a", { migrations: [FIRST, text, ""] });
  return test;
}

describe("a migration that was pasted, or saved on another system", () => {
  const { warnings } = clusters();

  it.each([
    ["no-break spaces", INDENTED, /line 3 .*U\+00A0/],
    ["no-break spaces that SQLite fails at", CLEAN.replaceAll(" ", "\u00a0"), /line 2 .*U\+00A0/],
    ["ideographic spaces", CLEAN.replaceAll("  ", "\u3000"), /line 3 .*U\+3000/],
    ["a space without a width", CLEAN.replace("city", "city\u200b"), /line 4 .*U\+200B/],
    ["the colours of a terminal", CLEAN.replace("name", "\x1b[1mname"), /line 3 .*U\+001B/],
    ["curly quotes", CLEAN.replace("'Ulm'", "‘Ulm’"), /line 4 .*U\+2018/],
    ["a dash in place of --", CLEAN.replace("TEXT,", "TEXT, — in full"), /line 3 .*U\+2014/],
    ["lone carriage returns", CLEAN.replaceAll("\n", "\r"), /comment in line 1 hides the SQL.*carriage return/],
    [
      "one lone carriage return",
      CLEAN.replace("  city", "  -- where\r  city").replace(",", ", zip\n,"),
      /comment in line 5/,
    ],
  ])("is refused with %s, and says where", async (_, text, reason) => {
    await using test = await released(text);
    await expectRefusal(test.member("a").migrate(2), reason);
  });

  it.each([
    ["CRLF and a byte-order mark", `\ufeff${CLEAN.replaceAll("\n", "\r\n")}`],
    ["CRLF that was converted twice", CLEAN.replaceAll("\n", "\r\r\n")],
    [
      "carriage returns that hide no SQL",
      `-- one\r-- two\n/* three\r */${CLEAN.slice(13).replaceAll("\n", "\r")}-- end\r`,
    ],
    ["such characters in comments and texts", `-- “a”\u00a0— b\n${CLEAN.replace("Ulm", "‘Ulm’\u00a0--\rx")}`],
    ["such characters in a quoted name", `${CLEAN} CREATE TABLE größen ("a\u00a0b", [“c”], 名前)`],
  ])("is applied with %s", async (_, text) => {
    await using test = await released(text);
    expect(await test.member("a").run("execute", COLUMNS)).toEqual([{ names: "name,city" }]);
    expect(warnings).toEqual([]);
  });

  it("is refused as the last of a new cluster, and only warned of once another follows, which can mend it", async () => {
    await using test = await open();
    const refusing = await test.restart("a", { migrations: [FIRST, INDENTED] });
    await expectRefusal(refusing.migrate(2), /U\+00A0.*append another/);
    const mend = ["name", "city"].map((name) => `ALTER TABLE customers RENAME "\u00a0\u00a0${name}" TO ${name}`);
    const db = await test.restart("a", { migrations: [FIRST, INDENTED, mend.join(";")] });
    expect(await db.run("execute", COLUMNS)).toEqual([{ names: "name,city" }]);
    expect(warnings).toContainEqual(expect.stringMatching(/^RXRAFT_SQL_HAZARD: after migration 2, line 3/));
  });
});
