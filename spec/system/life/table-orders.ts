/** The orders service of `examples/orders` as a reducer with tables. It has the same actions and queries. */
import { type PipedTransition, type ReducerContext, Table } from "../../../lib/index.js";

export interface Order {
  readonly id: string;
  readonly item: string;
  readonly status: "unpaid" | "paid" | "cancelled";
  readonly placedAt: number;
  readonly user: string;
  /** The migration adds it. */
  readonly note?: null;
  /** Each release from 2 on has new terms of sale, which must not apply to earlier orders. */
  readonly terms?: number;
}

export interface Shop {
  readonly orders: Table<Order>;
  /** The user of each open page. */
  readonly tabs: Table<string>;
  /** The order that the latest action has changed. */
  readonly changed: Order | null;
}

export type Action =
  | readonly ["place", item: string]
  | readonly ["pay" | "expire", id: string]
  | readonly ["purge" | "arrive"]
  | readonly ["leave", client: number, user: string];

const initial: Shop = { orders: new Table(), tabs: new Table(), changed: null };

export const queries = {
  all: ({ state }: { state: Shop }) => state.orders.range(),
  mine: ({ state, user }: { state: Shop; user: string }) => state.orders.range().filter((order) => order.user === user),
  online: ({ state }: { state: Shop }) => [...new Set(state.tabs.range())].sort().map((user) => ({ user })),
};

/** What the webhook must hear of. A reducer's pipe has no results, so the action must say it all. */
export function settledBy({ action }: PipedTransition<Action>): Pick<Order, "id" | "status">[] {
  if (action?.[0] !== "pay" && action?.[0] !== "expire") return [];
  return [{ id: action[1], status: action[0] === "pay" ? "paid" : "cancelled" }];
}

/**
 * The options of `openReplicated` for a release. Each release after 0 has a migration.
 * @param isCareless true if the reducer has the rules of the next release already, without its migration.
 */
export function tableOrders(version: number, payWithinMs: number, isCareless = false) {
  const result = ({ changed }: Shop): Order | null => changed;
  const timers = (action: Action): Action => action;
  const migrationFrom = (from: number) => ({ before: reducerOf(from, payWithinMs), up: withNotes, timers, result });
  const migrations = Object.fromEntries(Array.from({ length: version }, (_, from) => [from + 1, migrationFrom(from)]));
  const reducer = reducerOf(isCareless ? version + 1 : version, payWithinMs);
  return { context: true as const, initial, reducer, result, queries, version, versionOf: () => 0, migrations };
}

function reducerOf(version: number, payWithinMs: number) {
  return (shop: Shop, action: Action, context: ReducerContext<Action>): Shop => {
    const { now, user, client, random, at, whenGone, cancel } = context;
    switch (action[0]) {
      case "place": {
        const id = random().toString(36).slice(2);
        const order: Order = {
          id,
          user,
          item: action[1],
          status: "unpaid",
          placedAt: now,
          ...(version > 0 && NO_NOTE),
          ...(version > 1 && { terms: version }),
        };
        at(`expire/${id}`, now + payWithinMs, ["expire", id]);
        return { ...shop, orders: shop.orders.with(id, order), changed: order };
      }
      case "pay":
        requireOwner(shop, action[1], user);
        cancel(`expire/${action[1]}`);
        return settle(shop, action[1], "paid");
      case "expire":
        return settle(shop, action[1], "cancelled");
      case "arrive":
        whenGone(`tab/${client}`, ["leave", client, user]);
        return { ...shop, tabs: shop.tabs.with(client, user) };
      case "leave":
        return { ...shop, tabs: shop.tabs.without(action[1]) };
      case "purge":
        return shop; // no order gets old enough
    }
  };
}

function requireOwner({ orders }: Shop, id: string, user: string): void {
  const order = orders.get(id);
  if (order !== undefined && order.user !== user) throw new Error(`order ${id} belongs to another user`);
}

function settle(shop: Shop, id: string, status: "paid" | "cancelled"): Shop {
  const unpaid = shop.orders.get(id);
  if (unpaid?.status !== "unpaid") throw new Error(`there is no unpaid order ${id}`);
  const order = { ...unpaid, status };
  return { ...shop, orders: shop.orders.with(id, order), changed: order };
}

const NO_NOTE = { note: null };

function withNotes(shop: Shop): Shop {
  return { ...shop, orders: new Table(shop.orders.range().map((order) => [order.id, { ...order, ...NO_NOTE }])) };
}
