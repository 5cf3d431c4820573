import { firstValueFrom, take, toArray } from "rxjs";
import { ConfigError } from "../../../lib/index.js";
import { long } from "../../support/long.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";

interface Todos {
  readonly todos: readonly string[];
}

const add = (state: Todos, text: string): Todos => ({ ...state, todos: [...state.todos, text] });
const FIRST: Program = { initial: { todos: [] }, reducer: add };
const WITH_TAGS: Program = { initial: { todos: [], tags: [] }, reducer: add, version: 1, versionOf: () => 0 };
const WITH_SAMPLE: Program = { ...WITH_TAGS, initial: { todos: ["sample"] } };
const MILK = { todos: ["milk"] };

const actionsOf = (cluster: RolloutCluster, id: string, count: number) =>
  cluster.run(firstValueFrom(cluster.store(id).actions({ from: 1 }).pipe(take(count), toArray())));

afterEach(() => jest.restoreAllMocks());

describe("`initial` in a new cluster", () => {
  it("keeps the members equal if it is edited while one has a snapshot, and asks for a migration", async () => {
    const cluster = await RolloutCluster.started(FIRST);
    await cluster.dispatch("milk");
    await cluster.run(cluster.store("a").read());
    await cluster.run(cluster.store("a").node.takeSnapshot());
    await cluster.rollOut(WITH_SAMPLE);
    await cluster.settle();
    expect(cluster.states).toEqual([MILK, MILK, MILK]);
    expect(cluster.eventsOf("InitialIgnored").map(({ nodeId }) => nodeId)).toEqual(["a", "b", "c"]);
    expect(cluster.warnings).toEqual(cluster.ids.map(() => expect.stringContaining("add a migration") as unknown));
    expect(cluster.eventsOf("StatesDiffer")).toEqual([]);
  });

  it("is the same on all members, even if each computes its own", async () => {
    const own = (id: string): Program => ({ ...FIRST, initial: { todos: [], id } });
    const cluster = new RolloutCluster();
    const stores = await Promise.all(cluster.ids.map((id) => cluster.start(id, own(id))));
    await cluster.run(Promise.all(stores.map((store) => store.dispatch("milk"))));
    await cluster.settle();
    const { id } = (await cluster.leader()).node;
    expect(cluster.states).toEqual(cluster.ids.map(() => ({ todos: ["milk", "milk", "milk"], id })));
    expect(cluster.eventsOf("StatesDiffer")).toEqual([]);
  });

  it.each(["a", "b", "c"])("comes from the member of the lowest version, also if that is %s", async (lowest) => {
    const cluster = await RolloutCluster.started(WITH_TAGS, { [lowest]: FIRST });
    await cluster.dispatch("milk");
    await cluster.settle();
    expect(cluster.states).toEqual([MILK, MILK, MILK]);
  });

  it("is no action, no command of `committed()`, no new state, and nothing for the codec of the actions", async () => {
    const commandCodec = {
      encode: jest.fn((text: string) => Buffer.from(text)),
      decode: jest.fn((bytes: Uint8Array) => Buffer.from(bytes).toString()),
    };
    const cluster = new RolloutCluster(["a"]);
    const store = await cluster.start("a", { ...FIRST, node: { commandCodec } });
    const states: unknown[] = [];
    store.state.subscribe((state) => states.push(state));
    await cluster.dispatch("milk");
    const commands = await cluster.run(firstValueFrom(store.node.committed().pipe(take(2), toArray())));
    expect(commands.map(({ command }) => command.type)).toEqual(["openSession", "command"]);
    expect(await actionsOf(cluster, "a", 1)).toMatchObject([{ action: "milk" }]);
    expect(states).toEqual([{ todos: [] }, MILK]);
    expect(commandCodec.encode.mock.calls).toEqual([["milk"]]);
  });

  it("keeps its objects if a stateCodec can't bring them back", async () => {
    const stateCodec = {
      encode: (state: unknown) => Buffer.from(JSON.stringify(state)),
      decode: (bytes: Uint8Array) => JSON.parse(Buffer.from(bytes).toString()) as unknown,
    };
    const reducer = (words: Set<string>, word: string) => new Set(words).add(word);
    const cluster = await RolloutCluster.started({ initial: new Set(["tea"]), reducer, stateCodec });
    await cluster.dispatch("milk");
    await cluster.settle();
    expect(cluster.states).toEqual(cluster.ids.map(() => new Set(["tea", "milk"])));
  });

  it("causes no warning if a stateCodec writes other bytes each time", async () => {
    let nonce = 0;
    const stateCodec = {
      encode: (words: Set<string>) => Buffer.from(JSON.stringify([(nonce += 1), ...words])),
      decode: (bytes: Uint8Array) => new Set((JSON.parse(Buffer.from(bytes).toString()) as string[]).slice(1)),
    };
    const reducer = (words: Set<string>, word: string) => new Set(words).add(word);
    const program = { initial: new Set(["tea"]), reducer, stateCodec };
    const cluster = await RolloutCluster.started(program);
    await cluster.dispatch("milk");
    await cluster.rollOut(program);
    await cluster.settle();
    expect(cluster.states).toEqual(cluster.ids.map(() => new Set(["tea", "milk"])));
    expect(cluster.eventsOf("InitialIgnored")).toEqual([]);
  });

  it("is kept by snapshots if it exceeds a command, and the log stays whole", async () => {
    const node = { maxCommandBytes: 500 };
    const large = { todos: [], text: "x".repeat(1_000) };
    const cluster = await RolloutCluster.started({ ...FIRST, initial: large, node });
    await cluster.dispatch("milk");
    await cluster.settle();
    await cluster.rollOut({ ...WITH_TAGS, node });
    await cluster.replace("c", { ...WITH_TAGS, node });
    await cluster.settle();
    expect(cluster.states).toEqual(cluster.ids.map(() => ({ ...large, ...MILK })));
    expect(await actionsOf(cluster, "a", 1)).toMatchObject([{ action: "milk" }]);
    expect(cluster.eventsOf("StatesDiffer")).toEqual([]);
  });
});

