// The two services that rxraft runs beside a database server: a shop's orders, and a rate limiter.
import type * as Library from "../../../lib/index.js";
import type { QueryContext } from "../../../lib/open/sqlite/index.js";
import { closedLoop, KEYS, type Load, type LoadOrder } from "../load.js";
import { type Arrivals, openLoop, type Samples } from "../open-loop.js";
import type { NodeOptions } from "./applications.js";

export type Work = "orders" | "limiter";
/** `stale` is a read with `consistency: "stale"`. */
export type Operation = "write" | "read" | "stale";
type Call = () => Promise<unknown>;
/**
 * Only the orders have `take`, which lowers the stock of any item; `hot`, which always lowers that of the same; and
 * `followed`, which orders for one of the first `FOLLOWED_CUSTOMERS`.
 */
export type Calls = Record<Operation, Call> & Partial<Record<"take" | "hot" | "followed", Call>>;
export type Traffic = Record<"write" | "read", Samples>;

export const NOTE = "n".repeat(200);
export const HOT_ITEM = 0;
export const FOLLOWED_CUSTOMERS = 1000;
export const EXPIRY_MS = 600_000;
/** The round trip between two zones, and the sync of a disk there. */
export const PING_MS = 1;
export const SYNC_MS = 2;

type Context = Pick<QueryContext, "sql">;

/** The options of `openDatabase` for the orders. */
export const SHOP = {
  migrations: [schemaOfOrders("INTEGER")],
  transactions: {
    order({ sql }: Context, customer: number, item: number, note: string) {
      sql`UPDATE stock SET units = units - 1 WHERE item = ${item}`;
      sql`UPDATE customers SET orders = orders + 1 WHERE id = ${customer}`;
      return sql`INSERT INTO orders (customer, item, note) VALUES (${customer}, ${item}, ${note}) RETURNING id`[0];
    },
    take({ sql }: Context, item: number) {
      const [{ units }] = sql`SELECT units FROM stock WHERE item = ${item}` as [{ units: number }];
      sql`UPDATE stock SET units = ${units - 1} WHERE item = ${item}`;
      return units - 1;
    },
  },
  queries: {
    latest: ({ sql }: Context, customer: number) =>
      sql`SELECT id, item FROM orders WHERE customer = ${customer} ORDER BY id DESC LIMIT 3`,
  },
};

/**
 * Each customer begins with three orders, so that a read returns as many rows from a slow system as from a fast one.
 * @param idType the column type that numbers new rows.
 */
export function schemaOfOrders(idType: "INTEGER" | "BIGSERIAL"): string {
  return `
    CREATE TABLE stock (item INTEGER PRIMARY KEY, units INTEGER NOT NULL);
    CREATE TABLE customers (id INTEGER PRIMARY KEY, orders INTEGER NOT NULL);
    CREATE TABLE orders (id ${idType} PRIMARY KEY, customer INTEGER NOT NULL, item INTEGER NOT NULL, note TEXT);
    CREATE INDEX orders_of_customer ON orders (customer, id);
    WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < ${KEYS - 1})
      INSERT INTO stock SELECT i, 1000000 FROM n;
    INSERT INTO customers SELECT item, 3 FROM stock;
    INSERT INTO orders (customer, item) SELECT id, item FROM customers, stock WHERE item < 3 ORDER BY item, id`;
}

interface Hit {
  readonly type: "hit" | "forget";
  readonly user: string;
}

export async function openLimiter({ openReplicated, Table }: typeof Library, node: NodeOptions) {
  return await openReplicated({
    node,
    context: true,
    initial: new Table<number, string>(),
    reducer(hits, { type, user }: Hit, { now, at }) {
      if (type === "forget") return hits.without(user);
      at(user, now + EXPIRY_MS, { type: "forget", user });
      return hits.with(user, (hits.get(user) ?? 0) + 1);
    },
    queries: { hits: ({ state }, user: string) => state.get(user) },
  });
}

/** A customer or an item. */
export function anyId(): number {
  return Math.floor(Math.random() * KEYS);
}

export function anyUser(): string {
  return `u${anyId()}`;
}

/** What the stores of members and of clients have in common. */
export interface AnyStore {
  dispatch(action: unknown): Promise<unknown>;
  query(name: string, argument: unknown, options?: { readonly consistency: "stale" }): Promise<unknown>;
}

export function callsOf(store: AnyStore, work: Work): Calls {
  const [query, anyArgument] = work === "orders" ? ["latest", anyId] : ["hits", anyUser];
  return {
    write: () =>
      store.dispatch(work === "orders" ? ["order", anyId(), anyId(), NOTE] : { type: "hit", user: anyUser() }),
    read: () => store.query(query, anyArgument()),
    stale: () => store.query(query, anyArgument(), { consistency: "stale" }),
    ...(work === "orders" && {
      take: () => store.dispatch(["take", anyId()]),
      hot: () => store.dispatch(["take", HOT_ITEM]),
      followed: () => store.dispatch(["order", anyId() % FOLLOWED_CUSTOMERS, anyId(), NOTE]),
    }),
  };
}

/** Each call comes from a task of its own, as from a request. */
export function loadWith(calls: Calls, order: LoadOrder): Promise<Load> {
  const { operation = "write" } = order;
  const call = calls[operation as keyof Calls];
  if (call === undefined) throw new Error(`this service has no operation "${operation}"`);
  return closedLoop({ ...order, isApart: true }, call);
}

/** Writes and reads arrive independently, each at the given rate. */
export async function trafficWith(calls: Calls, arrivals: Arrivals): Promise<Traffic> {
  const [write, read] = await Promise.all([openLoop(arrivals, calls.write), openLoop(arrivals, calls.read)]);
  return { write, read };
}
