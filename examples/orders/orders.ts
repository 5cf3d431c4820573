/** Everything that the service writes and reads. A transaction may run twice, so it touches only the database. */
import { randomUUID } from "node:crypto";
import { and, eq, gt, lt, lte } from "drizzle-orm";
import type { QueryContext, TransactionContext } from "rxraft/sqlite";
import type { Orm } from "./prepared.ts";
import { GUEST, type Order, orders, tabs } from "./schema.ts";

type Writing = TransactionContext<Orm>;
type Reading = QueryContext<Orm>;

const PAY_WITHIN_MS = Number(process.env["PAY_WITHIN_MS"] ?? 15 * 60_000);
const KEEP_CANCELLED_MS = Number(process.env["KEEP_CANCELLED_MS"] ?? 30 * 24 * 3_600_000);
const PURGE_STEP = 500;

export const transactions = {
  place({ orm, now, user, at }: Writing, item: string): Order {
    const number = (orm.prepared.lastNumber.get()?.number ?? 0) + 1;
    const order = orm.prepared.insert.get({ id: randomUUID(), number, item, placedAt: now, user: customerOf(user) });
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
  newest: ({ orm }: Reading) => orm.prepared.newest.all(),
  order: ({ orm }: Reading, id: string) => orm.prepared.order.get({ id }),
  online: ({ orm }: Reading) => orm.selectDistinct({ user: tabs.user }).from(tabs).orderBy(tabs.user).limit(100).all(),
};

/** A call without a user has only the guest's rights; see `dispatchOptionsOf` in server.ts. */
function customerOf(user: string): string {
  return user === "" ? GUEST : user;
}

/** The transaction checks this, so it holds for routes and pages alike. */
function requireOwner(orm: Orm, id: string, user: string): void {
  const order = orm.prepared.order.get({ id });
  if (order !== undefined && order.user !== customerOf(user)) throw new Error(`order ${id} belongs to another user`);
}

/** A transaction returns this order, so that the pipe in jobs.ts can send it to the webhook. */
function settle(orm: Orm, id: string, status: "paid" | "cancelled"): Order {
  const [order] = orm.prepared.settle.all({ id, status });
  if (order === undefined) throw new Error(`there is no unpaid order ${id}`);
  return order;
}
