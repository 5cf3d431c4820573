import { desc, eq, sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/better-sqlite3";
import { readMigrationFiles } from "drizzle-orm/migrator";
import { openDatabase, type QueryContext } from "rxraft/sqlite";
import { transactions } from "../../../examples/orders/orders.js";
import { type Orm, withPrepared } from "../../../examples/orders/prepared.js";
import * as schema from "../../../examples/orders/schema.js";
import type { NodeOptions } from "../programs/applications.js";
import { FILLING } from "./filling.js";

const { orders } = schema;

export type OrdersDatabase = Awaited<ReturnType<typeof openOrders>>;

/** The database of `examples/orders`, with a list of each user's newest orders. */
export async function openOrders(node: NodeOptions) {
  const migrations = readMigrationFiles({ migrationsFolder: "examples/orders/drizzle" }).map(({ sql }) => sql.join(""));
  return await openDatabase({
    node,
    migrations: [...migrations, "CREATE INDEX own_orders ON orders (user, number)"],
    orm: (connection) => withOwn(withPrepared(drizzle(connection, { schema }))),
    transactions: { ...transactions, ...FILLING },
    queries: { own: ({ orm, user }: QueryContext<ReturnType<typeof withOwn>>) => orm.own.all({ user }) },
    pureQueries: true,
  });
}

function withOwn(orm: Orm) {
  const isOwn = eq(orders.user, sql.placeholder("user"));
  const own = orm.select().from(orders).where(isOwn).orderBy(desc(orders.number)).limit(20).prepare();
  return Object.assign(orm, { own });
}
