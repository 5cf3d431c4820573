import { desc, eq } from "drizzle-orm";
import { type BetterSQLite3Database, drizzle } from "drizzle-orm/better-sqlite3";
import { readMigrationFiles } from "drizzle-orm/migrator";
import { openDatabase, type QueryContext } from "rxraft/sqlite";
import { transactions } from "../../../examples/orders/orders.js";
import * as schema from "../../../examples/orders/schema.js";
import type { NodeOptions } from "../programs/applications.js";

const { orders } = schema;

/** The database of `examples/orders`, with a list of each user's newest orders. */
export async function openOrders(node: NodeOptions) {
  const migrations = readMigrationFiles({ migrationsFolder: "examples/orders/drizzle" }).map(({ sql }) => sql.join(""));
  return await openDatabase({
    node,
    migrations: [...migrations, "CREATE INDEX own_orders ON orders (user, number)"],
    orm: (connection) => drizzle(connection, { schema }),
    transactions,
    queries: {
      own: ({ orm, user }: QueryContext<BetterSQLite3Database<typeof schema>>) =>
        orm.select().from(orders).where(eq(orders.user, user)).orderBy(desc(orders.number)).limit(20).all(),
    },
    pureQueries: true,
  });
}
