import { drizzle } from "drizzle-orm/better-sqlite3";
import { readMigrationFiles } from "drizzle-orm/migrator";
import { filter, firstValueFrom } from "rxjs";
import type { Order } from "../../examples/orders/schema.js";
import { restoreBackup, saveBackup } from "../../lib/ops/recovery/index.js";
import { openTestDatabases } from "../../lib/testing/index.js";
import { clusters, dropLog, type Members } from "./members.js";

// An import would check the example's types with other compiler options than its own.
const { transactions, queries } = jest.requireActual<{
  transactions: Record<"place" | "pay", (context: unknown, argument: string) => Order>;
  queries: { newest: (context: unknown) => Order[]; order: (context: unknown, id: string) => Order | undefined };
}>("../../examples/orders/orders.js");
const { withPrepared } = jest.requireActual<{ withPrepared: (orm: unknown) => unknown }>(
  "../../examples/orders/prepared.js",
);

const MIGRATIONS = readMigrationFiles({ migrationsFolder: "examples/orders/drizzle" }).map(({ sql }) => sql.join(""));
/** The table gets other pages, and its columns get other places. */
const REBUILD = `
  CREATE TABLE next (note, user, placed_at, status, item, number, id TEXT PRIMARY KEY);
  INSERT INTO next SELECT NULL, user, placed_at, status, item, number, id FROM orders;
  DROP TABLE orders;
  ALTER TABLE next RENAME TO orders`;

describe("the prepared statements of the orders service", () => {
  const cluster = clusters();

  it("keep working after a migration, a snapshot from the leader and a restore, without being prepared again", async () => {
    const orm = jest.fn((connection: never) => withPrepared(drizzle(connection)) as never);
    const program = { orm, transactions, queries, pureQueries: true };
    const open = (members: Members, id: string, ...later: string[]) =>
      members.open(id, { ...program, migrations: [...MIGRATIONS, ...later] });
    const ids: string[] = [];
    async function buy(db: Awaited<ReturnType<typeof open>>, item: string): Promise<void> {
      const placed = await db.run("place", item);
      expect(placed).toMatchObject({ number: ids.push(placed.id), item, status: "unpaid", user: "guest" });
      const followed = firstValueFrom(db.follow("order", placed.id).pipe(filter((order) => order?.status === "paid")));
      const paid = await db.run("pay", placed.id);
      expect([paid, await followed]).toEqual([{ ...placed, status: "paid" }, paid]);
      expect((await db.query("newest")).map(({ id }) => id).sort()).toEqual(ids.toSorted());
    }

    const members = await cluster("a", "b", "c");
    const [a, b] = await Promise.all([open(members, "a"), open(members, "b"), open(members, "c")]);
    await buy(a, "before the migration");
    await (await open(members, "c", REBUILD)).migrate(MIGRATIONS.length + 1);
    await buy(a, "after the migration");

    await members.wipe("c");
    await buy(b, "while c is down");
    for (const db of [a, b]) await db.read().then(() => dropLog(db));
    const c = await open(members, "c", REBUILD);
    await buy(c, "after the snapshot");
    expect(c.metrics.value.counters.snapshotsReceived).toBe(1);

    const [restored, backup] = [await cluster("a"), `${members.nodeOf("a").dataDir}.backup`];
    await saveBackup(c, backup);
    await restoreBackup(backup, { id: "a", peers: restored.peers, dataDir: restored.nodeOf("a").dataDir });
    await buy(await open(restored, "a", REBUILD), "after the restore");
    expect(orm).toHaveBeenCalledTimes(6); // once for each start
  });

  it("keep working when a snapshot replaces the database of a member that has used them", async () => {
    const orm = (connection: never) => withPrepared(drizzle(connection));
    await using test = await openTestDatabases({ migrations: MIGRATIONS, orm, transactions, queries });
    const [a, c] = [test.member("a"), test.member("c")];
    await c.run("place", "before");
    test.partition("c");
    await test.leader();
    const missed = await a.run("place", "missed");
    for (const db of [a, test.member("b")]) await db.read().then(() => dropLog(db));
    test.heal();
    expect(await c.query("order", missed.id)).toEqual(missed);
    expect(await c.run("place", "after")).toMatchObject({ number: 3 });
    expect(c.metrics.value.counters.snapshotsReceived).toBe(1);
  });
});
