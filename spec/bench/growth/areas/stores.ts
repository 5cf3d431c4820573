// A reducer's state, its queries, and the calls of a member.
import { from, lastValueFrom, take } from "rxjs";
import { defined } from "../../../support/defined.js";
import { openStores, THREE } from "../clusters.js";
import { opsOf } from "../http.js";
import { atOnce, expectFailure, inWaves, oneByOne, range, scatter } from "../loops.js";
import {
  ARRAY_PROGRAM,
  COUNTER,
  edit,
  fill,
  OBJECT_PROGRAM,
  type Row,
  rowOf,
  type RowsProgram,
  rowsPrograms,
  tableProgram,
} from "../programs.js";
import type { Case, Rig } from "../rig.js";

export const STORES: readonly Case[] = [
  { name: "table", size: 11_300, unit: "rows", run: table },
  { name: "state-table", size: 9_400, unit: "rows", run: stateInTable },
  { name: "state-object", size: 870, unit: "rows", run: (rig, size) => copiedState(rig, size, OBJECT_PROGRAM) },
  { name: "state-array", size: 1_130, unit: "rows", run: (rig, size) => copiedState(rig, size, ARRAY_PROGRAM) },
  { name: "state-list", size: 1_070, unit: "rows", run: list },
  { name: "state-snapshot", size: 17_300, unit: "rows", run: snapshots },
  { name: "large-action", size: 1_900, unit: "values in an action", run: largeAction },
  { name: "follow", size: 113, unit: "followed queries", run: follow },
  { name: "member-burst", size: 4_300, unit: "calls at once", run: burst },
  { name: "keys", size: 9_100, unit: "idempotency keys", run: idempotencyKeys },
  { name: "refusals", size: 870, unit: "refused actions", run: refusals },
];

async function table(rig: Rig, size: number): Promise<void> {
  const { Table } = rig.library.rxraft;
  const ids = range(size).map((at) => scatter(at, size));
  const entries = ids.map((id) => [[`user ${id % 97}`, id], rowOf(id)] as const);
  const empty = new Table<Row, readonly [string, number]>();
  const full = await rig.linear("insert all", () => entries.reduce((rows, [key, row]) => rows.with(key, row), empty));
  await rig.linear("`new Table(entries)`", () => new Table(entries));
  await rig.linear("scan 20 times", () => oneByOne(10, () => [full.range(), [...full]]));
  await rig.constant("10,000 ranges of 20, half in reverse", () =>
    oneByOne(10_000, (at) => full.range({ prefix: [`user ${at % 97}`], reverse: at % 2 === 0, limit: 20 })),
  );
  await rig.linear("delete all", () => entries.reduce((rows, [key]) => rows.without(key), full));
}

async function stateInTable(rig: Rig, size: number): Promise<void> {
  const { store } = await openStores(rig, tableProgram(rig));
  await rig.linear("fill", () => fill(store, size));
  await rig.constant("1,000 edits", () => edit(store, 1000, size));
  const subscription = store.transitions.subscribe(rig.observer);
  await rig.constant("1,000 edits, with `transitions`", () => edit(store, 1000, size));
  subscription.unsubscribe();
  const { ask } = opsOf(rig, store, { inspect: true });
  await rig.constant("1,000 edits, with `inspect`", () => edit(store, 1000, size));
  const lastPage = `/state.json?path=state.rows&offset=${Math.max(0, size - 100)}`;
  await rig.constant("20 last pages of /state.json", () => oneByOne(20, () => ask(lastPage)));
  await rig.linear("snapshot", () => store.node.takeSnapshot());
}

/** The reducer copies all rows for each edit. */
async function copiedState(rig: Rig, size: number, program: RowsProgram): Promise<void> {
  const { store } = await openStores(rig, program);
  await fill(store, size);
  await rig.linear("200 edits", () => edit(store, 200, size));
  opsOf(rig, store, { inspect: true });
  await rig.linear("200 edits, with `inspect`", () => edit(store, 200, size));
}

const LIST_EDITS: Readonly<Record<string, (rows: readonly Row[], id: number) => readonly Row[]>> = {
  append: (rows, id) => [...rows, rowOf(id)],
  prepend: (rows, id) => [rowOf(id), ...rows],
  "drop the first": (rows) => rows.slice(1),
  "filter one out": (rows, id) => rows.filter((_, at) => at !== id),
  reverse: (rows) => rows.toReversed(),
};

