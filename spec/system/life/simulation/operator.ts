import { majorityOf } from "../../../../lib/core/configuration.js";
import type { MembershipChange } from "../../../../lib/core/membership.js";
import { parseNote } from "../../../../lib/node/engine/comparison/note.js";
import { encodeBackup } from "../../../../lib/ops/recovery/backup.js";
import { defined } from "../../../support/defined.js";
import { catchWarnings } from "../../../support/warnings.js";
import type { Order } from "../table-orders.js";
import type { LifeInvariants } from "./invariants.js";
import { recover, restore } from "./offline.js";
import type { Server } from "./server.js";
import type { Users } from "./users.js";
import type { World } from "./world.js";

export const STEPS = [
  "release",
  "editReducer",
  "replaceDisk",
  "resize",
  "move",
  "backUp",
  "restoreWithMajority",
  "loseMajority",
  "outage",
] as const;

const PATIENT = { timeoutMs: 60_000 };

/** Takes the steps of a life. Each begins and ends with three or five members that are ready. */
export class Operator {
  #members: Server[];
  #release = 0;
  #addresses = 0;
  #backup: { readonly bytes: readonly Uint8Array[]; readonly receipts: readonly Order[] } | null = null;

  constructor(
    private readonly world: World,
    private readonly servers: readonly Server[],
    private readonly users: Users,
    private readonly invariants: LifeInvariants,
  ) {
    this.#members = servers.slice(0, 3);
  }

