import { statSync } from "node:fs";
import Database from "better-sqlite3";
import { firstValueFrom } from "rxjs";
import { ActionRefusedError } from "../../lib/index.js";
import { openDatabase, type Sql, TransactionRefusedError } from "../../lib/open/sqlite/index.js";
import { long } from "../support/long.js";
import { clusters, type Context } from "./members.js";
import { bugWith } from "../support/bugs.js";

const ITEMS = "CREATE TABLE items (price); INSERT INTO items VALUES (5)";
const prices = (sql: Sql) => sql<{ price: number }>`SELECT price FROM items`.map(({ price }) => price);
const only = (...migrations: string[]) => ({ migrations, transactions: {} });

describe("a database across releases", () => {
  const cluster = clusters();

  long(it)("gives a replaced member all rows, although the code that wrote them is gone", async () => {
    const members = await cluster("a", "b", "c");
    const all = await members.openAll({
      migrations: [ITEMS],
      transactions: { add: ({ sql }) => sql`INSERT INTO items VALUES (6)` },
    });
    await all[0].run("add");
    for (const db of all) await db.read();
    const next = {
      migrations: [ITEMS, "ALTER TABLE items ADD note"],
      transactions: { add: ({ sql }: Context) => sql`INSERT INTO items (price, note) VALUES (7, NULL)` },
    };
    const [a] = await members.openAll(next);
    await a.migrate(2);
    await a.run("add");
    await members.wipe("c");
    const c = await members.open("c", next);
    expect(await c.read(prices)).toEqual([5, 6, 7]);
    expect(c.metrics.value.counters.snapshotsReceived).toBe(1);
  });

  it("lets the first calls of a new cluster wait for all migrations", async () => {
    const db = await (
      await cluster("a")
    ).open("a", {
      migrations: ["CREATE TABLE one (n)", "CREATE TABLE two (n)", ITEMS],
      transactions: { look: ({ sql }) => prices(sql) },
      queries: { prices: ({ sql }) => prices(sql) },
    });
    const streams = [firstValueFrom(db.follow("prices")), firstValueFrom(db.live(prices))];
    expect(await Promise.all([db.run("look"), db.query("prices"), db.read(prices), ...streams])).toEqual(
      Array(5).fill([5]),
    );
  });

  long(it)(
    "logs nothing from a list in which an applied migration has moved, and lets an empty one repeat",
    async () => {
      const members = await cluster("a");
      const [toCents, orders] = ["UPDATE items SET price = price * 100", "CREATE TABLE orders (id)"];
      await (await members.open("a", only(ITEMS, "", toCents))).migrate(3);
      const merged = members.open("a", only(ITEMS, "", orders, toCents)).then((db) => db.migrate(4));
      await expect(merged).rejects.toThrow("applied a text as migration 3 that is now migration 4");
      const db = await members.open("a", only(ITEMS, "", toCents, "", orders));
      await db.migrate(5);
      expect(await db.read(prices)).toEqual([500]);
    },
  );

  long(it)(
    "checks only the foreign keys that a migration can have broken, also through a trigger or an index",
    async () => {
      const members = await cluster("a");
      const first = `CREATE TABLE teams (name); CREATE UNIQUE INDEX names ON teams (name); INSERT INTO teams VALUES ('red');
      CREATE TABLE players (team REFERENCES teams (name)); INSERT INTO players VALUES ('red');
      CREATE TABLE closed (name); CREATE TRIGGER closing AFTER INSERT ON closed BEGIN DELETE FROM teams; END`;
      await (await members.open("a", only(first))).migrate(1);
      for (const [text, reason] of Object.entries({
        "INSERT INTO closed VALUES ('red')": "a row of players whose row in teams is missing",
        'DROP TABLE "Teams"': "a row of players whose row in teams is missing",
        "DROP INDEX names": "foreign key mismatch",
      }))
        await expect((await members.open("a", only(first, text))).migrate(2)).rejects.toThrow(reason);

      // A check of `players` would find this row.
      await members.stop("a");
      new Database(members.fileOf("a")).exec("PRAGMA foreign_keys = OFF; INSERT INTO players VALUES ('blue')").close();
      const harmless = ["", "ALTER TABLE players ADD age", "CREATE TABLE fans (team REFERENCES teams (name))"];
      const db = await members.open("a", only(first, ...harmless));
      await db.migrate(4);
      expect(db.state.value).toEqual({ version: 4 });
    },
  );

  long(it)("does not grow with the results of its transactions", async () => {
    const members = await cluster("a");
    const db = await members.open("a", { migrations: [ITEMS], transactions: { big: () => new Uint8Array(1 << 20) } });
    for (let call = 0; call < 140; call += 1) await db.run("big");
    await db.stop();
    expect(statSync(members.fileOf("a")).size).toBeLessThan(128 << 20);
  });

  it("has the options and the refusals of every store", async () => {
    const [members, onCreated] = [await cluster("a"), jest.fn()];
    const transactions = { wrong: ({ sql }: Context) => sql`SELECT colour FROM items` };
    const options = {
      node: members.nodeOf("a"),
      migrations: [ITEMS],
      transactions,
      sessions: { maxSessions: 9 },
      onCreated,
    };
    const db = await members.start("a", () => openDatabase(options));
    expect(onCreated.mock.calls.map(([node]) => node === db.node)).toEqual([true]);
    const error = await db.run("wrong").catch((thrown: unknown) => thrown);
    expect(error).toBeInstanceOf(TransactionRefusedError);
    expect(error).toBeInstanceOf(ActionRefusedError);
    expect(error).toMatchObject(bugWith("no such column: colour"));
    expect(error).toHaveProperty("cause.code", "SQLITE_ERROR");
  });
});
