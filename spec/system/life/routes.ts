import { post } from "../../sqlite/orders.js";
import type { Patience } from "./patience.js";
import type { Service } from "./service.js";
import type { Order } from "./table-orders.js";

const USERS = ["cleo", "dan"] as const;

/** Two users who have no page. They call the service's routes, where a member acts for them. Their keys are the same. */
export class RouteUsers {
  /** The orders of the first check, which every later history has. */
  #first: readonly Order[] | undefined;
  #checks = 0;

  constructor(
    private readonly service: Service,
    private readonly patience: Patience,
  ) {}

  async check(): Promise<void> {
    const placed = await this.#placeForEach((this.#checks += 1));
    this.#first ??= placed;
    expect(placed.map(({ user }) => user)).toEqual(USERS);
    expect(await this.#placeForEach(1)).toEqual(this.#first);

    for (const order of [...this.#first, ...placed]) {
      const refusal = { message: expect.stringContaining("belongs to another user") };
      expect(await this.#post(`/orders/${order.id}/pay`, {}, undefined, "eve")).toMatchObject({ order: refusal });
    }
    for (const id of this.service.running.keys()) await Promise.all(placed.map((order) => this.#checkOwn(id, order)));
  }

  #placeForEach(check: number): Promise<Order[]> {
    const place = async (user: string): Promise<Order> => {
      const answer = await this.#post("/orders", { item: `item ${check} of ${user}` }, `check ${check}`, user);
      expect(answer).toMatchObject({ status: 201 });
      return answer.order as Order;
    };
    return Promise.all(USERS.map(place));
  }

  /** Repeats the request until a member knows its outcome. */
  #post(path: string, body: object, key: string | undefined, user: string): ReturnType<typeof post> {
    return this.patience.until(async () => {
      const answer = await post(this.service.url + path, body, key, user);
      expect([503, 504]).not.toContain(answer.status);
      return answer;
    });
  }

  /** A member's `query` and `follow` both have the order, and no order of another user. */
  async #checkOwn(member: string, { id, user }: Order): Promise<void> {
    const answers = await this.patience.until(async () => {
      const headers = { authorization: `Bearer ${user}` };
      const response = await fetch(`${this.service.originOf(member)}/mine`, { headers });
      expect(response.status).not.toBe(503);
      return (await response.json()) as Record<"queried" | "followed", Order[]>;
    });
    for (const orders of [answers.queried, answers.followed]) {
      expect(orders.map((order) => order.id)).toContain(id);
      expect(orders.filter((order) => order.user !== user)).toEqual([]);
    }
  }
}
