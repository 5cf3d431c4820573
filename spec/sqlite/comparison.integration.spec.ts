import { firstValueFrom } from "rxjs";
import { ofType } from "../../lib/index.js";
import type { Sql } from "../../lib/open/sqlite/index.js";
import { defined } from "../support/defined.js";
import { long } from "../support/long.js";
import { clusters, type Context, type Options, until } from "./members.js";
import { describeWithSqlite } from "./support.js";

const count = (rows: number) => `WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ${rows})`;
const SCHEMA = `
  CREATE TABLE accounts (id INTEGER PRIMARY KEY, cents INTEGER, picture BLOB);
  CREATE TABLE "odd name" (rowid TEXT, "__proto__"); INSERT INTO "odd name" VALUES ('x', 1 << 62);
  CREATE TABLE seats (hall TEXT, seat INTEGER, guest TEXT, PRIMARY KEY (hall, seat)) WITHOUT ROWID;
  CREATE TABLE users (name TEXT PRIMARY KEY, seen); INSERT INTO users VALUES ('ann', 1), ('bob', 1);
  CREATE VIRTUAL TABLE words USING fts5(text); INSERT INTO words VALUES ('one');
  ${count(1_500)} INSERT INTO accounts SELECT i, i, iif(i = 1, zeroblob(1000), NULL) FROM n;
  ${count(1_500)} INSERT INTO seats SELECT 'hall', i, NULL FROM n`;

describeWithSqlite("the members of a SQLite store", () => {
  const cluster = clusters();

  /** Only c runs the statement, like a transaction that depends on its machine. */
  async function slip(text: string, node: Partial<Options["node"]> = {}, schema = SCHEMA) {
    const members = await cluster("a", "b", "c");
    const run = (sql: Sql) => void sql(Object.assign([text], { raw: [text] }));
    const [a] = await Promise.all(
      ["a", "b", "c"].map((id) => {
        const transactions = { slip: ({ sql }: Context) => (id === "c" ? run(sql) : undefined) };
        return members.open(id, { migrations: [schema], transactions }, node);
      }),
    );
    const db = defined(a);
    const difference = firstValueFrom(db.events.pipe(ofType("StatesDiffer")), { defaultValue: null });
    return { db, difference, index: (await db.dispatch(["slip"])).index };
  }

  long(
    it.each([
      ["UPDATE accounts SET cents = 0 WHERE id = 700", "state.accounts.700.cents"],
      ["UPDATE accounts SET picture = zeroblob(999) || x'01' WHERE id = 1", "state.accounts.1.picture"],
      ["DELETE FROM accounts WHERE id = 700", "state.accounts.700"],
      ["UPDATE users SET seen = 2 WHERE name = 'bob'", "state.users.bob.seen"],
      ["UPDATE seats SET guest = 'x' WHERE seat = 900", 'state.seats["[\\"hall\\",\\"900\\"]"].guest'],
      ['UPDATE "odd name" SET "__proto__" = "__proto__" + 1', 'state["odd name"].1.__proto__'],
    ]),
  )("name the table, the row and the column after %s", async (text, path) => {
    expect(await (await slip(text)).difference).toMatchObject({ path, groups: expect.arrayContaining([["c"]]) });
    expect(cluster.warnings[0]).toMatch("RXRAFT_STATES_DIFFER");
  });

  it("look at the newest rows on every page, so they name these before an older difference", async () => {
    const schema = `CREATE TABLE log (id INTEGER PRIMARY KEY, n); ${count(20_000)} INSERT INTO log SELECT i, 0 FROM n`;
    const { difference } = await slip("UPDATE log SET n = 1 WHERE id IN (19000, 20000)", {}, schema);
    expect(await difference).toMatchObject({ path: "state.log.20000.n" });
  });

  long(it)("are equal if they differ only in an ignored column", async () => {
    const { db, index } = await slip("UPDATE users SET seen = 2", { compare: { ignore: ["state.users.*.seen"] } });
    const { comparison } = await until(db, (now) => (now.comparison?.equalIndex ?? 0) >= index);
    expect([comparison?.verdict, cluster.warnings]).toEqual(["equal", []]);
  });
});