describe("a new field of `initial`", () => {
  type Fields = Readonly<Record<string, unknown>>;
  const remove = (state: Fields, key: string): Fields =>
    Object.fromEntries(Object.entries(state).filter(([each]) => each !== key));
  const initial = { orders: 0, draft: "", note: "", totals: { sales: 0 } };
  const programWith = (fields: Fields): Program => ({ initial: { ...initial, ...fields }, reducer: remove });
  async function afterDeleting(keys: readonly string[], ids = ["a"]): Promise<RolloutCluster> {
    const cluster = await RolloutCluster.started(programWith({}), {}, ids);
    await cluster.dispatch("no key", ...keys);
    await cluster.settle();
    return cluster;
  }

  it.each([
    ["tips: initial.tips", { tips: 0 }, []],
    ["totals: { ...state.totals, tips: initial.totals.tips }", { totals: { sales: 0, tips: 0 } }, []],
    ["tips: initial.tips, fees: initial.fees", { tips: 0, fees: 0 }, []],
    ["tips: initial.tips, fees: initial.fees", { tips: 0, fees: 0 }, ["draft"]],
    ["tips: initial.tips", { tips: 0 }, ["draft", "note"]],
  ])("fails the start, and shows `%s` for %j, after actions have deleted %j", async (added, fields, deleted) => {
    const cluster = await afterDeleting(deleted);
    const start = cluster.start("a", programWith(fields));
    await expect(start).rejects.toThrow(ConfigError);
    await expect(start).rejects.toThrow(`1: { before: oldReducer, up: (state) => ({ ...state, ${added} }), timers:`);
  });

  it.each([
    ["unedited", {}],
    ["with another value", { orders: 1 }],
    ["with another value of that key", { draft: "new" }],
    ["with an undefined field", { orders: 1, tips: undefined }],
  ])("is not a key that an action has deleted, if `initial` is %s", async (_, fields) => {
    const cluster = await afterDeleting(["draft"]);
    await cluster.start("a", programWith(fields));
    expect(cluster.states).toEqual([remove(initial, "draft")]);
  });

  it("leaves the data to the old program, and to a migration, member by member", async () => {
    const cluster = await afterDeleting([], ["a", "b", "c"]);
    await cluster.run(cluster.store("a").node.takeSnapshot());
    await expect(cluster.start("a", programWith({ tips: 0 }))).rejects.toThrow(ConfigError);
    await cluster.rollOut(programWith({}), ["a"]);
    expect(cluster.states).toEqual([initial, initial, initial]);

    const migrations = { 1: { before: remove, up: (state: Fields) => ({ ...state, tips: 0 }) } };
    const migrating = { ...programWith({ tips: 0 }), version: 1, versionOf: () => 0, migrations };
    await cluster.rollOut(migrating);
    await cluster.settle();
    expect(cluster.states).toEqual(cluster.ids.map(() => ({ ...initial, tips: 0 })));

    await cluster.dispatch("tips");
    await cluster.rollOut(migrating, ["b"]);
    const next = cluster.start("a", { ...migrating, ...programWith({ tips: 0, fees: 0 }) });
    await expect(next).rejects.toThrow(
      "2: { before: oldReducer, up: (state) => ({ ...state, fees: initial.fees }), timers:",
    );
  });
});

