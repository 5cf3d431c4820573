import { rmSync } from "node:fs";
import { firstValueFrom } from "rxjs";
import { DivergedError, ofType, onDisk, openReplicated, type RaftEvent, type StateMachine, waitFor } from "rxraft";
import { DatabaseMachine, SimulatedDatabase } from "../../system/simulation/database.js";
// Compiles the code of the worker thread now, and not during the first test.
import "../isolate/fixture.js";
import { defined } from "../../support/defined.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { ListMachine } from "../../support/list-machine.js";
import { long } from "../../support/long.js";
import { MemoryCluster } from "../../support/memory-cluster.js";

let warnings: string[];
beforeEach(() => {
  warnings = [];
  jest.spyOn(process, "emitWarning").mockImplementation((warning) => void warnings.push(String(warning)));
});
afterEach(() => jest.restoreAllMocks());

type Machine = StateMachine<string, number, string, string[]>;
type Comparable = NonNullable<Machine["comparable"]>;

/** Shows the words as the rows of a table, two on each page. */
const tableOf =
  (list: ListMachine, createdOf: (word: string) => number): Comparable =>
  (from = 0) => {
    const [first, next] = [from as number, (from as number) + 2];
    const rows = list.words.slice(first, next).map((word, at) => [first + at, { word, created: createdOf(word) }]);
    return { data: { orders: Object.fromEntries(rows) as object }, ...(next < list.words.length && { next }) };
  };

const KINDS = {
  "in memory": (list: ListMachine, comparable: Comparable): Machine => Object.assign(list, { comparable }),
  "on disk": (list: ListMachine, comparable: Comparable): Machine =>
    onDisk(Object.assign(new DatabaseMachine(new SimulatedDatabase<string>(), list), { comparable })),
};

describe.each(Object.entries(KINDS))("a state machine %s with `comparable`", (_, machineOf) => {
  async function clusterWith(comparableOf: (list: ListMachine, id: string) => Comparable) {
    const cluster = new MemoryCluster();
    const start = async (id: string, comparable = comparableOf): Promise<void> => {
      const list = new ListMachine();
      await cluster.start(id, { stateMachine: machineOf(list, comparable(list, id)) });
    };
    for (const id of cluster.ids) await start(id);
    const { node } = await cluster.leader();
    await node.proposeBatch(["a", "b", "c", "d", "late"]);
    await cluster.advance(5_000);
    return { cluster, node, start };
  }

  it("is equal once every page has been compared, and a check writes nothing", async () => {
    const { cluster, node } = await clusterWith((list) => tableOf(list, () => 0));
    const { comparison, lastLog } = node.metrics.value;
    expect(comparison).toMatchObject({ verdict: "equal", equalIndex: lastLog.index });
    await cluster.advance(60_000);
    expect(node.metrics.value).toMatchObject({ comparison, lastLog });
    await cluster.stop();
  });

  it("names table, row and column if a replaced node replays a default that reads the clock", async () => {
    const { cluster, node, start } = await clusterWith((list) => tableOf(list, () => 0));
    const id = defined(cluster.ids.find((each) => each !== node.id));
    await cluster.node(id).stop();
    cluster.empty(id);
    await start(id, (list) => tableOf(list, (word) => (word === "late" ? 1 : 0)));
    await cluster.advance(15_000);
    expect(node.metrics.value.comparison).toMatchObject({
      difference: { path: "state.orders.4.created" },
      outvoted: [id],
    });
    expect(warnings).toHaveLength(3);
    await cluster.stop();
  });

  it.each<[string, () => unknown, string]>([
    ["throws", () => JSON.parse("{") as unknown, "JSON"],
    ["is async", () => Promise.reject(new Error("later")), "must not be async"],
    ["returns no plain data", () => ({ data: new Map() }), "Map"],
  ])("is unchecked, and goes on, if it %s", async (_name, wrong, reason) => {
    const { cluster, node } = await clusterWith((list, id) =>
      id === "c" ? (wrong as Comparable) : tableOf(list, () => 0),
    );
    expect(node.metrics.value.comparison).toMatchObject({
      verdict: "unchecked",
      unchecked: { c: expect.stringContaining(reason) as string },
    });
    expect(await node.propose("more")).toMatchObject({ value: 6 });
    expect(warnings).toEqual([expect.stringContaining("c: this member's state is not compared")]);
    await cluster.stop();
  });
});

