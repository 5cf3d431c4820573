import type { Lock, RaftEvent, RaftMetrics } from "../../../../lib/index.js";
import { must } from "../../../../lib/testing/invariants.js";
import { everyTenth, keyOf } from "../../../sqlite/orders-webhook.js";
import type { Action, Order, Shop } from "../table-orders.js";
import type { World } from "./world.js";

/** The users whose pages stay open, and always reach every member that runs. */
export const RESIDENTS = ["ada", "bob"];

/** A new leader may need two seconds to learn the time. */
const LATE_MS = 3_000;

export class WebhookError extends Error {}

/** What must hold at every moment of a life. */
export class LifeInvariants {
  /** What the webhook has heard, in the order of first arrival. */
  readonly delivered = new Set<string>();
  /** In ms since 1970. */
  latestSlot = 0;
  /** The version of the state in the current history, as far as a migration has set it. */
  migratedTo = 0;
  /** The member that has started with an edited reducer, until all members are found equal again. */
  edited: string | null = null;
  readonly #attempts = new Set<string>();
  #leadership = { term: 0, since: 0 };
  #greatestToken = 0;
  #webhookCalls = 0;

  constructor(private readonly world: World) {}

  /** It may run the slots and migrations again that it has lost. */
  beginHistory(): void {
    this.#attempts.clear();
    this.migratedTo = 0;
  }

  /** Call this often for the member that leads. */
  observeLeader({ nodeId, term }: RaftMetrics, { orders }: Shop): void {
    const { clock, payWithinMs } = this.world;
    const now = clock.wallTime();
    if (term !== this.#leadership.term) this.#leadership = { term, since: now };
    const oldest = orders.range().reduce((min, o) => (o.status === "unpaid" ? Math.min(min, o.placedAt) : min), now);
    const lateMs = now - Math.max(oldest + payWithinMs, this.#leadership.since);
    this.#must(
      lateMs <= LATE_MS,
      "with a leader, a due timer fires",
      `one has been due for ${lateMs.toFixed(0)} ms while ${nodeId} leads`,
    );
  }

  /** Call this with the actions of timers and wills. */
  fired(actions: readonly Action[]): void {
    for (const [type, , user = ""] of actions)
      if (type === "leave")
        this.#must(!RESIDENTS.includes(user), "a client that reaches a majority is never gone", `${user} is gone`);
  }

  observeEvent(event: RaftEvent): void {
    if (event.type === "LeadershipEstablished") this.world.note(`${event.nodeId} leads`);
    if (event.type === "StateMigrated") this.migratedTo = Math.max(this.migratedTo, event.version);
    if (event.type !== "StatesDiffer") return;
    const unexplained = event.groups.filter((group) => group.join() !== this.edited);
    this.#must(
      unexplained.length === (event.isReplay ? 0 : 1),
      "all members have the same state",
      JSON.stringify(event),
    );
  }

  attempted(slot: Date, attempt: number): void {
    const name = `attempt ${attempt} at ${slot.toISOString()}`;
    this.#must(!this.#attempts.has(name), "an attempt at a slot starts once", `${name} starts again`);
    this.#attempts.add(name);
    this.latestSlot = Math.max(this.latestSlot, slot.getTime());
  }

  /** @throws {WebhookError} in every tenth call. */
  callWebhook(order: Pick<Order, "id" | "status">): void {
    if (everyTenth((this.#webhookCalls += 1))) throw new WebhookError("the webhook has failed");
    this.delivered.add(keyOf(order));
  }

  /** A job that starts again after an error keeps its token. */
  held({ fencingToken }: Lock): void {
    const finding = `${fencingToken} follows ${this.#greatestToken}`;
    this.#must(fencingToken >= this.#greatestToken, "tokens grow, also in a new history", finding);
    this.#greatestToken = fencingToken;
  }

  /** The callers are parts of the service, which would take an exception for their own. */
  #must(holds: boolean, property: string, finding: string): void {
    try {
      must(holds, property, () => finding);
    } catch (error) {
      this.world.fail(error);
    }
  }
}