describe("`initial` in a cluster that exists", () => {
  const upgraded = async (ids?: string[]) => {
    const cluster = await RolloutCluster.withEarlierLog(FIRST, ["milk"], ids);
    for (const id of cluster.ids) await cluster.start(id, FIRST);
    await cluster.settle();
    return cluster;
  };

  it("no longer matters after the first equal check, also for a new member, which gets the whole log", async () => {
    const cluster = await upgraded();
    await cluster.run(cluster.store("a").node.takeSnapshot());
    await cluster.rollOut(WITH_SAMPLE);
    await cluster.replace("c", WITH_SAMPLE);
    await cluster.settle();
    expect(cluster.states).toEqual([MILK, MILK, MILK]);
    expect(cluster.eventsOf("StatesDiffer")).toEqual([]);
    expect(cluster.eventsOf("SnapshotSaved").map(({ nodeId }) => nodeId)).toEqual(["a"]);
    expect(await actionsOf(cluster, "c", 1)).toMatchObject([{ action: "milk" }]);
  });

  it("no longer matters on a single node either", async () => {
    const cluster = await upgraded(["a"]);
    await cluster.start("a", WITH_SAMPLE);
    expect(cluster.states).toEqual([MILK]);
    expect(cluster.warnings).toEqual([expect.stringContaining("ignores its option `initial`")]);
  });

  it.each([false, true])("is no changed replay if a member stops right after the entry; strict: %s", async (strict) => {
    const cluster = await RolloutCluster.withEarlierLog(FIRST, ["milk"]);
    for (const id of cluster.ids) await cluster.start(id, FIRST);
    await cluster.lead("a");
    const { metrics } = cluster.store("c");
    await cluster.until(() => metrics.value.comparison?.verdict === "equal");
    const equalIndex = metrics.value.comparison?.equalIndex ?? 0;
    await cluster.until(() => metrics.value.applied.index > equalIndex);
    await cluster.start("c", { ...WITH_SAMPLE, node: { compare: { strict } } });
    await cluster.settle();
    expect(cluster.states).toEqual([MILK, MILK, MILK]);
    expect(cluster.eventsOf("StatesDiffer")).toEqual([]);
  });

  long(it)("is logged under load, and loses no action", async () => {
    const cluster = await RolloutCluster.withEarlierLog(FIRST, ["milk"]);
    for (const id of cluster.ids) await cluster.start(id, FIRST);
    cluster.network.setFaults({ delayMs: [2, 2] });
    const calls: Promise<unknown>[] = [];
    for (let n = 0; n < 400; n += 1) {
      for (const id of cluster.ids) calls.push(cluster.store(id).dispatch(`${id}${n}`));
      await cluster.clock.advance(7);
    }
    await cluster.run(Promise.all(calls));
    await cluster.rollOut(WITH_SAMPLE, ["b"]);
    expect((cluster.states[1] as Todos).todos).not.toContain("sample");
    expect((cluster.states[1] as Todos).todos).toHaveLength(1 + calls.length);
  });

  it("is not logged while the members differ, because that would overwrite a state", async () => {
    const cluster = await RolloutCluster.withEarlierLog(FIRST, ["milk"]);
    for (const id of cluster.ids) await cluster.start(id, id === "c" ? WITH_TAGS : FIRST);
    await cluster.settle();
    expect(cluster.states).toEqual([MILK, MILK, { ...MILK, tags: [] }]);
    expect(cluster.comparisonOf("a")?.difference?.path).toBe("state.tags");
  });
});
