import { rmSync } from "node:fs";
import { firstValueFrom } from "rxjs";
import { ofType } from "../../../lib/index.js";
import { type Sql, TransactionRefusedError } from "../../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../../lib/testing/index.js";
import { long } from "../../support/long.js";
import { clockAhead, clusters, type Context, until } from "../members.js";
import { countsOfShop, logOfTangled, SHOP, TANGLED } from "../tool-migrations.js";

const DAY_MS = 86_400_000;
const transactions = { add: ({ sql }: Context, name: string) => void sql`INSERT INTO users (name) VALUES (${name})` };
const program = (...migrations: string[]) => ({ migrations, transactions });
const schema = (sql: Sql) => sql`SELECT name, sql FROM sqlite_schema WHERE name NOT LIKE 'raft%'`;

describe("a migration", () => {
  const cluster = clusters();

  it("keeps the children of a parent table that Drizzle or Prisma rebuilds, on every member", async () => {
    await using test = await openTestDatabases({ ...SHOP, migrations: SHOP.migrations.slice(0, 1) });
    for (const id of [1, 2, 3]) await test.member("a").run("buy", id);
    const a = await test.restart("a", SHOP);
    await a.migrate(4);
    expect(await a.read(countsOfShop)).toEqual([3, 3, 3]);
    await a.run("forget", 1); // foreign keys are on again
    for (const db of test.members) expect(await db.read(countsOfShop)).toEqual([2, 2, 2]);
  });

  long(it)("replays DEFAULT (unixepoch()) tomorrow with the first value", async () => {
    const members = await cluster("a", "b");
    const stamped = program(
      "CREATE TABLE users (name, at DEFAULT (unixepoch())); INSERT INTO users (name) VALUES ('root')",
    );
    const [a] = await members.openAll(stamped, { clock: clockAhead(-DAY_MS) });
    await a.run("add", "ann");
    const users = (sql: Sql) => sql<{ at: number }>`SELECT * FROM users`;
    const before = await a.read(users);
    expect(before.map(({ at }) => Math.round((Date.now() - 1000 * at) / DAY_MS))).toEqual([1, 1]);

    await members.stop("b");
    for (const suffix of ["", "-wal"]) rmSync(members.fileOf("b") + suffix, { force: true });
    expect(await (await members.open("b", stamped)).read(users)).toEqual(before);
  });

  it.each([
    ["DELETE FROM teams", "a row of players whose row in teams is missing"],
    ["CREATE TEMP TABLE own (n)", "the temporary own"],
    ["CREATE TABLE late (team REFERENCES teams DEFERRABLE /* */ INITIALLY DEFERRED)", "late has a DEFERRABLE"],
    ["DROP TABLE raft_results", "changes a table of rxraft"],
    ["INSERT OR ROLLBACK INTO teams VALUES (1)", "UNIQUE constraint failed"],
    ["ROLLBACK", "can't begin with ROLLBACK"],
    ["PRAGMA case_sensitive_like = 1", "can't begin with PRAGMA"],
  ])("changes nothing if it is refused for %s", async (text, reason) => {
    const first = `CREATE TABLE teams (id INTEGER PRIMARY KEY); INSERT INTO teams VALUES (1);
      CREATE TABLE players (team REFERENCES teams ON DELETE CASCADE); INSERT INTO players VALUES (1)`;
    const all = (sql: Sql) => [schema(sql), sql`SELECT * FROM teams`];
    await using test = await openTestDatabases({ ids: ["a"], ...program(first) });
    const before = await test.member("a").read(all);
    const migrated = (await test.restart("a", program(first, `CREATE TABLE payments (cents); ${text}`))).migrate(2);
    await expect(migrated).rejects.toThrow(TransactionRefusedError);
    await expect(migrated).rejects.toThrow(reason);
    expect(await (await test.restart("a", program(first))).read(all)).toEqual(before);
  });

  it("that fails is an event, a warning and a problem, until it is taken back", async () => {
    const [members, first] = [await cluster("a"), "CREATE TABLE users (name)"];
    await (await members.open("a", program(first))).migrate(1);
    const failing = await members.open("a", program(first, "DROP TABLE missing"));
    const failed = firstValueFrom(failing.events.pipe(ofType("MigrationFailed")));
    const refusal = "migration 2 has changed nothing: no such table: missing";
    expect(await failed).toMatchObject({ version: 2, message: expect.stringContaining(refusal) });
    await until(failing, ({ problems }) => problems?.[0]?.code === "migrationFailed");
    expect(cluster.warnings).toEqual([expect.stringContaining(`RXRAFT_MIGRATION_FAILED: ${refusal}`)]);

    const db = await members.open("a", program(first));
    await db.run("add", "ann");
    expect(db.metrics.value.problems).not.toContainEqual(expect.objectContaining({ code: "migrationFailed" }));
  });

  it("may have triggers, comments, and any word in a text or a name", async () => {
    await using test = await openTestDatabases(program(TANGLED, "", "-- nothing"));
    await test.member("a").run("add", "ann");
    const db = test.member("b");
    expect(await db.read(logOfTangled)).toEqual(["DEFERRABLE INITIALLY DEFERRED; it's", "ann"]);
    expect(db.state.value).toEqual({ version: 3 });
  });
});