describe("an edited state machine", () => {
  const edited = (suffix: string): Machine => {
    const list = new ListMachine();
    const apply = list.apply.bind(list);
    return Object.assign(list, {
      apply: (batch: Parameters<Machine["apply"]>[0]) =>
        apply(batch.map((each) => ({ ...each, command: each.command + suffix }))),
      comparable: () => ({ data: list.words }),
    });
  };
  async function restarted(ids: string[], stateMachine: () => Machine, options = {}, cluster?: MemoryCluster) {
    if (cluster === undefined) {
      cluster = new MemoryCluster({ ids });
      for (const id of ids) await cluster.start(id, { stateMachine: edited("") });
      await (await cluster.leader()).node.propose("paid");
      await cluster.advance(5_000);
    }
    await cluster.stop();
    for (const id of ids) await cluster.start(id, { stateMachine: stateMachine(), ...options });
    await cluster.advance(5_000);
    return cluster;
  }

  it("does not start on a sole member", async () => {
    await expect(restarted(["a"], () => edited("!"))).rejects.toThrow(DivergedError);
  });

  it.each([
    ["the old code", "", {}],
    ["strict: false", "!", { compare: { strict: false } }],
  ])("serves nothing on any of three members, until they have %s", async (_, suffix, options) => {
    const ids = ["a", "b", "c"];
    const cluster = await restarted(ids, () => edited("!"));
    for (const id of ids) await expect(cluster.node(id).read("")).rejects.toThrow(DivergedError);
    await restarted(ids, () => edited(suffix), options, cluster);
    expect(await (await cluster.leader()).node.read("")).toEqual([`paid${suffix}`]);
    await cluster.stop();
  });
});

describe.each([true, false])("a store on files, with `isolate: %p`", (isolate) => {
  let dataDir: string;
  beforeEach(() => void (dataDir = temporaryDirectory()));
  afterEach(() => rmSync(dataDir, { recursive: true, force: true }));

  const open = (factor: number, options: object = {}) =>
    openReplicated({
      node: { id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0", dataDir, isolate, ...options },
      reducer: (sum: number, by: number) => sum + factor * by,
      initial: 0,
    });

  it("serves and reports an edited reducer with strict: false, and lets the old one start afterwards", async () => {
    const first = await open(1);
    await first.dispatch(2);
    await first.stop();

    const events: RaftEvent[] = [];
    const edited = await open(2, {
      compare: { strict: false },
      reporter: (event: RaftEvent) => void events.push(event),
    });
    await waitFor(edited, ({ comparison }) => comparison?.verdict === "differ");
    await edited.stop();
    expect(events.filter(({ type }) => type === "StatesDiffer")).toMatchObject([{ isReplay: true }]);
    expect(warnings).toEqual([expect.stringContaining("has led to another state")]);

    await using old = await open(1);
    expect(await old.read()).toBe(2);
  });

  long(it)("migrates, and replays the migration", async () => {
    const first = await open(1);
    await first.dispatch(2);
    await first.stop();
    const program = {
      node: { id: "a", peers: { a: "127.0.0.1:1" }, listen: "127.0.0.1:0", dataDir, isolate },
      reducer: (all: readonly number[], by: number) => [...all, by],
      initial: [],
      version: 1,
      migrations: { 1: { before: (sum: number, by: number) => sum + by, up: (sum: number) => [sum] } },
    };
    let migrated: Promise<unknown> = Promise.resolve();
    const second = await openReplicated({
      ...program,
      onCreated: ({ events }) => void (migrated = firstValueFrom(events.pipe(ofType("StateMigrated")))),
    });
    await second.dispatch(3);
    expect(await migrated).toMatchObject({ version: 1 });
    await second.stop();
    await using third = await openReplicated(program);
    expect(third.state.value).toEqual([2, 3]);
    expect(warnings).toEqual([]);
  });
});
