// The checks of a state: between members, after a replay, and against `initial`.
import { defined } from "../../../support/defined.js";
import { COMPARING, finish, nodeOnFiles, openDatabases, openStores, PATIENT, THREE } from "../clusters.js";
import { opsOf } from "../http.js";
import { expectFailure, oneByOne, range } from "../loops.js";
import {
  ARRAY_PROGRAM,
  edit,
  fill,
  type Row,
  rowOf,
  type RowsProgram,
  rowsPrograms,
  SQL_PROGRAM,
  tableProgram,
} from "../programs.js";
import type { Case, Rig } from "../rig.js";

export const COMPARISON: readonly Case[] = [
  { name: "compare", size: 8_700, unit: "rows", run: onRequest },
  { name: "compare-background", size: 8_300, unit: "rows", run: inBackground },
  { name: "compare-sql", size: 4_700, unit: "rows", run: databases },
  { name: "test-cluster", size: 930, unit: "rows", run: testCluster },
  { name: "replay-check", size: 7_300, unit: "rows", run: replayCheck },
  { name: "initial-rows", size: 2_300, unit: "rows in `initial`", run: initialRows },
  { name: "initial-fields", size: 9, unit: "fields of 100 rows in `initial`", run: initialFields },
];

async function onRequest(rig: Rig, size: number): Promise<void> {
  for (const [name, program] of rowsPrograms(rig)) {
    const { cluster, store } = await openStores(rig, { ...program, ids: THREE, node: COMPARING });
    const { ask } = opsOf(rig, store);
    await finish(cluster, fill(store, size, 50_000));
    await cluster.caughtUp();
    await rig.linear(`POST /compare, ${name}`, () => finish(cluster, ask("/compare", PATIENT)));
    await cluster.close();
  }
}

async function inBackground(rig: Rig, size: number): Promise<void> {
  for (const [name, program] of rowsPrograms(rig)) {
    const { clock, stores } = await openUnchecked(rig, program);
    const store = defined(stores[0]);
    await finish(clock, fill(store, size, 50_000), 50);
    await clock.advance(20_000);
    await rig.constant(`30 s of a counter beside them, ${name}`, () =>
      oneByOne(30, async () => {
        await finish(clock, store.dispatch("count"), 50);
        await clock.advance(1000);
      }),
    );
    await finish(clock, Promise.all(stores.map((each) => each.stop())), 50);
  }
}

/** Three members without a test cluster, which would add checks of its own. Their state has a counter beside the rows. */
async function openUnchecked(rig: Rig, program: RowsProgram) {
  const { MemoryNetwork, MemoryStorage, openReplicated } = rig.library.rxraft;
  const clock = new rig.library.testing.VirtualClock();
  const network = new MemoryNetwork({ clock });
  const peers = { a: "a", b: "b", c: "c" };
  const open = (id: string, seed: number) =>
    openReplicated({
      node: { id, seed, peers, clock, storage: new MemoryStorage(), transport: network.transport() },
      initial: { rows: program.initial, count: 0 },
      reducer(state, action: "count" | readonly Row[]) {
        if (action === "count") return { ...state, count: state.count + 1 };
        return { ...state, rows: program.reducer(state.rows, action) };
      },
    });
  return { clock, stores: await finish(clock, Promise.all(THREE.map(open)), 50) };
}

async function databases(rig: Rig, size: number): Promise<void> {
  const { cluster, store } = await openDatabases(rig, { ...SQL_PROGRAM, ids: THREE, node: COMPARING });
  const { ask } = opsOf(rig, store);
  const behind = defined(cluster.members.find((each) => each !== store));
  cluster.partition(behind.node.id);
  await store.run("add", 0, size);
  for (const { node } of cluster.members.filter((each) => each !== behind)) {
    const { last } = await finish(cluster, node.takeSnapshot());
    node.compactLog(last.index);
  }
  cluster.heal();
  await rig.linear("send and install a snapshot", () => cluster.caughtUp());
  await rig.linear("POST /compare", () => finish(cluster, ask("/compare", PATIENT)));
}

async function testCluster(rig: Rig, size: number): Promise<void> {
  const modes = { default: COMPARING, strict: { compare: { strict: true } } };
  for (const [mode, node] of Object.entries(modes)) {
    const table = await openStores(rig, { ...tableProgram(rig), ids: THREE, node });
    await fill(table.store, size);
    await rig.constant(`50 edits, Table, ${mode}`, () => edit(table.store, 50, size));
    await table.cluster.close();

    const array = await openStores(rig, { ...ARRAY_PROGRAM, ids: THREE, node });
    await fill(array.store, size);
    await rig.linear(`50 edits, array, ${mode}`, () => edit(array.store, 50, size));
    await array.cluster.close();
  }
}

/** A sole member notes its state when it stops, and compares its replay with that. */
async function replayCheck(rig: Rig, size: number): Promise<void> {
  const options = { node: await nodeOnFiles(rig), ...tableProgram(rig) };
  const open = async (changes: Partial<typeof options> = {}) => {
    const store = await rig.library.rxraft.openReplicated({ ...options, ...changes });
    rig.atEnd(() => store.stop());
    await store.read(PATIENT);
    return store;
  };
  const first = await open();
  await fill(first, size, 100);
  await rig.linear("stop", () => first.stop());
  const second = await rig.linear("start with the same reducer", () => open());
  await second.stop();
  const asDone = (rows: readonly Row[]) => rows.map((row) => ({ ...row, isDone: true }));
  await rig.linear("start with an edited reducer", () =>
    open({ reducer: (state, rows) => options.reducer(state, asDone(rows)) }),
  );
}

type Fields = Readonly<Record<string, unknown>>;

function withoutFields(state: Fields, names: readonly string[]): Fields {
  return Object.fromEntries(Object.entries(state).filter(([name]) => !names.includes(name)));
}

async function initialRows(rig: Rig, size: number): Promise<void> {
  const initial: Fields = { rows: range(size).map(rowOf), limit: 1 };
  const { cluster, store } = await rig.linear("first start", () =>
    openStores(rig, { initial, reducer: withoutFields }),
  );
  await finish(cluster, store.dispatch([]));
  await rig.linear("restart", () => cluster.restart("a"));
  const changed = await rig.linear("restart with another value", () =>
    cluster.restart("a", { initial: { ...initial, limit: 2 } }),
  );
  await rig.constant("200 writes afterwards", () =>
    finish(
      cluster,
      oneByOne(200, () => changed.dispatch([])),
    ),
  );
  await rig.linear("refuse a new field", () =>
    expectFailure(cluster.restart("a", { initial: { ...initial, added: 1 } }), rig.library.rxraft.ConfigError),
  );
}

/** A start must tell the fields that actions have deleted from those that `initial` has gained. */
async function initialFields(rig: Rig, size: number): Promise<void> {
  const names = range(size).map((at) => `list${at}`);
  const initial: Fields = { ...Object.fromEntries(names.map((name) => [name, range(100).map(rowOf)])), limit: 1 };
  const { cluster, store } = await openStores(rig, { initial, reducer: withoutFields });
  await finish(cluster, store.dispatch(names));
  await rig.linear("restart with another value, after actions have deleted them", () =>
    cluster.restart("a", { initial: { ...initial, limit: 2 } }),
  );
}
