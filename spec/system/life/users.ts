import { setTimeout } from "node:timers/promises";
import { StorageFullError } from "../../../lib/index.js";
import { connect, type Lock, type RemoteStore } from "../../../lib/remote/client/index.js";
import { TTL_MS } from "../../../lib/store/coordination/claim.js";
import { keyOf, type Webhook } from "../../sqlite/orders-webhook.js";
import { defined } from "../../support/defined.js";
import { contradictions, Customers } from "./customers.js";
import type { Patience } from "./patience.js";
import { RouteUsers } from "./routes.js";
import type { Service } from "./service.js";
import type { Action, Order, queries } from "./table-orders.js";

type Page = RemoteStore<undefined, Action, Order | null, typeof queries>;

const ORDER_GAP_MS = 200;
/** A call through the balancer waits as long as it takes. */
const PATIENT = { timeoutMs: 600_000 };

/** One page stays open behind the balancer for the whole life. It orders, follows two queries, and holds a lock. */
export class Users {
  readonly customers: Customers;
  readonly #routeUsers: RouteUsers;
  readonly #shopping: Promise<void>;
  #orders: readonly Order[] = [];
  #online: readonly string[] = [];
  #checks = 0;
  #greatestToken: number;
  #mayDisksBeFull = false;
  /** What the page does in its next gap between two orders. */
  #interlude: (() => Promise<void>) | null = null;

  static async arrive(service: Service, patience: Patience, webhook: Webhook): Promise<Users> {
    const page = await open(service.url, "ada", patience, { presence: ["arrive"] });
    // With the longest TTL, no slow machine costs the lock.
    const lock = await page.lock("stock", { ttlMs: TTL_MS.max, ...PATIENT });
    return new Users(service, patience, webhook, page, lock);
  }

