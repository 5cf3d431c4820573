import { Readable } from "node:stream";
import type { Committed } from "../../../lib/base/ports.js";
import { Random } from "../../../lib/core/random.js";
import { type KvCommand, KvMachine } from "../../../lib/cli/kv-service/kv-machine.js";
import { markOf, WatchCursor, type WatchEvent } from "../../../lib/cli/kv-service/watch-cursor.js";
import { defined } from "../../support/defined.js";
import { SEED } from "../../support/seed.js";

const KEYS = ["a", "a/", "a/1", "a/2", "a/3", "a/4", "a/é", "a/😀", "a0", "b"];
/** A put of this value fills a sixteenth of the history. It is replaced at once, so that snapshots stay small. */
const LARGE = new Uint8Array(1 << 20);

/** Members that apply one log, each at its own pace, and a watcher with a connection that loses what is on its way. */
class World {
  readonly members = [0, 1, 2].map(() => ({ machine: new KvMachine(), applied: 0 }));
  readonly copy = new Map<string, number>();
  log: Committed<KvCommand>[] = [];
  historyId = 1;
  connection: { member: number; cursor: WatchCursor; sent: { id: string; event: WatchEvent }[] } | null = null;
  lastEventId = "";
  isListed = false;
  /** The greatest revision that the watcher has seen for each key since its last reset. */
  readonly revisions = new Map<string, number>();
  readonly counts = { resets: 0, resumed: 0, resumedListings: 0 };

  constructor(
    readonly random: Random,
    readonly prefix: string,
  ) {}

  write(): void {
    const { random } = this;
    const key = defined(KEYS[random.below(KEYS.length)]);
    const condition = random.below(5) === 0 ? { expect: "absent" as const } : {};
    if (random.below(3) === 0) this.append({ type: "delete", key });
    else this.append({ type: "put", key, value: Uint8Array.of(1), ...condition });
  }

  flood(): void {
    for (let i = this.random.below(20); i > 0; i -= 1) this.append({ type: "put", key: "b", value: LARGE });
    this.append({ type: "delete", key: "b" });
  }

  append(command: KvCommand): void {
    this.log.push({ index: this.log.length + 1, term: 1, command });
  }

  apply(member: number, to = this.log.length): void {
    const state = defined(this.members[member]);
    state.machine.apply(this.log.slice(state.applied, to));
    state.applied = Math.max(state.applied, Math.min(to, this.log.length));
  }

  /** A restart takes the member's own snapshot, an installation that of the leader. */
  async restore(member: number, from: number): Promise<void> {
    if (from !== member) this.apply(from);
    const [state, source] = [defined(this.members[member]), defined(this.members[from])];
    const snapshot = await Readable.from(source.machine.snapshot()).toArray();
    if (this.connection?.member === member) this.connection = null;
    state.machine.reset();
    await state.machine.restore(Readable.from(snapshot));
    state.applied = source.applied;
  }

  /** The worst case: the new history uses the lost indexes again. */
  beginHistory(): void {
    this.log = this.log.slice(0, this.random.below(this.log.length + 1));
    this.historyId += 1;
    this.connection = null;
    for (const state of this.members) Object.assign(state, { machine: new KvMachine(), applied: 0 });
    for (let i = this.random.below(30); i > 0; i -= 1) this.write();
  }

  connect(member: number): void {
    this.apply(member);
    const mark = markOf(this.lastEventId);
    const cursor = new WatchCursor(defined(this.members[member]).machine, this.historyId, this.prefix, mark);
    this.connection = { member, cursor, sent: [] };
    this.send(1);
    if (mark === null || this.connection.sent[0]?.event.type === "reset") return;
    this.counts[mark.listedTo === null ? "resumed" : "resumedListings"] += 1;
  }

  send(count: number): void {
    if (this.connection === null) return;
    const { cursor, sent } = this.connection;
    const limit = sent.length + count;
    for (const event of cursor.events()) if (sent.push({ id: cursor.id, event }) >= limit) return;
    sent.push({ id: cursor.id, event: { type: "passed" } }); // a heartbeat
  }

  read(count: number): void {
    for (const { id, event } of this.connection?.sent.splice(0, count) ?? []) {
      this.lastEventId = id;
      this.take(event);
      if (this.isListed) this.expectStateAt(id);
    }
  }

  take(event: WatchEvent): void {
    if (event.type === "reset") {
      this.copy.clear();
      this.revisions.clear();
      this.counts.resets += 1;
    }
    if (event.type === "reset" || event.type === "listed") this.isListed = event.type === "listed";
    if (!("key" in event)) return;
    const revision = event.type === "put" ? event.stored.revision : event.revision;
    expect(revision).toBeGreaterThan(this.revisions.get(event.key) ?? 0); // no change comes twice
    this.revisions.set(event.key, revision);
    if (event.type === "put") this.copy.set(event.key, revision);
    else expect(this.copy.delete(event.key)).toBe(true);
  }

  /** No change is skipped, because the copy is a state of the store after every event. */
  expectStateAt(id: string): void {
    const { index, rest } = defined(markOf(id));
    if (rest > 0) return;
    const machine = new KvMachine();
    machine.apply(this.log.slice(0, index));
    const listing = [...machine.entries(this.prefix, "")].map(([key, { revision }]) => [key, revision]);
    expect(Object.fromEntries(this.copy)).toEqual(Object.fromEntries(listing));
  }

  async step(): Promise<void> {
    const { random } = this;
    const [member, dice] = [random.below(3), random.below(100)];
    if (dice < 30) this.write();
    else if (dice < 48) this.apply(member, random.below(this.log.length + 10));
    else if (dice < 66) this.send(1 + random.below(4));
    else if (dice < 84) this.read(1 + random.below(6));
    else if (dice < 93) this.connect(member);
    else if (dice < 97) await this.restore(member, random.below(3));
    else if (dice < 99) this.flood();
    else this.beginHistory();
  }
}

it("a watcher's copy is always a state of the store, and ends equal to a listing", async () => {
  const totals = { resets: 0, resumed: 0, resumedListings: 0 };
  for (let seed = SEED; seed < SEED + 100; seed += 1) {
    const world = new World(new Random(seed), seed % 2 === 0 ? "" : "a/");
    for (let i = 0; i < 200; i += 1) await world.step();
    if (world.connection === null) world.connect(0);
    const { member } = defined(world.connection);
    world.apply(member);
    world.send(Infinity);
    world.read(Infinity);
    const query = { type: "list", prefix: world.prefix, after: null, limit: 100, values: false } as const;
    const entries = [...world.copy].sort(([a], [b]) => (a < b ? -1 : 1)).map(([key, revision]) => ({ key, revision }));
    const listing = await defined(world.members[member]).machine.query(query);
    expect({ seed, isListed: world.isListed, listing }).toMatchObject({ seed, isListed: true, listing: { entries } });
    for (const name of ["resets", "resumed", "resumedListings"] as const) totals[name] += world.counts[name];
  }
  expect(Math.min(...Object.values(totals))).toBeGreaterThan(100);
});