async function list(rig: Rig, size: number): Promise<void> {
  const { store } = await openStores(rig, {
    initial: { rows: range(size).map(rowOf), count: 0 },
    reducer(state: { rows: readonly Row[]; count: number }, [name, id]: [string, number]) {
      if (name === "count") return { ...state, count: id };
      return { ...state, rows: defined(LIST_EDITS[name])(state.rows, id) };
    },
  });
  await rig.constant("100 edits beside the array", () => oneByOne(100, (at) => store.dispatch(["count", at])));
  for (const name of Object.keys(LIST_EDITS))
    await rig.linear(`100 times ${name}`, () => oneByOne(100, (at) => store.dispatch([name, at])));
}

async function snapshots(rig: Rig, size: number): Promise<void> {
  for (const [name, program] of rowsPrograms(rig)) {
    const { cluster, store } = await openStores(rig, program);
    await fill(store, size, 50_000);
    await rig.linear(`snapshot, ${name}`, () => store.node.takeSnapshot());
    await rig.linear(`restart from it, ${name}`, () => cluster.restart("a"));
    await cluster.close();
  }
}

/** `dispatch` checks each instance for getters and `toJSON`. */
async function largeAction(rig: Rig, size: number): Promise<void> {
  class Item {
    constructor(readonly id: number) {}
  }
  const { store } = await openStores(rig, COUNTER);
  const rows = range(size).map(rowOf);
  const items = range(size).map((id) => new Item(id));
  await rig.linear("10 actions with plain objects", () => oneByOne(10, () => store.dispatch(rows)));
  await rig.linear("10 actions with instances", () => oneByOne(10, () => store.dispatch(items)));
}

async function follow(rig: Rig, size: number): Promise<void> {
  const rowCount = 10_000;
  const { store } = await openStores(rig, {
    ...tableProgram(rig),
    queries: { page: ({ state }, first: number) => state.rows.range({ from: first, limit: 10 }) },
  });
  await fill(store, rowCount);
  const subscriptions = await rig.linear("subscribe", async () => {
    const all = range(size).map((at) => store.follow("page", 10 * at).subscribe(rig.observer));
    await store.read();
    return all;
  });
  await rig.linear("200 edits", () => edit(store, 200, rowCount));
  await rig.linear("unsubscribe", () => subscriptions.forEach((each) => each.unsubscribe()));
}

async function burst(rig: Rig, size: number): Promise<void> {
  const { cluster, store: leader } = await openStores(rig, { ...COUNTER, ids: THREE });
  const store = defined(cluster.members.find((each) => each !== leader));
  const { signal } = new AbortController();
  await rig.linear("`dispatch` on a follower", () => atOnce(size, (at) => store.dispatch(at)));
  await rig.linear("the same with one signal", () => atOnce(size, (at) => store.dispatch(at, { signal })));
  await rig.linear("the same with a key and a user", () =>
    atOnce(size, (at) => store.dispatch(at, { key: `key ${at}`, user: `user ${at % 100}` })),
  );
  await rig.linear("`read`", () => atOnce(size, () => store.read()));
  await rig.linear("`proposeTo`", () => lastValueFrom(from(range(size)).pipe(rig.library.rxraft.proposeTo(store))));
}

async function idempotencyKeys(rig: Rig, size: number): Promise<void> {
  const { cluster, store } = await openStores(rig, { ...COUNTER, result: (count) => ({ count }) });
  const dispatch = (at: number) => store.dispatch(1, { key: `0f8fad5b-d9cb-469f-a165-${at % size}` });
  await rig.linear("dispatch with new keys", () => inWaves(size, dispatch));
  await rig.constant("2,000 repeats", () => inWaves(2000, dispatch));
  await rig.linear("snapshot", () => store.node.takeSnapshot());
  await rig.linear("restart from it", () => cluster.restart("a"));
}

async function refusals(rig: Rig, size: number): Promise<void> {
  const { store } = await openStores(rig, {
    initial: 0,
    reducer(count: number, isRefused: boolean) {
      if (isRefused) throw new Error("sold out");
      return count + 1;
    },
  });
  const refuse = () => expectFailure(store.dispatch(true), rig.library.rxraft.ActionRefusedError);
  await rig.linear("refuse", () => inWaves(size, refuse));
  await rig.constant("500 writes afterwards", () => oneByOne(500, () => store.dispatch(false)));
  await rig.linear("`actions()`", () => lastValueFrom(store.actions({ from: 1 }).pipe(take(size))));
}