  private constructor(
    private readonly service: Service,
    private readonly patience: Patience,
    readonly webhook: Webhook,
    private readonly page: Page,
    private readonly lock: Lock,
  ) {
    const error = patience.fail;
    page.follow("all").subscribe({ next: (orders) => (this.#orders = orders), error });
    page.follow("online").subscribe({ next: (tabs) => (this.#online = tabs.map(({ user }) => user)), error });
    this.#routeUsers = new RouteUsers(service, patience);
    this.customers = new Customers({ dispatch: (...call) => this.#dispatch(...call) });
    this.#shopping = this.customers.shop(() => this.#interlude?.() ?? setTimeout(ORDER_GAP_MS)).catch(error);
    this.#greatestToken = lock.fencingToken;
  }

  async leave(): Promise<void> {
    this.customers.leave();
    await this.page.stop();
    await this.#shopping;
  }

  /** The page orders nothing meanwhile. Timers and jobs go on. */
  async whilePaused(work: () => Promise<void>): Promise<void> {
    let isDone = false;
    this.#interlude = async () => {
      this.#interlude = null;
      await work();
      isDone = true;
    };
    await this.patience.until(() => expect(isDone).toBe(true));
  }

  /** Meanwhile, the page repeats a call that is refused for lack of room. At any other time, that fails the life. */
  async whileDisksMayBeFull(work: () => Promise<void>): Promise<void> {
    this.#mayDisksBeFull = true;
    await work();
    this.#mayDisksBeFull = false;
  }

  async #dispatch(...call: Parameters<Page["dispatch"]>): ReturnType<Page["dispatch"]> {
    for (;;) {
      const couldBeFull = this.#mayDisksBeFull;
      try {
        return await this.page.dispatch(...call);
      } catch (error) {
        if (!(error instanceof StorageFullError && (couldBeFull || this.#mayDisksBeFull))) throw error;
      }
      await setTimeout(ORDER_GAP_MS);
    }
  }

  /** Checks that every feature works, and that nothing acknowledged is missing. Resolves with the orders. */
  async check(): Promise<readonly Order[]> {
    this.#checks += 1;
    const begunAt = Date.now();
    const [orders] = await Promise.all([this.#checkOrders(), this.#checkVisitor(), this.#routeUsers.check()]);
    await this.#checkSchedule(begunAt);
    return orders;
  }

  /** The operator gives an order a new note with `rxraft sql`, and the page shows it. */
  async checkCorrection(): Promise<void> {
    const [{ id }, note] = [defined(this.#orders[0]), `correction ${this.#checks}`];
    const answer = await this.service.online("sql", `UPDATE orders SET note = '${note}' WHERE id = '${id}'`, "--write");
    expect(answer).toMatchObject({ outcome: "written", changes: 1 });
    await this.patience.until(() => expect(this.#orders).toContainEqual(expect.objectContaining({ id, note })));
  }

  /** The orders in the answer of a member, which has all that was acknowledged before. */
  async ordersOf(id: string): Promise<readonly Order[]> {
    await using direct = await open(this.service.originOf(id), "operator", this.patience);
    return await this.patience.until(() => direct.query("all"));
  }

  async #checkOrders(): Promise<readonly Order[]> {
    const { patience, service, customers } = this;
    const unpaid = await customers.place();
    const { receipts } = customers;
    for (const id of service.running.keys()) expect(contradictions(await this.ordersOf(id), receipts)).toEqual([]);

    // Timers end all unpaid orders, also those from before the step, and the live query shows that.
    const orders = await patience.until(() => {
      expect(this.#orders).toContainEqual(expect.objectContaining({ id: unpaid.id, status: "cancelled" }));
      const earlier = this.#orders.filter(({ placedAt }) => placedAt <= unpaid.placedAt);
      expect(earlier.filter(({ status }) => status === "unpaid")).toEqual([]);
      return earlier;
    });
    expect(contradictions(this.#orders, receipts)).toEqual([]);

    await this.#checkWebhook(orders, receipts);
    return orders;
  }

  /** The page pays for one order at a time, so its receipts have the order of the log. */
  async #checkWebhook(settled: readonly Order[], receipts: readonly Order[]): Promise<void> {
    const { patience, webhook } = this;
    const payments = receipts.filter(({ status }) => status === "paid").map(keyOf);
    const keys = [...settled.map(keyOf), ...payments].filter((key) => !webhook.rejects(key));
    await patience.until(() => expect(keys.filter((key) => !webhook.arrivals.has(key))).toEqual([]));
    expect(webhook.arrivalsOf(payments)).toEqual(payments);
  }

  /** Another page comes, asks for locks, and goes. */
  async #checkVisitor(): Promise<void> {
    const { patience, service, lock } = this;
    {
      await using visitor = await open(service.url, "bob", patience, { presence: ["arrive"] });
      await patience.until(() => expect(this.#online).toEqual(["ada", "bob"]));

      expect(await patience.until(() => visitor.tryLock(lock.name))).toBeNull();
      expect(lock.held).toBe(true);
      await patience.until(() => this.page.dispatch(["arrive"], { lock }));
      const { fencingToken } = await patience.until(() => visitor.lock(`check ${this.#checks}`));
      expect(fencingToken).toBeGreaterThan(this.#greatestToken);
      this.#greatestToken = fencingToken;
    }
    await patience.until(() => expect(this.#online).toEqual(["ada"]));
  }

  async #checkSchedule(since: number): Promise<void> {
    const runs = (): string[] =>
      this.service.processes.flatMap(({ lines }) => lines.filter((line) => line.startsWith("slot ")));
    const latestSlot = (): number => Math.max(...runs().map((line) => Number(line.split(" ")[1])));
    await this.patience.until(() => expect(latestSlot()).toBeGreaterThan(since));
    expect(runs()).toEqual([...new Set(runs())]);
  }
}

function open(origin: string, user: string, patience: Patience, options: { presence?: Action } = {}): Promise<Page> {
  return patience.until(() => connect(`${origin}/store`, { token: user, state: false, ...options }) as Promise<Page>);
}
