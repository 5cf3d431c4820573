import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import Database from "better-sqlite3";
import { filter, firstValueFrom, skip, Subject } from "rxjs";
import { ActionRefusedError, connect } from "../../lib/remote/client/index.js";
import { lineOf, useCopyOf } from "../package/examples/copy.js";
import type { Child } from "../support/child.js";
import { defined } from "../support/defined.js";
import { everyTenth, keyOf, Webhook } from "./orders-webhook.js";
import { type Id, IDS, type Order, PEERS, post, shutDown, URLS, whenReady } from "./orders.js";

jest.setTimeout(600_000); // a test starts and kills many processes

describe("the orders service", () => {
  const copy = useCopyOf("orders", { isCompiled: true });

  it("runs alone, answers errors with statuses, and limits what a page may do", async () => {
    const member = await start("orders", {});
    const origin = await copy.translate(URLS.a);
    const url = `${origin}/orders`;
    await whenReady(origin);
    const { order } = await post(url, { item: "teapot" }, "k");
    expect(await post(url, { item: "teapot" }, "k")).toEqual({ status: 201, order });
    expect(await post(url, { item: "kettle" }, "k")).toMatchObject({ status: 422 });
    expect(await post(url, { item: "" })).toMatchObject({ status: 400 });
    expect(await post(url, { item: "kettle" }, "")).toMatchObject({ status: 400 });
    expect(await post(url, { item: "half a pair \ud83d" })).toMatchObject({ status: 201 });
    expect(await post(`${url}/${order.id}/pay`, {})).toEqual({ status: 200, order: { ...order, status: "paid" } });
    expect(await post(`${url}/${order.id}/pay`, {})).toMatchObject({ status: 409 });
    expect((await fetch(`${url}/unknown`)).status).toBe(404);
    await lineOf(member, new RegExp(`${order.id} is paid`));

    const page = await connect(`${origin}/store`, { token: "ada", state: false });
    for (const action of [["expire", order.id], ["place", {}], null])
      await expect(page.dispatch(action)).rejects.toMatchObject({ name: "AccessError" });
    await page.stop();
    await shutDown(member);
  });

  it("lets users pay and cancel only their own orders, and keeps their keys apart", async () => {
    const member = await start("orders", { NODE_ID: "users" });
    const origin = await copy.translate(URLS.a);
    const url = `${origin}/orders`;
    await whenReady(origin);
    const place = async (user?: string) => (await post(url, { item: "teapot" }, "k", user)).order;
    const [ofAda, ofBob, ofGuest] = await Promise.all([place("ada"), place("bob"), place()]);
    expect([ofAda.user, ofBob.user, ofGuest.user]).toEqual(["ada", "bob", "guest"]);
    expect(await post(url, { item: "teapot" }, "k", "Not A Name")).toMatchObject({ status: 401 });

    const page = await connect(`${origin}/store`, { token: "bob", state: false });
    expect(await page.dispatch(["place", "teapot"], { key: "k" })).toMatchObject({ value: ofBob });
    for (const verb of ["pay", "cancel"]) {
      await expect(page.dispatch([verb, ofAda.id])).rejects.toThrow(ActionRefusedError);
      for (const [key, user] of [[verb, "bob"], [verb], []])
        expect(await post(`${url}/${ofAda.id}/${verb}`, {}, key, user)).toMatchObject({ status: 409 });
      expect(await post(`${url}/${ofGuest.id}/${verb}`, {}, verb, "ada")).toMatchObject({ status: 409 });
    }
    expect((await post(`${url}/${ofAda.id}/pay`, {}, undefined, "ada")).order.status).toBe("paid");
    expect((await post(`${url}/${ofBob.id}/cancel`, {}, undefined, "bob")).order.status).toBe("cancelled");
    await lineOf(member, /is cancelled/);
    expect(member.lines.slice(1)).toEqual([`order ${ofAda.id} is paid`, `order ${ofBob.id} is cancelled`]);
    await page.stop();
    await shutDown(member);
  });

  it("refuses orders in a long outage of the webhook, and afterwards sends all that it has acknowledged", async () => {
    const { begin, edit } = releaseEditor();
    begin("small-backlog");
    edit("jobs.js", /maxBatch: \d+/, "$&, maxBacklogBytes: 16_384, maxRetryDelayMs: 1000");
    await using webhook = await Webhook.open(() => true);
    const member = await start("small-backlog", { NODE_ID: "small", WEBHOOK_URL: webhook.url });
    const origin = await copy.translate(URLS.a);
    await whenReady(origin);
    const keys: string[] = [];
    let answer;
    do {
      answer = await post(`${origin}/orders`, { item: "teapot".repeat(30) });
      if (answer.status < 300) answer = await post(`${origin}/orders/${answer.order.id}/pay`, {});
      if (answer.status < 300) keys.push(keyOf(answer.order));
    } while (answer.status < 300 && keys.length < 100);
    expect(answer.status).toBe(503);
    expect(keys.length).toBeGreaterThan(5);
    webhook.fails = () => false;
    await webhook.whenArrived(keys);
    expect((await member.kill()).stderr).not.toMatch(/the webhook has missed/);
  });

  it("cancels an unpaid order, and calls the webhook again after an error", async () => {
    await using webhook = await Webhook.open((call) => call === 1);
    const member = await start("orders", { NODE_ID: "hasty", PAY_WITHIN_MS: "1", WEBHOOK_URL: webhook.url });
    const origin = await copy.translate(URLS.a);
    await whenReady(origin);
    const { order } = await post(`${origin}/orders`, { item: "teapot" });
    const key = `${order.id}/cancelled`;
    await webhook.whenArrived([key]);
    expect(webhook.calls).toEqual([key, key]);
    expect(webhook.arrivals.get(key)).toEqual({ ...order, status: "cancelled" });
    expect(await (await fetch(`${origin}/orders/${order.id}`)).json()).toEqual({ ...order, status: "cancelled" });
    await shutDown(member);
  });

  it("repeats only the failed call, and not its batch, if the webhook fails every tenth call", async () => {
    await using webhook = await Webhook.open(() => true);
    const member = await start("orders", { NODE_ID: "flaky", WEBHOOK_URL: webhook.url });
    const origin = await copy.translate(URLS.a);
    await whenReady(origin);
    const keys: string[] = [];
    while (keys.length < 40) {
      const { order } = await post(`${origin}/orders`, { item: "teapot" });
      keys.push(keyOf((await post(`${origin}/orders/${order.id}/pay`, {})).order));
    }
    const outage = webhook.calls.length;
    webhook.fails = everyTenth;
    await webhook.whenArrived(keys);
    const accepted = webhook.calls.filter((_, at) => at >= outage && !everyTenth(at + 1));
    expect(accepted).toEqual(keys);
    await shutDown(member);
  });

  it("has every acknowledged order on every member after five releases under steady orders", async () => {
    writeReleases();
    await using webhook = await Webhook.open();
    const env = { PEERS: await copy.translate(PEERS), WEBHOOK_URL: webhook.url };
    const origins = { ...URLS };
    for (const id of IDS) origins[id] = await copy.translate(URLS[id]);
    const dataOf = (id: Id): string => join(copy.directory, `data/orders-${id}`);
    const members = new Map<Id, Child>();
    const launch = async (id: Id, release: string): Promise<void> => {
      members.set(id, await start(release, { ...env, NODE_ID: id }));
      await whenReady(origins[id]);
    };
    await Promise.all(IDS.map((id) => launch(id, "orders")));
    await using customers = new Customers(Object.values(origins));
    const rollOut = async (release: string): Promise<Order> => {
      for (const id of IDS) {
        await shutDown(defined(members.get(id)));
        await launch(id, release);
        await customers.servedBy(origins[id]);
      }
      return customers.servedBy(origins.a);
    };

    expect(await customers.servedBy(origins.a)).not.toHaveProperty("note");
    expect(await rollOut("added-column")).toMatchObject({ note: null });
    expect(await rollOut("edited-place")).toMatchObject({ note: expect.any(String) });
    await customers.stopPaying();
    await rollOut("deleted-pay");
    expect(await rollOut("orders")).not.toHaveProperty("note");
    // The new member lacks a transaction that the cluster has run many times.
    await defined(members.get("b")).kill();
    rmSync(dataOf("b"), { recursive: true });
    await launch("b", "deleted-pay");
    await customers.servedBy(origins.b);
    await customers.leave();

    const acknowledged = [...customers.orders.values()].sort((x, y) => (x.id < y.id ? -1 : 1));
    const paid = acknowledged.flatMap(({ id, status }) => (status === "paid" ? [`${id}/paid`] : []));
    expect(paid).not.toEqual([]);
    await webhook.whenArrived(paid);
    expect(new Set(webhook.calls)).toEqual(new Set(paid));
    await Promise.all(Object.values(origins).map(whenReady));
    await Promise.all([...members.values()].map(shutDown));
    for (const id of IDS) {
      const file = new Database(join(dataOf(id), "state/db.sqlite"));
      const rows = file
        .prepare("SELECT id, number, item, status, placed_at AS placedAt, user, note FROM orders ORDER BY id")
        .all();
      file.close();
      expect(rows).toEqual(acknowledged.map((order) => ({ note: null, ...order })));
    }
  });

  async function start(release: string, env: NodeJS.ProcessEnv): Promise<Child> {
    const member = copy.start(`../${release}/server.js`, env);
    await lineOf(member, /the page is at/);
    return member;
  }

  /** Each release is an edited copy of the one before, in a folder beside it. */
  function releaseEditor() {
    let folder = copy.directory;
    const begin = (release: string): void => {
      const next = join(folder, "..", release);
      cpSync(folder, next, { recursive: true, filter: (path) => path !== join(folder, "data") });
      folder = next;
    };
    const edit = (file: string, old: RegExp, replacement: string): void => {
      const text = readFileSync(join(folder, file), "utf8");
      expect(text).toMatch(old);
      writeFileSync(join(folder, file), text.replace(old, replacement));
    };
    return { begin, edit, pathOf: (file: string) => join(folder, file) };
  }

  function writeReleases(): void {
    const { begin, edit, pathOf } = releaseEditor();
    begin("added-column");
    edit("schema.js", /item: text/, "note: text(), $&");
    edit("drizzle/meta/_journal.json", /\]\s*\}\s*$/, ', { "idx": 3, "tag": "0003_note" }$&');
    writeFileSync(pathOf("drizzle/0003_note.sql"), "ALTER TABLE `orders` ADD `note` text;");
    begin("edited-place");
    edit("orders.js", /placedAt: now/, "placedAt: Date.now(), note: String(Math.random())");
    edit("prepared.js", /item: placeholder/, 'note: placeholder("note"), $&');
    begin("deleted-pay");
    edit("orders.js", /^ {2}pay\([^]*?^ {2}\},/m, "");
  }
});

