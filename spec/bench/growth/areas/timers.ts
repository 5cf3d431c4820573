// Timers that wait, that fire, and that are parked because their action has a bug.
import type { ReducerContext } from "../../../../lib/index.js";
import type { TransactionContext } from "../../../../lib/open/sqlite/index.js";
import type { TestCluster } from "../../../../lib/testing/index.js";
import { advanceUntil, finish, openDatabases, openStores } from "../clusters.js";
import { opsOf } from "../http.js";
import { chunks, oneByOne, range, scatter } from "../loops.js";
import { ROWS_SCHEMA } from "../programs.js";
import type { Case, Rig } from "../rig.js";

export const TIMERS: readonly Case[] = [
  { name: "timers-pending", size: 9_700, unit: "timers", run: (rig, size) => pending(rig, size, openReducer) },
  { name: "timers-pending-sql", size: 1_900, unit: "timers", run: (rig, size) => pending(rig, size, openDatabase) },
  { name: "timers-parked", size: 830, unit: "timers with a bug", run: (rig, size) => parked(rig, size, openReducer) },
  {
    name: "timers-parked-sql",
    size: 310,
    unit: "timers with a bug",
    run: (rig, size) => parked(rig, size, openDatabase),
  },
];

/** Sets a timer for each id, which is due within a second after `delayMs`. */
interface Timers {
  readonly ids: readonly number[];
  readonly delayMs: number;
  readonly hasBug?: boolean;
}

/** The ids of the timers whose action has run. */
class Firings {
  readonly good = new Set<number>();
  readonly broken = new Set<number>();

  fire(id: number, hasBug: boolean): void {
    (hasBug ? this.broken : this.good).add(id);
    if (hasBug) throw new TypeError("order.total is not a function");
  }
}

interface Application {
  readonly cluster: Pick<TestCluster<unknown>, "advance">;
  readonly store: Parameters<typeof opsOf>[1] & { readonly node: { takeSnapshot(): Promise<unknown> } };
  readonly set: (timers: Timers) => Promise<unknown>;
}

type Open = (rig: Rig, firings: Firings) => Promise<Application>;

async function openReducer(rig: Rig, firings: Firings): Promise<Application> {
  type Action = Timers | { readonly due: number; readonly hasBug: boolean };
  function reducer(count: number, action: Action, { now, at }: ReducerContext<Action>): number {
    const { hasBug = false } = action;
    if ("due" in action) firings.fire(action.due, hasBug);
    else for (const id of action.ids) at(`timer ${id}`, now + action.delayMs + scatter(id, 1000), { due: id, hasBug });
    return count + 1;
  }
  const { cluster, store } = await openStores(rig, { initial: 0, context: true, reducer });
  return { cluster, store, set: (timers) => store.dispatch(timers) };
}

async function openDatabase(rig: Rig, firings: Firings): Promise<Application> {
  const transactions = {
    set({ now, at }: TransactionContext, { ids, delayMs, hasBug = false }: Timers): void {
      for (const id of ids) at(`timer ${id}`, now + delayMs + scatter(id, 1000), ["due", id, hasBug]);
    },
    due({ sql }: TransactionContext, id: number, hasBug: boolean): void {
      firings.fire(id, hasBug);
      sql`INSERT INTO rows (id) VALUES (${id})`;
    },
  };
  const { cluster, store } = await openDatabases(rig, { migrations: [ROWS_SCHEMA], transactions });
  return { cluster, store, set: (timers) => store.run("set", timers) };
}

async function pending(rig: Rig, size: number, open: Open): Promise<void> {
  const firings = new Firings();
  const { cluster, store, set } = await open(rig, firings);
  const delayMs = 120_000;
  await rig.linear("set", async () => {
    for (const ids of chunks(size, 100)) await set({ ids, delayMs });
  });
  await rig.constant("300 writes that move one", () => oneByOne(300, (at) => set({ ids: [at % size], delayMs })));
  await rig.constant("idle for 10 s", () => cluster.advance(10_000));
  await rig.linear("snapshot", () => finish(cluster, store.node.takeSnapshot()));
  await rig.linear("fire", () => advanceUntil(cluster, () => firings.good.size === size));
}

async function parked(rig: Rig, size: number, open: Open): Promise<void> {
  const firings = new Firings();
  const { cluster, store, set } = await open(rig, firings);
  const { ask } = opsOf(rig, store);
  for (const ids of chunks(size, 100)) await set({ ids, delayMs: 5000, hasBug: true });
  await rig.linear("fire and park", () => advanceUntil(cluster, () => firings.broken.size === size));
  // The pauses double, so the next retry is then about a minute away.
  await rig.linear("retry for 75 s", () => cluster.advance(75_000));
  await rig.constant("300 writes between two retries", () => oneByOne(300, () => set({ ids: [], delayMs: 0 })));
  await rig.constant("fire 100 other timers", async () => {
    await set({ ids: range(100, size), delayMs: 0 });
    await advanceUntil(cluster, () => firings.good.size === 100, 100);
  });
  await rig.constant("idle for 10 s", () => cluster.advance(10_000));
  await rig.constant("20 times /application.json", () => oneByOne(20, () => ask("/application.json")));
  await rig.linear("replace them", async () => {
    for (const ids of chunks(size, 100)) await set({ ids, delayMs: 3_600_000 });
  });
}
