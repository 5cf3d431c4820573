import Database from "better-sqlite3";
import { firstValueFrom } from "rxjs";
import { ofType } from "../../lib/index.js";
import { long } from "../support/long.js";
import { clusters, type Options, until } from "./members.js";

const count = (rows: number) => `WITH RECURSIVE n(i) AS (VALUES (1) UNION ALL SELECT i + 1 FROM n WHERE i < ${rows})`;
const SCHEMA = `
  CREATE TABLE accounts (id INTEGER PRIMARY KEY, cents INTEGER, picture BLOB);
  CREATE TABLE "odd name" (rowid TEXT, "__proto__"); INSERT INTO "odd name" VALUES ('x', 1 << 62);
  CREATE TABLE seats (hall TEXT, seat INTEGER, guest TEXT, PRIMARY KEY (hall, seat)) WITHOUT ROWID;
  CREATE TABLE users (name TEXT PRIMARY KEY, seen); INSERT INTO users VALUES ('ann', 1), ('bob', 1);
  CREATE VIRTUAL TABLE words USING fts5(text); INSERT INTO words VALUES ('one');
  ${count(1_500)} INSERT INTO accounts SELECT i, i, iif(i = 1, zeroblob(1000), NULL) FROM n;
  ${count(1_500)} INSERT INTO seats SELECT 'hall', i, NULL FROM n`;

describe("the members of a SQLite store", () => {
  const cluster = clusters();

  /** Somebody runs the statement on the file of c, while c is stopped. */
  async function slip(text: string, node: Partial<Options["node"]> = {}, schema = SCHEMA) {
    const members = await cluster("a", "b", "c");
    const program = { migrations: [schema], transactions: { nothing: () => undefined } };
    const [db, , c] = await members.openAll(program, node);
    await c.migrate(1);
    await members.stop("c");
    new Database(members.fileOf("c")).exec(text).close();
    const difference = firstValueFrom(db.events.pipe(ofType("StatesDiffer")), { defaultValue: null });
    const edited = await members.open("c", program, node);
    return { db, edited, difference };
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
    const { db, edited } = await slip("UPDATE users SET seen = 2", { compare: { ignore: ["state.users.*.seen"] } });
    const { index } = await db.dispatch(["nothing"]);
    const { comparison } = await until(edited, (now) => (now.comparison?.equalIndex ?? 0) >= index);
    expect([comparison?.verdict, cluster.warnings]).toEqual(["equal", []]);
    expect(await edited.read((sql) => sql`SELECT DISTINCT seen FROM users`)).toEqual([{ seen: 2 }]);
  });
});