/** One customer at each member orders without pause. After a failure, it repeats its request at the next member. */
class Customers {
  /** As they were acknowledged. */
  readonly orders = new Map<string, Order>();
  private readonly served = new Subject<{ origin: string; order: Order }>();
  private readonly payments = new Set<Promise<unknown>>();
  private readonly shopping: Promise<unknown>;
  private mode: "paying" | "ordering" | "leaving" = "paying";

  constructor(private readonly origins: readonly string[]) {
    this.shopping = Promise.all(origins.map((_, home) => this.shop(home)));
    this.shopping.catch((error: unknown) => this.served.error(error));
  }

  /** Resolves with the tenth order that this member acknowledges from now on. */
  async servedBy(member: string): Promise<Order> {
    return (
      await firstValueFrom(
        this.served.pipe(
          filter(({ origin }) => origin === member),
          skip(9),
        ),
      )
    ).order;
  }

  async stopPaying(): Promise<void> {
    this.mode = "ordering";
    await Promise.all(this.payments);
  }

  async leave(): Promise<void> {
    this.mode = "leaving";
    await this.shopping;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.leave();
  }

  private async shop(home: number): Promise<void> {
    for (let count = 0; this.mode !== "leaving"; count += 1) {
      const item = `item ${count} of customer ${home}`;
      const { origin, order } = await this.send(home, "/orders", { item }, item);
      this.orders.set(order.id, order);
      this.served.next({ origin, order });
      if (this.mode !== "paying" || count % 5 !== 0) continue;
      const payment = this.send(home, `/orders/${order.id}/pay`, {}, order.id);
      this.payments.add(payment);
      await payment;
      this.orders.set(order.id, { ...order, status: "paid" });
    }
  }

  private async send(home: number, path: string, body: object, key: string) {
    const failures: unknown[] = [];
    while (failures.length < 3 * this.origins.length) {
      const origin = defined(this.origins[(home + failures.length) % this.origins.length]);
      const answer = await post(origin + path, body, key).catch(String);
      if (typeof answer !== "string" && answer.status < 300) return { origin, order: answer.order };
      failures.push(answer);
      if (typeof answer !== "string" && answer.status < 503) break;
    }
    throw new Error(`${path} has failed: ${JSON.stringify(failures)}`);
  }
}
