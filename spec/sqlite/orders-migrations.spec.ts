/** The manual tells those who have data of an earlier orders service, or an outbox of their own, to use these migrations. */
import { join } from "node:path";
import { readMigrationFiles } from "drizzle-orm/migrator";
import { pipeTransitions } from "../../lib/index.js";
import { type Sql, TransactionRefusedError } from "../../lib/open/sqlite/index.js";
import { openTestDatabases } from "../../lib/testing/index.js";
import { catchWarnings } from "../support/warnings.js";
import { execute } from "./databases.js";

const migrationsFolder = join(__dirname, "../../examples/orders/drizzle");
const ALL = { migrations: readMigrationFiles({ migrationsFolder }).map(({ sql }) => sql.join("")) };
const BEFORE_DROP = { migrations: ALL.migrations.slice(0, 2) };
const outboxes = (sql: Sql) => sql`SELECT name FROM sqlite_schema WHERE name = 'outbox'`;

describe("the migrations of the orders service", () => {
  it("give old orders to the guest, and drop the outbox only once it is empty and a pipe has started", async () => {
    using _warnings = catchWarnings(/RXRAFT_MIGRATION_FAILED/);
    const migrations = ALL.migrations.slice(0, 1);
    await using test = await openTestDatabases({ ids: ["a"], migrations, transactions: { execute } });
    await test.member("a").run("execute", "INSERT INTO orders VALUES ('o', 1, 'teapot', 'paid', 0)");
    await test.member("a").run("execute", "INSERT INTO outbox VALUES (1, 'o')");

    /** Resolves with the member that runs the code before again. */
    async function expectRefusal(reason: string) {
      const migrated = (await test.restart("a", ALL)).migrate(3);
      await expect(migrated).rejects.toThrow(TransactionRefusedError);
      await expect(migrated).rejects.toThrow(reason);
      return test.restart("a", BEFORE_DROP);
    }

    const withRow = await expectRefusal("the outbox must be empty");
    expect(await withRow.run("execute", "DELETE FROM outbox RETURNING id")).toEqual([{ id: 1 }]);
    const pipe = pipeTransitions(await expectRefusal("the pipe must start first"), "webhook", () => undefined);
    await pipe.started;
    await pipe.stop();

    const db = await test.restart("a", ALL);
    expect(await db.read((sql) => sql`SELECT id, user FROM orders`)).toEqual([{ id: "o", user: "guest" }]);
    expect(await db.read(outboxes)).toEqual([]);
  });
});
