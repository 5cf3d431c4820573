/** Pins how the migrations that `openSqlite` has logged apply. */
import type { Context, Sql } from "../../../lib/open/sqlite/index.js";
import { countsOfShop, logOfTangled, SHOP, TANGLED } from "../tool-migrations.js";
import { call, CLUSTER_TIME, oldLogs, refusal } from "./old-log.js";

const USERS = "CREATE TABLE users (name TEXT)";
const PAYMENTS = "CREATE TABLE payments (cents INTEGER)";
const DONE = { value: undefined };
const transactions = {
  add: ({ sql }: Context, name: string | null) => void sql`INSERT INTO users (name) VALUES (${name})`,
  purge: ({ sql }: Context) => void sql`DELETE FROM users WHERE name IS NULL`,
  pay: ({ sql }: Context, cents: number) => void sql`INSERT INTO payments VALUES (${cents})`,
};
const pay = (cents: number) => ({ ...call("pay", cents), version: 2 });
const schema = (sql: Sql) => sql`SELECT name, sql FROM sqlite_schema WHERE name NOT LIKE 'raft%'`;

describe("a logged migration of openSqlite", () => {
  const openLog = oldLogs();
  const open = (...migrations: string[]) => openLog({ migrations, transactions });

  it("keeps the children of a parent table that Drizzle or Prisma rebuilds", async () => {
    const log = await openLog(SHOP);
    const [first = "", ...rebuilds] = SHOP.migrations;
    log.migrate(first);
    log.apply(call("buy", 1), call("buy", 2), call("buy", 3));
    expect(rebuilds.map((text) => log.migrate(text))).toEqual([DONE, DONE, DONE]);
    expect(log.read(countsOfShop)).toEqual([3, 3, 3]);
    log.run("forget", 1); // foreign keys are on again
    expect(log.read(countsOfShop)).toEqual([2, 2, 2]);
  });

  it("stays refused in a replay with the corrected text, as does a call that needed it", async () => {
    const log = await open(USERS, PAYMENTS);
    log.migrate(USERS);
    expect(log.migrate("CREATE TABEL payments (cents INTEGER)")).toEqual({ refusal: 'near "TABEL": syntax error' });
    expect(log.apply(pay(100), call("add", "ann"))).toEqual([{ refusal: "the database lacks migration 2" }, DONE]);
    expect([log.migrate(PAYMENTS), ...log.apply(pay(7))]).toEqual([DONE, DONE]);
    const all = log.read((sql) => [sql`SELECT * FROM users`, sql`SELECT * FROM payments`]);
    expect(all).toEqual([[{ name: "ann" }], [{ cents: 7 }]]);
  });

  it("gives DEFAULT (unixepoch()) the time of the entry, in itself and in later calls", async () => {
    const text = "CREATE TABLE users (name, at DEFAULT (unixepoch())); INSERT INTO users (name) VALUES ('root')";
    const log = await open(text);
    log.migrate(text);
    log.run("add", "ann");
    const at = Math.floor(CLUSTER_TIME / 1000);
    expect(log.read((sql) => sql`SELECT at FROM users`)).toEqual([{ at }, { at }]);
  });

  it("keeps its refusal until a call forgets it, and succeeds once the data is corrected", async () => {
    const strict = `${PAYMENTS}; ALTER TABLE users ADD size CHECK (name IS NOT NULL)`;
    const log = await open(USERS, strict);
    log.migrate(USERS);
    log.run("add", null);
    expect(log.migrate(strict)).toEqual(refusal("CHECK constraint failed"));
    log.run("purge");
    await log.restart();
    expect(log.machine.refusal).toMatch("CHECK constraint failed");
    log.apply({ ...call(null), forgetsRefusal: true });
    expect(log.machine.refusal).toBeNull();
    expect([log.migrate(strict), ...log.apply(pay(1))]).toEqual([DONE, DONE]);
  });

  it("has no effect unless the database has the version before", async () => {
    const log = await open(USERS);
    log.migrate(USERS);
    for (const migration of [1, 3]) expect(log.apply({ migration, text: PAYMENTS })).toEqual([refusal("outdated")]);
    expect([log.read(schema), log.machine.version]).toEqual([[{ name: "users", sql: USERS }], 1]);
  });

  it("applies the logged text, although the program's text has been edited", async () => {
    const log = await open("CREATE TABLE users (name TEXT, age)");
    log.migrate(USERS);
    expect([log.read(schema), log.machine.conflict]).toEqual([[{ name: "users", sql: USERS }], null]);
  });

  it.each([
    ["DELETE FROM teams", "a row of players whose row in teams is missing"],
    ["CREATE TEMP TABLE own (n)", "the temporary own"],
    ["CREATE TABLE late (team REFERENCES teams DEFERRABLE /* */ INITIALLY DEFERRED)", "late has a DEFERRABLE"],
    ["DROP TABLE raft_results", "changes a table of rxraft"],
    ["INSERT OR ROLLBACK INTO teams VALUES (1)", "UNIQUE constraint failed"],
    ["INSERT INTO teams VALUES (random())", "random() differs"],
    ["COMMIT", "can't begin with COMMIT"],
    ["PRAGMA journal_mode = OFF", "can't begin with PRAGMA"],
  ])("changes nothing if it is refused for %s", async (text, reason) => {
    const first = `CREATE TABLE teams (id INTEGER PRIMARY KEY); INSERT INTO teams VALUES (1);
      CREATE TABLE players (team REFERENCES teams ON DELETE CASCADE); INSERT INTO players VALUES (1)`;
    const log = await open(first);
    log.migrate(first);
    const before = log.read(schema);
    expect(log.migrate(`${PAYMENTS}; ${text}`)).toEqual(refusal(reason));
    const teams = log.read((sql) => sql`SELECT * FROM teams`);
    expect([log.read(schema), teams, log.machine.version]).toEqual([before, [{ id: 1 }], 1]);
  });

  it("may have triggers, comments, and any word in a text or a name", async () => {
    const migrations = [TANGLED, "", "-- nothing"];
    const log = await open(...migrations);
    expect(migrations.map((text) => log.migrate(text))).toEqual([DONE, DONE, DONE]);
    log.run("add", "ann");
    expect(log.read(logOfTangled)).toEqual(["DEFERRABLE INITIALLY DEFERRED; it's", "ann"]);
  });
});
