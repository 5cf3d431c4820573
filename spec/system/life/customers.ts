import { ActionRefusedError, ProposalIndeterminateError, type Store, TimeoutError } from "../../../lib/index.js";
import type { Action, Order } from "./table-orders.js";

type Till = Pick<Store<unknown, Action, Order | null>, "dispatch">;

/** Places orders without end, pays every other one, and remembers what was acknowledged. */
export class Customers {
  /** Each order as it was placed, and again as it was paid. A call counts for the history in which it has begun. */
  #receipts: Order[] = [];
  #items = 0;
  #isShopping = true;

  constructor(private readonly store: Till) {}

  /** What has been acknowledged so far. */
  get receipts(): readonly Order[] {
    return [...this.#receipts];
  }

  /** A new history promises only the `kept` receipts. Call it while the old one has ended, and the new one not begun. */
  rewind(kept: readonly Order[]): void {
    this.#receipts = [...kept];
  }

  /** Resolves after `leave`. */
  async shop(pause: () => Promise<unknown>): Promise<void> {
    for (let count = 0; this.#isShopping; count += 1) {
      const { id } = await this.place();
      if (count % 2 === 0) await this.#pay(id);
      await pause();
    }
  }

  leave(): void {
    this.#isShopping = false;
  }

  place(): Promise<Order> {
    const item = `item ${(this.#items += 1)}`;
    return this.#send(["place", item], item);
  }

  /** The order may have expired, or a new history may lack it. */
  async #pay(id: string): Promise<void> {
    await this.#send(["pay", id], id).catch((error: unknown) => {
      if (!(error instanceof ActionRefusedError && error.message.includes("there is no unpaid order"))) throw error;
    });
  }

  async #send(action: Action, key: string): Promise<Order> {
    for (;;) {
      const receipts = this.#receipts;
      try {
        const order = (await this.store.dispatch(action, { key })).value as Order;
        receipts.push(order);
        return order;
      } catch (error) {
        if (!(error instanceof TimeoutError || error instanceof ProposalIndeterminateError)) throw error;
      }
    }
  }
}

/** Says how the orders contradict the receipts, or each other. */
export function contradictions(orders: readonly Order[], receipts: readonly Order[]): string[] {
  const byItem = new Map(orders.map((order) => [order.item, order]));
  const doubled = orders.filter((order) => byItem.get(order.item) !== order);
  const broken = receipts.filter(({ id, user, item, placedAt, status }) => {
    const order = byItem.get(item);
    const isSame = order?.id === id && order.user === user && order.placedAt === placedAt;
    return !isSame || (status === "paid" && order.status !== "paid");
  });
  return [
    ...doubled.map(({ item }) => `${item} is ordered twice`),
    ...broken.map((order) => `${JSON.stringify(order)} has become ${JSON.stringify(byItem.get(order.item))}`),
  ];
}
