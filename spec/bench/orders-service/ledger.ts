import type { Order } from "../../../examples/orders/schema.js";

export type StoredOrder = Pick<Order, "id" | "item" | "status">;
/** By the class of the error, with its first message. */
export type Refusals = Record<string, { count: number; readonly message: string }>;

/** What a member has seen since its last sample. */
export interface Observations {
  readonly acknowledged: [key: string, id: string, placedAt: number][];
  /** The whole results of some acknowledged calls. */
  readonly results: Order[];
  readonly refusals: Refusals;
  readonly latenciesMs: number[];
  /** From an order's transaction until its user's list shows it. */
  readonly listDelaysMs: number[];
  /** These two have the ids of orders. */
  readonly pipedOrders: string[];
  readonly pipedExpiries: string[];
  readonly pipeGaps: string[];
  /** The codes of problems and of process warnings. */
  readonly problems: string[];
}

export interface Check {
  readonly checked: number;
  readonly wrong: number;
  readonly example: string | undefined;
}

/** What the service has acknowledged and delivered, against which its members are checked. */
export class Ledger {
  /** By their keys. */
  readonly #orders = new Map<string, { readonly id: string; readonly dueAt: number }>();
  readonly #pipedOrders = new Set<string>();
  readonly #pipedExpiries = new Set<string>();
  readonly #pipeGaps: string[] = [];
  #refusals: Refusals = {};

  constructor(private readonly expiryMs: number) {}

  add(seen: Observations): void {
    for (const [key, id, placedAt] of seen.acknowledged) this.#orders.set(key, { id, dueAt: placedAt + this.expiryMs });
    for (const id of seen.pipedOrders) this.#pipedOrders.add(id);
    for (const id of seen.pipedExpiries) this.#pipedExpiries.add(id);
    this.#pipeGaps.push(...seen.pipeGaps);
    this.#refusals = mergeRefusals([this.#refusals, seen.refusals]);
  }

  checkRefusals(): Check {
    const wrong = countRefusals(this.#refusals);
    const messages = Object.entries(this.#refusals).map(([name, { message }]) => `${name}: ${message}`);
    return { checked: this.#orders.size + wrong, wrong, example: wrong > 0 ? messages.join("; ") : undefined };
  }

  /** The pipe owes each order, and each expiry that was due at `time`. It may repeat them. */
  checkPipe(time: number): Check {
    const [orders, due] = [[...this.#orders.values()], this.#dueAt(time)];
    return checkOf(orders.length + due.length, [
      ...this.#pipeGaps.map((reason) => `a gap: ${reason}`),
      ...orders.filter(({ id }) => !this.#pipedOrders.has(id)).map(({ id }) => `order ${id}`),
      ...due.filter((id) => !this.#pipedExpiries.has(id)).map((id) => `the expiry of order ${id}`),
    ]);
  }

  /** @param rows all orders of one member. */
  checkOrders(rows: readonly StoredOrder[]): Check {
    const idsByKey = new Map<string, string[]>();
    for (const { item, id } of rows) idsByKey.set(item, [...(idsByKey.get(item) ?? []), id]);
    const faults = [...this.#orders].flatMap(([key, { id }]) => {
      const ids = idsByKey.get(key) ?? [];
      return ids.length === 1 && ids[0] === id ? [] : [`order ${id} is stored as [${ids.join()}]`];
    });
    return checkOf(this.#orders.size, faults);
  }

  checkTimers(rows: readonly StoredOrder[], time: number): Check {
    const expired = new Set(rows.filter(({ status }) => status === "cancelled").map(({ id }) => id));
    const due = this.#dueAt(time);
    const faults = due.filter((id) => !expired.has(id)).map((id) => `order ${id}`);
    return checkOf(due.length, faults);
  }

  #dueAt(time: number): string[] {
    return [...this.#orders.values()].filter(({ dueAt }) => dueAt <= time).map(({ id }) => id);
  }
}

export function noObservations(): Observations {
  return {
    acknowledged: [],
    results: [],
    refusals: {},
    latenciesMs: [],
    listDelaysMs: [],
    pipedOrders: [],
    pipedExpiries: [],
    pipeGaps: [],
    problems: [],
  };
}

export function mergeRefusals(all: readonly Refusals[]): Refusals {
  const merged: Refusals = {};
  for (const [name, { count, message }] of all.flatMap((each) => Object.entries(each)))
    (merged[name] ??= { count: 0, message }).count += count;
  return merged;
}

export function countRefusals(refusals: Refusals): number {
  return Object.values(refusals).reduce((sum, { count }) => sum + count, 0);
}

export function checkOf(checked: number, faults: readonly string[]): Check {
  return { checked, wrong: faults.length, example: faults[0] };
}
