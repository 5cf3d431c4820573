import { pause } from "../../../../lib/base/waits.js";
import { openRemoteStore } from "../../../../lib/remote/client/remote-store.js";
import { newSecret } from "../../../../lib/store/coordination/clock-and-random.js";
import type { RaftEvent, RemoteStore } from "../../../../lib/index.js";
import { rightsOf } from "../../../../lib/remote/member/rights.js";
import { must } from "../../../../lib/testing/invariants.js";
import { Process } from "../../../../lib/testing/simulation/process.js";
import { type LinkEnd, SimulatedLink, type NetworkConditions } from "../../simulation/stores/link.js";
import { keyOf } from "../../../sqlite/orders-webhook.js";
import { contradictions, Customers } from "../customers.js";
import type { Action, Order, queries } from "../table-orders.js";
import { type LifeInvariants, RESIDENTS } from "./invariants.js";
import type { Server } from "./server.js";
import type { World } from "./world.js";

type Page = RemoteStore<undefined, Action, Order | null, typeof queries>;

/** Longer than the silence after which a will fires. */
const IN_TOUCH_MS = 12_000;
const CONDITIONS: NetworkConditions = {
  lossRate: 0,
  duplicateRate: 0,
  resetRate: 0,
  callDelayMs: [0.5, 20],
  answerDelayMs: [0.5, 20],
  readMs: [0, 1],
};

/** The pages of the residents. The first is behind a balancer; the other knows all machines. One of them orders. */
export class Users {
  customers!: Customers;
  #orders: readonly Order[] = [];
  #online = "";

  constructor(
    private readonly world: World,
    private readonly servers: readonly Server[],
    private readonly invariants: LifeInvariants,
  ) {}

  async arrive(): Promise<void> {
    const { clock, dice, fail: error } = this.world;
    const pages: Page[] = [];
    for (const user of RESIDENTS) pages.push((await this.#open(user, pages.length === 0)).page);
    const watcher = dice.pick(pages);
    watcher.follow("all").subscribe({ next: (orders) => (this.#orders = orders), error });
    watcher.follow("online").subscribe({ next: (tabs) => (this.#online = tabs.map(({ user }) => user).join()), error });
    this.customers = new Customers(dice.pick(pages));
    this.customers.shop(() => pause(dice.between([0, 3_000]), clock)).catch(error);
  }

  /** Checks that every feature works, and that nothing acknowledged is missing. */
  async check(): Promise<void> {
    const { world, customers, invariants } = this;
    const begunAt = world.clock.wallTime();
    const unpaid = await world.finish("an order is placed", customers.place());
    const { receipts } = customers;
    const verify = (who: string, orders: readonly Order[]): void => {
      const found = contradictions(orders, receipts);
      must(found.length === 0, "an acknowledged action takes effect once", () => `for ${who}, ${found.join("; ")}`);
    };
    for (const { id, member } of this.servers)
      if (member !== null)
        verify(id, await world.finish(`${id} answers`, member.store.query("all", undefined, PATIENT)));

    await this.#visit();
    await world.advance(begunAt + IN_TOUCH_MS - world.clock.wallTime());
    await world.until("only the residents are online", () => this.#online === RESIDENTS.join());
    await world.until("a live query shows that an unpaid order is cancelled", () =>
      this.#orders.some(({ id, status }) => id === unpaid.id && status === "cancelled"),
    );
    verify("a live query", this.#orders);
    await this.#checkWebhook(receipts);
    await world.until("the schedule runs", () => invariants.latestSlot > begunAt);
  }

  /** The customers pay for one order at a time, so their receipts have the order of the log. */
  async #checkWebhook(receipts: readonly Order[]): Promise<void> {
    const { delivered } = this.invariants;
    const keys = this.#orders.filter(({ status }) => status !== "unpaid").map(keyOf);
    await this.world.until("the pipe has told the webhook", () => keys.every((key) => delivered.has(key)));
    const payments = receipts.filter(({ status }) => status === "paid").map(keyOf);
    const arrivals = [...delivered].filter((key) => payments.includes(key)).join();
    must(arrivals === payments.join(), "payments arrive in order", () => `${payments.join()} arrive as ${arrivals}`);
  }

  /** A page comes, and is closed or dies. */
  async #visit(): Promise<void> {
    const { world } = this;
    const { page, process } = await this.#open("visitor", world.dice.chance(0.5));
    await world.until("a visitor is online", () => this.#online.includes("visitor"));
    if (world.dice.chance(0.5)) await world.finish("a page is closed", page.stop());
    process.kill();
  }

  async #open(user: string, isBalanced: boolean): Promise<{ page: Page; process: Process }> {
    const { clock, dice, fail } = this.world;
    const process = new Process(clock, dice.between([0, 1e6]), 1);
    const random = (): number => dice.between([0, 1]);
    const rights = rightsOf({ user, queries: ["all", "online"], allow: true });
    const parts = {
      ...{ clock, dice, process, caller: { id: newSecret(random), owner: user } },
      ...{ rights: () => rights, guardsReads: true, isBuffered: false, conditions: () => CONDITIONS },
    };
    const links = isBalanced
      ? [new SimulatedLink("balancer", { ...parts, member: () => this.#balance() })]
      : this.servers.map((server) => new SimulatedLink(server.id, { ...parts, member: () => server.member }));
    const settings = { clock: process, random, hasState: false, version: 0, requestTimeoutMs: PATIENT.timeoutMs };
    const reporter = (event: RaftEvent): void => {
      if (event.type === "PresenceLost" && event.error !== null) fail(new Error(event.error));
    };
    const opening = openRemoteStore(links, { ...settings, presence: ["arrive"], reporter, onUnhandledError: fail });
    return { page: (await this.world.finish(`${user} has connected`, opening)) as unknown as Page, process };
  }

  /** The balancer checks the readiness of the members. */
  #balance(): LinkEnd | null {
    const ready = this.servers.filter(({ knowsLeader }) => knowsLeader);
    return ready.length === 0 ? null : this.world.dice.pick(ready).member;
  }
}

const PATIENT = { timeoutMs: 30_000 };
