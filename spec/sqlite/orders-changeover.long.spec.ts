import { rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { EXAMPLE_TOKEN } from "../package/docs/user-project.js";
import { useCopyOf } from "../package/examples/copy.js";
import { defined } from "../support/defined.js";
import { needing } from "../support/skipping.js";
import { Patience } from "../system/life/patience.js";
import { OrdersCluster } from "./orders-cluster.js";
import { HAS_OLD_BUILDS, writeAnHourLater, writeEarlierReleases } from "./orders-releases.js";
import { everyTenth, keyOf, Webhook } from "./orders-webhook.js";
import { type Id, IDS, type Order, post, whenReady } from "./orders.js";
import { describeWithSqlite } from "./support.js";

const ORDER_GAP_MS = 200;
const describeWithOldBuilds = needing("builds of 0.3.0 and 0.4.0 (see CONTRIBUTING.md)", HAS_OLD_BUILDS, describe);

describeWithSqlite("the orders service", () => {
  describeWithOldBuilds("after rxraft 0.3.0, where it had an outbox, and after 0.4.0", () => {
    const copy = useCopyOf("orders");
    beforeAll(() => writeEarlierReleases(join(copy.directory, "..")));
    beforeAll(() => writeAnHourLater(copy.directory));

    it("changes over to a pipe in two deployments under payments, which all arrive in order", async () => {
      const patience = new Patience();
      await using webhook = await Webhook.open(everyTenth);
      await using cluster = await OrdersCluster.open(copy, IDS, { WEBHOOK_URL: webhook.url, PAY_WITHIN_MS: "2000" });
      await Promise.all(IDS.map((id) => cluster.deploy(id, "outbox")));
      await using customer = new Customer(cluster, patience);
      const deploy = async (id: Id, release: string): Promise<void> => {
        await cluster.deploy(id, release);
        await customer.paysAtEachMember();
      };
      await customer.paysAtEachMember();

      await deploy("a", "changeover");
      await deploy("b", "changeover");
      const waiting = { name: "webhook", startIndex: null, waitsFor: expect.stringMatching(/format 5 .*\bc\b/) };
      await patience.until(async () => expect(await cluster.pipeOf("b")).toMatchObject(waiting));
      await patience.until(() => expect(cluster.stderrOf("b")).toContain("RXRAFT_PIPE_WAITS"));
      await cluster.compare(patience);

      // The outbox gets stuck at one row, which the pipe could overtake.
      const stuck = webhook.calls.length;
      webhook.fails = () => webhook.calls.at(-1) === webhook.calls[stuck];
      await customer.paysAtEachMember();
      const before = await cluster.appliedBy("a");
      await deploy("c", "changeover");
      await patience.until(async () => expect((await cluster.pipeOf("a")).backlog).toBeGreaterThan(0));
      const { startIndex } = await cluster.pipeOf("a");
      expect(startIndex).toBeGreaterThan(before);
      expect(startIndex).toBeLessThan(await cluster.appliedBy("a"));
      await customer.paysAtEachMember();
      expect([...new Set(webhook.calls.slice(stuck))]).toEqual([webhook.calls[stuck]]);
      webhook.fails = everyTenth;
      await webhook.whenArrived(customer.paid.map(keyOf)); // the last ones come through the pipe, so the outbox is empty

      for (const id of IDS) await deploy(id, "orders");
      await customer.leave();
      const [paid, expired] = [customer.paid.map(keyOf), customer.unpaid.map(({ id }) => `${id}/cancelled`)];
      await webhook.whenArrived([...paid, ...expired]);
      expect(webhook.arrivalsOf(paid)).toEqual(paid);
      expect(paid.map((key) => webhook.arrivals.get(key))).toEqual(customer.paid);
      expect(webhook.arrivals.size).toBe(paid.length + expired.length);
      for (const id of IDS) expect(await cluster.pipeOf(id)).toMatchObject({ startIndex, waitsFor: null, missed: 0 });
      await cluster.compare(patience);
    });

    it("reads plain SQL beside a member of 0.3.0, and writes it only once that is upgraded", async () => {
      await using cluster = await OrdersCluster.open(copy, ["a", "b"], {});
      await Promise.all([cluster.deploy("a", "outbox"), cluster.deploy("b", "outbox")]);
      await post(`${cluster.originOf("b")}/orders`, { item: "teapot" });
      await cluster.deploy("a", "with-sql");
      const sql = "UPDATE orders SET item = item || 's' RETURNING item";
      const correct = (...flags: string[]) => cluster.sql("a", sql, "--timeout-s", "300", ...flags);
      const request = {
        method: "POST",
        headers: { authorization: `Bearer ${EXAMPLE_TOKEN}` },
        body: JSON.stringify({ sql, write: true }),
      };
      expect(await (await fetch(`${cluster.originOf("a")}/raft/sql`, request)).json()).toEqual({
        error: { code: "timeout", message: expect.stringMatching(/format 5 .*\bb\b/) },
      });
      expect((await correct()).lines).toContain("teapots");
      await cluster.deploy("b", "with-sql");
      expect(await correct("--write")).toMatchObject({ code: 0 });
      expect((await cluster.sql("b", "SELECT item FROM orders")).lines).toEqual(["item", "teapots", "(1 row)"]);
    });

    it("takes no payment and keeps the outbox while a member of 0.3.0 remains", async () => {
      await using webhook = await Webhook.open();
      await using cluster = await OrdersCluster.open(copy, IDS, { WEBHOOK_URL: webhook.url });
      await Promise.all(IDS.map((id) => cluster.deploy(id, "outbox")));
      const { order } = await post(`${cluster.originOf("b")}/orders`, { item: "teapot" });
      const payAt = (id: Id) => post(`${cluster.originOf(id)}/orders/${order.id}/pay`, {}, "k");

      await cluster.start("a", "orders");
      await new Patience().until(() => expect(cluster.stderrOf("a")).toContain("the pipe must start first"));
      expect((await fetch(`${cluster.originOf("a")}/raft/readyz`)).status).toBe(503);
      expect(await payAt("a")).toMatchObject({ status: 503, order: { message: expect.stringContaining("pipe") } });
      expect(await payAt("b")).toMatchObject({ status: 200 });
      await webhook.whenArrived([`${order.id}/paid`]);

      await cluster.start("b", "orders");
      await cluster.deploy("c", "orders");
      await whenReady(cluster.originOf("a"));
    });

    it("keeps the waiting rows of a restored backup until code with an outbox has sent them", async () => {
      await using webhook = await Webhook.open(() => true);
      await using cluster = await OrdersCluster.open(copy, ["a"], { WEBHOOK_URL: webhook.url });
      const origin = cluster.originOf("a");
      const buy = async (): Promise<string> => {
        const { order } = await post(`${origin}/orders`, { item: "teapot" });
        return keyOf((await post(`${origin}/orders/${order.id}/pay`, {})).order);
      };
      await cluster.deploy("a", "outbox");
      const keys = [await buy(), await buy()];
      await cluster.rxraft("backup", "old.backup", "--endpoint", `${origin}/raft`);
      await cluster.stop("a");
      rmSync(join(cluster.directory, "a"), { recursive: true });
      const node = ["--id", "a", "--data", "a", "--peers", cluster.peers];
      await cluster.rxraft("restore", "old.backup", ...node, "--lock-wait-s", "0", "--yes");
      webhook.fails = () => false;

      await cluster.start("a", "orders");
      await new Patience().until(() => expect(cluster.stderrOf("a")).toContain("the outbox must be empty"));
      expect(await post(`${origin}/orders`, { item: "kettle" })).toMatchObject({ status: 503 });
      await cluster.deploy("a", "changeover");
      keys.push(await buy());
      await webhook.whenArrived(keys);
      await cluster.deploy("a", "orders");
      keys.push(await buy());
      await webhook.whenArrived(keys);
      expect([...webhook.arrivals.keys()]).toEqual(keys);
    });

    it.each([
      ["0.3.0", "outbox"],
      ["0.4.0", "0.4.0"],
    ])("keeps the orders, keys, pending timers and undelivered webhooks of %s", async (_, release) => {
      await using webhook = await Webhook.open(() => true);
      await using cluster = await OrdersCluster.open(copy, ["a"], { WEBHOOK_URL: webhook.url });
      const url = `${cluster.originOf("a")}/orders`;
      await cluster.deploy("a", release);
      const { order: unpaid } = await post(url, { item: "teapot" }, "k");
      const { order } = await post(url, { item: "kettle" });
      const { order: paid } = await post(`${url}/${order.id}/pay`, {});
      await cluster.stop("a");
      expect(webhook.arrivals.size).toBe(0);

      webhook.fails = () => false;
      if (release === "outbox") {
        await cluster.deploy("a", "changeover");
        await new Patience().until(async () =>
          expect((await cluster.sql("a", "SELECT id FROM outbox")).lines).toContain("(0 rows)"),
        );
      }
      await cluster.deploy("a", "orders");
      expect(await post(url, { item: "teapot" }, "k")).toEqual({ status: 201, order: unpaid });
      expect(await (await fetch(url)).json()).toMatchObject([paid, unpaid]);

      await cluster.deploy("a", "an-hour-later");
      const expired = { ...unpaid, status: "cancelled", user: "guest" };
      await webhook.whenArrived([paid, expired].map(keyOf));
      expect([...webhook.arrivals.values()]).toEqual([paid, expired]);
    });

    it("tells the webhook of a timer of 0.3.0 that is due before the pipe has started", async () => {
      await using webhook = await Webhook.open();
      await using cluster = await OrdersCluster.open(copy, ["a"], { WEBHOOK_URL: webhook.url });
      await cluster.deploy("a", "outbox");
      const { order } = await post(`${cluster.originOf("a")}/orders`, { item: "teapot" });

      await cluster.deploy("a", "an-hour-later");
      const expired = { ...order, status: "cancelled", user: "guest" };
      await webhook.whenArrived([keyOf(expired)]);
      expect([...webhook.arrivals.values()]).toEqual([expired]);
    });

    it("replaces the members of 0.4.0 one at a time under payments, which all arrive in order", async () => {
      const patience = new Patience();
      await using webhook = await Webhook.open();
      await using cluster = await OrdersCluster.open(copy, IDS, { WEBHOOK_URL: webhook.url, ORDERS_ENV: "production" });
      await Promise.all(IDS.map((id) => cluster.deploy(id, "0.4.0")));
      await using customer = new Customer(cluster, patience);
      for (const id of IDS) {
        await cluster.deploy(id, "orders");
        await customer.paysAtEachMember();
      }
      await customer.leave();
      const paid = customer.paid.map(keyOf);
      await webhook.whenArrived(paid);
      expect([...webhook.arrivals.keys()]).toEqual(paid);
      await cluster.compare(patience);
    });

    it("takes over stopped data with an empty outbox, and gives the guest its orders and keys", async () => {
      await using webhook = await Webhook.open();
      await using cluster = await OrdersCluster.open(copy, ["a"], { WEBHOOK_URL: webhook.url });
      const url = `${cluster.originOf("a")}/orders`;
      await cluster.deploy("a", "outbox");
      const { order } = await post(url, { item: "teapot" }, "k");
      expect(order).not.toHaveProperty("user");

      await cluster.deploy("a", "orders");
      const paid = { ...order, status: "paid", user: "guest" };
      expect((await post(url, { item: "teapot" }, "k")).order).toEqual(order);
      expect((await post(`${url}/${order.id}/pay`, {})).order).toEqual(paid);
      await webhook.whenArrived([keyOf(paid)]);
    });
  });
});

/** Makes one call at a time, so the order of its payments is that of the log. It lets every fourth order expire. */
class Customer {
  readonly paid: Order[] = [];
  readonly unpaid: Order[] = [];
  /** The members that have taken a payment. */
  readonly #tills = new Set<Id>();
  readonly #shopping: Promise<void>;
  #isShopping = true;

  constructor(
    private readonly cluster: OrdersCluster,
    private readonly patience: Patience,
  ) {
    this.#shopping = this.#shop();
    this.#shopping.catch(patience.fail);
  }

  paysAtEachMember(): Promise<void> {
    this.#tills.clear();
    return this.patience.until(() => expect(this.#tills).toEqual(new Set(IDS)));
  }

  leave(): Promise<void> {
    this.#isShopping = false;
    return this.#shopping;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.leave();
  }

  async #shop(): Promise<void> {
    for (let count = 1; this.#isShopping; count += 1) {
      const { status, order } = await this.#send(count, "/orders", `order ${count}`);
      expect(status).toBe(201);
      if (count % 4 === 0 || !(await this.#pay(count, order))) this.unpaid.push(order);
      await setTimeout(ORDER_GAP_MS);
    }
  }

  /** Resolves with false if the order has expired. */
  async #pay(turn: number, { id }: Order): Promise<boolean> {
    const { member, status, order } = await this.#send(turn, `/orders/${id}/pay`, id);
    if (status === 200) {
      this.paid.push(order);
      this.#tills.add(member);
    } else expect(order).toMatchObject({ message: expect.stringContaining("there is no unpaid order") });
    return status === 200;
  }

  /** Tries one member after the other, until one knows the outcome. */
  #send(turn: number, path: string, key: string) {
    return this.patience.until(async () => {
      const member = defined(IDS[(turn += 1) % IDS.length]);
      const answer = await post(this.cluster.originOf(member) + path, { item: "teapot" }, key);
      expect([503, 504]).not.toContain(answer.status);
      return { member, ...answer };
    });
  }
}
