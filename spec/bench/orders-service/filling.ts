// Gives a database the state of the orders service after an hour, in a few minutes.
import { randomUUID } from "node:crypto";
import type { TransactionContext } from "rxraft/sqlite";
import type { Order } from "../../../examples/orders/schema.js";
import type { OrdersDatabase } from "./database.js";

const CALLS_AT_ONCE = 500;
const TIMERS_AT_ONCE = 100;
/** As many digits as after a day. */
const NUMBER = 25_000_000;

export interface Unpaid {
  readonly count: number;
  /** When the first of them expires, and the time between two. */
  readonly firstTime: number;
  readonly gapMs: number;
}

export const FILLING = {
  /** Writes nothing, but leaves its key with the result of an order. */
  pretend: ({ now, user }: TransactionContext): Order => ({
    id: randomUUID(),
    number: NUMBER,
    item: "a teapot",
    status: "unpaid",
    placedAt: now,
    user,
  }),
  leaveUnpaid({ sql, now, user, at }: TransactionContext, times: readonly number[]): void {
    for (const time of times) {
      const id = randomUUID();
      sql`INSERT INTO orders VALUES (${id}, 0, ${id}, 'unpaid', ${now}, ${user})`;
      at(`expire/${id}`, time, ["expire", id]);
    }
  },
};

export async function fillKeys(db: OrdersDatabase, users: readonly string[], count: number): Promise<void> {
  const pretend = (at: number): Promise<unknown> =>
    db.dispatch(["pretend"], { user: users[at % users.length] ?? "", key: randomUUID() });
  for (let first = 0; first < count; first += CALLS_AT_ONCE)
    await Promise.all(Array.from({ length: Math.min(CALLS_AT_ONCE, count - first) }, (_, at) => pretend(first + at)));
}

export async function fillTimers(db: OrdersDatabase, users: readonly string[], unpaid: Unpaid): Promise<void> {
  const { count, firstTime, gapMs } = unpaid;
  for (let first = 0; first < count; first += TIMERS_AT_ONCE) {
    const times = Array.from({ length: TIMERS_AT_ONCE }, (_, at) => Math.round(firstTime + (first + at) * gapMs));
    await db.dispatch(["leaveUnpaid", times], { user: users[(first / TIMERS_AT_ONCE) % users.length] ?? "" });
  }
}
