import { readdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { firstValueFrom } from "rxjs";
import { ActionRefusedError, ConfigError, ofType, OutdatedError, TimeoutError } from "../../lib/index.js";
import { type Sql, TransactionRefusedError } from "../../lib/open/sqlite/index.js";
import { long } from "../support/long.js";
import { recorded } from "../support/recorded.js";
import { when } from "../support/served-store.js";
import { clockAhead, clusters, type Context, lead, until } from "./members.js";
import { describeWithSqlite } from "./support.js";

const DAY_MS = 86_400_000;
const USERS = "CREATE TABLE users (name TEXT)";
const PAYMENTS = "CREATE TABLE payments (cents INTEGER)";
const transactions = {
  add: ({ sql }: Context, name: string | null) => void sql`INSERT INTO users (name) VALUES (${name})`,
  purge: ({ sql }: Context) => void sql`DELETE FROM users WHERE name IS NULL`,
  pay: ({ sql }: Context, cents: number) => void sql`INSERT INTO payments VALUES (${cents})`,
};
const program = (...migrations: string[]) => ({ migrations, transactions, since: { pay: 2 } });
const schema = (sql: Sql) => sql`SELECT name, sql FROM sqlite_schema WHERE name NOT LIKE 'raft%'`;

/** What drizzle-kit 0.31.11 has generated: three tables, a column that becomes NOT NULL, then changes of two parents. */
const DRIZZLE = readdirSync(join(__dirname, "drizzle"))
  .sort()
  .map((name) => readFileSync(join(__dirname, "drizzle", name), "utf8"));

/** The pragmas are those of Prisma. */
const PRISMA = `
  -- RedefineTables
  PRAGMA defer_foreign_keys=ON; PRAGMA foreign_keys=OFF;
  CREATE TABLE "new_orders" ("id" INTEGER PRIMARY KEY, "user" INTEGER NOT NULL REFERENCES users ON DELETE CASCADE, "cents");
  INSERT INTO "new_orders" SELECT * FROM "orders"; DROP TABLE "orders"; ALTER TABLE "new_orders" RENAME TO "orders";
  PRAGMA foreign_key_check; PRAGMA foreign_keys=ON; PRAGMA defer_foreign_keys=OFF;`;

describeWithSqlite("the migrations of a SQLite store", () => {
  const cluster = clusters();

  long(it)("keep the children of a parent table that Drizzle or Prisma rebuilds, also in a replay", async () => {
    const members = await cluster("a", "b", "c");
    const shop = (count: number) => ({
      migrations: [...DRIZZLE, PRISMA].slice(0, count),
      transactions: {
        buy({ sql }: Context, id: number) {
          sql`INSERT INTO users (id, name) VALUES (${id}, 'x')`;
          sql`INSERT INTO orders VALUES (${id}, ${id}, '5')`;
          sql`INSERT INTO items VALUES (${id}, ${id})`;
        },
        forget: ({ sql }: Context, id: number) => void sql`DELETE FROM users WHERE id = ${id}`,
      },
    });
    const counts = (sql: Sql) =>
      [sql`SELECT * FROM users`, sql`SELECT * FROM orders`, sql`SELECT * FROM items`].map((rows) => rows.length);
    const [first] = await members.openAll(shop(1));
    for (const id of [1, 2, 3]) await first.run("buy", id);

    const [a, b] = await members.openAll(shop(4));
    await a.migrate(4);
    expect(await a.read(counts)).toEqual([3, 3, 3]);
    await a.run("forget", 1); // foreign keys are on again

    await members.wipe("c");
    const c = await members.open("c", shop(4));
    await c.migrate(4);
    for (const db of [a, b, c]) expect(await db.read(counts)).toEqual([2, 2, 2]);
  });

  long(it)(
    "give equal databases if one fails, is corrected, and a node is replaced; what was refused stays refused",
    async () => {
      const members = await cluster("a", "b", "c");
      const [first] = await members.openAll(program(USERS, "CREATE TABEL payments (cents INTEGER)"));
      const failed = firstValueFrom(first.events.pipe(ofType("MigrationFailed")));
      const refusal = 'migration 2 has changed nothing: near "TABEL": syntax error. Correct it';
      await expect(first.run("pay", 100)).rejects.toThrow(refusal);
      await expect(first.dispatch(["pay", 100])).rejects.toThrow(ActionRefusedError);
      expect(await failed).toMatchObject({ version: 2, message: expect.stringContaining(refusal) });
      expect(cluster.warnings[0]).toMatch(`RXRAFT_MIGRATION_FAILED: ${refusal}`);
      await first.run("add", "ann");

      const [a, b] = await members.openAll(program(USERS, PAYMENTS));
      await a.run("pay", 7);
      await members.wipe("c");
      const c = await members.open("c", program(USERS, PAYMENTS));
      await c.migrate(2);
      const all = (sql: Sql) => [sql`SELECT * FROM users`, sql`SELECT * FROM payments`];
      for (const db of [a, b, c]) expect(await db.read(all)).toEqual([[{ name: "ann" }], [{ cents: 7 }]]);
    },
  );

  long(it)("replay DEFAULT (unixepoch()) tomorrow with the first value", async () => {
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

  long(it)("wait until every member has the version, while older transactions go on", async () => {
    const members = await cluster("a", "b");
    const [, old] = await members.openAll(program(USERS));
    await old.migrate(1);
    const a = await members.open("a", program(USERS, PAYMENTS));
    await lead(a);
    const [states, paid] = [recorded(a.state), a.run("pay", 1)];
    const migrated = firstValueFrom(a.events.pipe(ofType("StateMigrated")));
    await a.run("add", "ann");
    await old.run("add", "bob");
    await expect(old.run("pay", 1)).rejects.toThrow("since.pay is 2; allowed: at most the number of migrations, 1");
    await expect(old.migrate(2)).rejects.toThrow(ConfigError);
    await expect(a.migrate(2, { timeoutMs: 50 })).rejects.toThrow(TimeoutError);
    // The leader learns who lacks the migration with its first check.
    let diagnosis = "";
    while (!diagnosis.includes("did not report"))
      diagnosis = await a.dispatch(["pay", 1], { timeoutMs: 50 }).then(() => "", String);
    expect(diagnosis).toMatch("the call needs migration 2, but b did not report it");

    const b = await members.open("b", program(USERS, PAYMENTS));
    await paid;
    expect([states.notes, await b.read(), await migrated]).toMatchObject([
      [{ version: 1 }, { version: 2 }],
      { version: 2 },
      { version: 2 },
    ]);
  });

  long(it)("are tried again only by migrate, once the data is corrected", async () => {
    const members = await cluster("a");
    await (await members.open("a", program(USERS))).run("add", null);
    const strict = program(USERS, `${PAYMENTS}; ALTER TABLE users ADD size CHECK (name IS NOT NULL)`);
    await expect((await members.open("a", strict)).migrate(2)).rejects.toThrow(TransactionRefusedError);

    const db = await members.open("a", strict);
    const { index } = await db.dispatch(["purge"]);
    await until(db, ({ comparison }) => (comparison?.equalIndex ?? 0) >= index);
    await expect(db.run("pay", 1)).rejects.toThrow("CHECK constraint failed");
    await db.migrate(2);
    await db.run("pay", 1);
  });

  long(it)("let a member go back after a refusal, but not after a success", async () => {
    const members = await cluster("a");
    await expect((await members.open("a", program(USERS, "nonsense"))).migrate(2)).rejects.toThrow("NONSENSE");
    await (await members.open("a", program(USERS))).run("add", "ann");

    const db = await members.open("a", program(USERS, PAYMENTS));
    await when(db.node.committed({ from: 1 }), ({ command }) => "version" in command && command.version === 2);
    await expect(members.open("a", program(USERS)).then((old) => old.run("add", "bob"))).rejects.toThrow(OutdatedError);
  });

  long(it)("only warn if an applied text is edited, and a new member gets the logged one", async () => {
    const members = await cluster("a", "b", "c");
    const [a] = await members.openAll(program(USERS));
    await a.run("add", "ann");
    await members.wipe("c");
    const c = await members.open("c", program("CREATE TABLE users (name TEXT, age)"));
    await c.migrate(1);
    expect(await c.read(schema)).toEqual([{ name: "users", sql: USERS }]);
    expect(cluster.warnings).toEqual([expect.stringMatching(/^RXRAFT_MIGRATION_EDITED: c ignores its migration 1/)]);
  });

  long(it)("change nothing if they are refused", async () => {
    const members = await cluster("a");
    const first = `${USERS}; CREATE TABLE teams (id INTEGER PRIMARY KEY); INSERT INTO teams VALUES (1);
      CREATE TABLE players (team REFERENCES teams ON DELETE CASCADE); INSERT INTO players VALUES (1)`;
    const before = await members.open("a", program(first)).then((db) => db.migrate(1).then(() => db.read(schema)));
    for (const [text, reason] of Object.entries({
      "DELETE FROM teams": "a row of players whose row in teams is missing",
      "CREATE TEMP TABLE own (n)": "the temporary own",
      "CREATE TABLE late (team REFERENCES teams DEFERRABLE /* */ INITIALLY DEFERRED)": "late has a DEFERRABLE",
      "DROP TABLE raft_results": "changes a table of rxraft",
      "INSERT OR ROLLBACK INTO teams VALUES (1)": "UNIQUE constraint failed",
      "INSERT INTO teams VALUES (random())": "random() differs",
      COMMIT: "can't begin with COMMIT",
      "PRAGMA journal_mode = OFF": "can't begin with PRAGMA",
    })) {
      const db = await members.open("a", program(first, `${PAYMENTS}; ${text}`));
      await expect(db.migrate(2)).rejects.toThrow(reason);
      expect([await db.read(schema), await db.read((sql) => sql`SELECT * FROM teams`)]).toEqual([before, [{ id: 1 }]]);
    }
  });

  it("may have triggers, comments, and any word in a text or a name", async () => {
    const text = `${USERS};; CREATE TABLE "end; log" ([commit;] DEFAULT 'DEFERRABLE INITIALLY DEFERRED; it''s'); -- one; two
      CREATE TRIGGER note AFTER INSERT ON users BEGIN
        SELECT CASE WHEN 1 THEN 2 END; /* ; END; */ INSERT INTO \`end; log\` VALUES (new.name);
      END; INSERT INTO "end; log" DEFAULT VALUES; CREATE TEMP TABLE own (n); DROP TABLE own /* open`;
    const db = await (await cluster("a")).open("a", program(text, "", "-- nothing"));
    await db.run("add", "ann");
    await db.migrate(3);
    expect(await db.read((sql) => sql`SELECT [commit;] AS text FROM "end; log"`)).toEqual([
      { text: "DEFERRABLE INITIALLY DEFERRED; it's" },
      { text: "ann" },
    ]);
  });
});