  async found(): Promise<void> {
    const peers = this.#newAddresses(this.#members);
    for (const server of this.#members) await server.start(this.#release, peers);
    await this.#ready(this.#members);
  }

  /** Each release has a migration. */
  async release(): Promise<void> {
    this.#release += 1;
    for (const server of this.#shuffled) {
      await this.#takeDown(server);
      await this.#launch([server]);
    }
    await this.world.until("the state is migrated", () => this.invariants.migratedTo === this.#release);
  }

  /** The rollout of an edited reducer stops at its first member. That member goes back, and a migration follows. */
  async editReducer(): Promise<void> {
    const { world, users, invariants } = this;
    const server = world.dice.pick(this.#members);
    // The replay must contain an order, or the edit changes nothing in it.
    server.takesFewSnapshots = true;
    await this.#takeDown(server);
    await this.#launch([server]);
    server.takesFewSnapshots = false;
    for (let snapshot = -1; snapshot !== server.store.metrics.value.snapshot.index;) {
      snapshot = server.store.metrics.value.snapshot.index;
      await world.finish("an order is placed", users.customers.place());
      await this.#foundEqual();
    }
    const warnings = catchWarnings(/RXRAFT_STATES_DIFFER/); // the invariants judge their events
    try {
      invariants.edited = server.id;
      await this.#takeDown(server);
      await server.startCarelessly(this.#release);
      await users.check();
      await this.#launch([server]);
      await this.#foundEqual();
      invariants.edited = null;
    } finally {
      warnings[Symbol.dispose]();
    }
    await this.release();
  }

  async replaceDisk(): Promise<void> {
    const server = this.world.dice.pick(this.#members);
    await this.#takeDown(server);
    server.replaceDisk();
    await this.#launch([server]);
  }

  /** From three members to five, or back. */
  async resize(): Promise<void> {
    const added = this.servers.filter((server) => !this.#members.includes(server));
    const removed = added.length > 0 ? [] : this.#shuffled.slice(3);
    for (const server of added) {
      server.replaceDisk();
      await server.start(this.#release);
      await this.#change({ add: this.#newAddresses([server]) });
      await this.#ready([server]);
      this.#members.push(server);
    }
    for (const server of removed) {
      this.#members = this.#members.filter((other) => other !== server);
      await this.#change({ remove: [server.id] });
      await this.#takeDown(server);
    }
  }

  async move(): Promise<void> {
    for (const server of this.#shuffled) {
      await this.#takeDown(server);
      await this.#change({ setAddress: this.#newAddresses([server]) });
      await this.#launch([server]);
    }
  }

  async backUp(): Promise<void> {
    const { world, users } = this;
    const { receipts } = users.customers;
    const { node } = world.dice.pick(this.#members).store;
    const bytes: Uint8Array[] = [];
    const download = async (): Promise<void> => {
      for await (const chunk of encodeBackup(await node.exportSnapshot(PATIENT))) bytes.push(chunk);
    };
    await world.finish("the backup is taken", download());
    this.#backup = { bytes, receipts };
  }

  /** The other members come only after a check. The backup may be of any earlier release, size and history. */
  async restoreWithMajority(): Promise<void> {
    if (this.#backup === null) return this.backUp().then(() => this.restoreWithMajority());
    const { bytes, receipts } = this.#backup;
    await this.#stopAll();
    const first = this.#members.reduce((a, b) => (a.id < b.id ? a : b));
    const others = this.#emptyAllBut(first);
    await restore(first, bytes, this.#newAddresses(this.#members));
    this.#beginHistory(receipts);
    const late = others.splice(majorityOf(this.#members.length) - 1);
    await this.#launch([first, ...others]);
    await this.users.check();
    await this.#launch(late);
  }

  async loseMajority(): Promise<void> {
    const { world, users } = this;
    const survivor = world.dice.pick(this.#members);
    const { receipts } = users.customers;
    await world.finish("the survivor has all that was acknowledged", survivor.store.read(PATIENT));
    await world.advance(world.dice.between([0, 100]));
    await this.#stopAll();
    const others = this.#emptyAllBut(survivor);
    await recover(survivor);
    this.#beginHistory(receipts);
    await this.#launch([survivor, ...others]);
  }

  /** Some or all members are down for longer than a will waits. */
  async outage(): Promise<void> {
    const down = this.#shuffled.slice(0, this.world.dice.whole(1, this.#members.length));
    for (const server of down) server.crash();
    await this.world.advance(15_000);
    await this.#launch(down);
  }

  get #shuffled(): Server[] {
    return this.world.dice.shuffled(this.#members);
  }

  #newAddresses(servers: readonly Server[]): Record<string, string> {
    return Object.fromEntries(servers.map(({ id }) => [id, `${id}:${(this.#addresses += 1)}`]));
  }

  async #launch(servers: readonly Server[]): Promise<void> {
    for (const server of servers) {
      await this.world.advance(this.world.dice.between([0, 1_000]));
      await server.start(this.#release);
    }
    await this.#ready(servers);
  }

  async #ready(servers: readonly Server[]): Promise<void> {
    for (const server of servers) {
      await this.world.until(`${server.id} is ready`, () => server.isReady);
      await this.world.finish(`${server.id} has caught up`, server.store.read(PATIENT));
    }
  }

  /** Resolves once each disk has the verdict that the members are equal, with all that was acknowledged before. */
  async #foundEqual(): Promise<void> {
    const index = Math.max(...this.#members.map(({ store }) => store.metrics.value.committed.index));
    const isFound = ({ store, disk }: Server): boolean =>
      (store.metrics.value.comparison?.equalIndex ?? 0) >= index &&
      (parseNote(disk.image.commit?.note)?.digest?.index ?? 0) >= index;
    await this.world.until("the members are found equal", () => this.#members.every(isFound));
  }

  async #takeDown(server: Server): Promise<void> {
    if (this.world.dice.chance(0.5)) await server.stop();
    else server.crash();
  }

  async #stopAll(): Promise<void> {
    for (const server of this.#members) server.crash();
    await this.world.advance(this.world.dice.pick([100, 20_000]));
  }

  #emptyAllBut(kept: Server): Server[] {
    const others = this.#shuffled.filter((server) => server !== kept);
    for (const server of others) server.replaceDisk();
    return others;
  }

  #beginHistory(kept: readonly Order[]): void {
    this.users.customers.rewind(kept);
    this.invariants.beginHistory();
  }

  async #change(change: MembershipChange): Promise<void> {
    const { world, servers } = this;
    const leader = (): Server | undefined =>
      servers.find(({ member }) => member?.store.metrics.value.leadership?.established === true);
    await world.until("there is a leader", () => leader() !== undefined);
    world.note(`the operator asks for ${JSON.stringify(change)}`);
    await world.finish("the members have changed", defined(leader()).store.node.changeMembership(change, PATIENT));
  }
}
