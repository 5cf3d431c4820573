/** Everything that the service writes and reads. A transaction may run twice, so it touches only the database. */
import { and, desc, eq, gt, lt, lte } from "drizzle-orm";
import type { BetterSQLite3Database } from "drizzle-orm/better-sqlite3";
import type { QueryContext, TransactionContext } from "rxraft/sqlite";
import type * as schema from "./schema.js";
import { GUEST, type Order, orders, tabs } from "./schema.js";

type Orm = BetterSQLite3Database<typeof schema>;
type Writing = TransactionContext<Orm>;
type Reading = QueryContext<Orm>;

const PAY_WITHIN_MS = Number(process.env["PAY_WITHIN_MS"] ?? 15 * 60_000);
const KEEP_CANCELLED_MS = Number(process.env["KEEP_CANCELLED_MS"] ?? 30 * 24 * 3_600_000);
const PURGE_STEP = 500;

export const transactions = {
  place({ orm, now, user, at }: Writing, item: string): Order {
    const number = (orm.select().from(orders).orderBy(desc(orders.number)).limit(1).get()?.number ?? 0) + 1;
    const row = { number, item, status: "unpaid", placedAt: now, user: customerOf(user) } as const;
    const order = orm.insert(orders).values(row).returning().get();
    at(`expire/${order.id}`, now + PAY_WITHIN_MS, ["expire", order.id]);
    return order;
  },
  pay({ orm, user, cancel }: Writing, id: string): Order {
    requireOwner(orm, id, user);
    cancel(`expire/${id}`);
    return settle(orm, id, "paid");
  },
  cancel({ orm, user, cancel }: Writing, id: string): Order {
    requireOwner(orm, id, user);
    cancel(`expire/${id}`);
    return settle(orm, id, "cancelled");
  },
  expire({ orm }: Writing, id: string): Order {
    return settle(orm, id, "cancelled");
  },
  /** All writes wait for a transaction. So this one looks at a few orders, and leaves the next ones to a timer. */
  purge({ orm, now, at }: Writing, after = 0): void {
    const [keepFrom, isLeft] = [now - KEEP_CANCELLED_MS, gt(orders.number, after)];
    const columns = { number: orders.number, placedAt: orders.placedAt };
    const last = orm.select(columns).from(orders).where(isLeft).orderBy(orders.number).limit(PURGE_STEP).all().at(-1);
    if (last === undefined) return;
    const isInStep = and(isLeft, lte(orders.number, last.number));
    const isOld = and(eq(orders.status, "cancelled"), lt(orders.placedAt, keepFrom));
    orm.delete(orders).where(and(isInStep, isOld)).run();
    if (last.placedAt < keepFrom) at(`purge/${last.number}`, now, ["purge", last.number]);
  },
  arrive({ orm, client, user, whenGone }: Writing): void {
    orm.insert(tabs).values({ client, user }).onConflictDoNothing().run();
    whenGone(`tab/${client}`, ["leave", client]);
  },
  leave({ orm }: Writing, client: number): void {
    orm.delete(tabs).where(eq(tabs.client, client)).run();
  },
};

export const queries = {
  newest: ({ orm }: Reading) => orm.select().from(orders).orderBy(desc(orders.placedAt)).limit(20).all(),
  order: ({ orm }: Reading, id: string) => orm.select().from(orders).where(eq(orders.id, id)).get(),
  online: ({ orm }: Reading) => orm.selectDistinct({ user: tabs.user }).from(tabs).orderBy(tabs.user).limit(100).all(),
};

/** A call without a user has only the guest's rights; see `dispatchOptionsOf` in server.ts. */
function customerOf(user: string): string {
  return user === "" ? GUEST : user;
}

/** The transaction checks this, so it holds for routes and pages alike. */
function requireOwner(orm: Orm, id: string, user: string): void {
  const order = orm.select().from(orders).where(eq(orders.id, id)).get();
  if (order !== undefined && order.user !== customerOf(user)) throw new Error(`order ${id} belongs to another user`);
}

/** A transaction returns this order, so that the pipe in jobs.ts can send it to the webhook. */
function settle(orm: Orm, id: string, status: "paid" | "cancelled"): Order {
  const isUnpaid = and(eq(orders.id, id), eq(orders.status, "unpaid"));
  const [order] = orm.update(orders).set({ status }).where(isUnpaid).returning().all();
  if (order === undefined) throw new Error(`there is no unpaid order ${id}`);
  return order;
}
