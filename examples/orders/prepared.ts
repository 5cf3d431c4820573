/** Drizzle builds the SQL of a statement at each call, unless it is prepared. So the frequent ones are prepared here. */
import { and, desc, eq, sql } from "drizzle-orm";
import type { BetterSQLite3Database } from "drizzle-orm/better-sqlite3";
import type * as schema from "./schema.ts";
import { orders } from "./schema.ts";

export type Orm = ReturnType<typeof withPrepared>;

const { placeholder } = sql;

export function withPrepared(orm: BetterSQLite3Database<typeof schema>) {
  const hasId = eq(orders.id, placeholder("id"));
  const prepared = {
    order: orm.select().from(orders).where(hasId).prepare(),
    lastNumber: orm.select({ number: orders.number }).from(orders).orderBy(desc(orders.number)).limit(1).prepare(),
    newest: orm.select().from(orders).orderBy(desc(orders.placedAt)).limit(20).prepare(),
    // Each value that varies needs a placeholder. A `$defaultFn` of the schema would run only once, here.
    insert: orm
      .insert(orders)
      .values({
        id: placeholder("id"),
        number: placeholder("number"),
        item: placeholder("item"),
        status: "unpaid",
        placedAt: placeholder("placedAt"),
        user: placeholder("user"),
      })
      .returning()
      .prepare(),
    settle: orm
      .update(orders)
      .set({ status: sql`${placeholder("status")}` }) // the type of `set` takes no bare placeholder
      .where(and(hasId, eq(orders.status, "unpaid")))
      .returning()
      .prepare(),
  };
  return Object.assign(orm, { prepared });
}
