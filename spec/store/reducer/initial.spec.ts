import { firstValueFrom, take, toArray } from "rxjs";
import { long } from "../../support/long.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";

interface Todos {
  readonly todos: readonly string[];
}

const add = (state: Todos, text: string): Todos => ({ ...state, todos: [...state.todos, text] });
const FIRST: Program = { initial: { todos: [] }, reducer: add };
const WITH_TAGS: Program = { initial: { todos: [], tags: [] }, reducer: add, version: 1, versionOf: () => 0 };
const MILK = { todos: ["milk"] };

const actionsOf = (cluster: RolloutCluster, id: string, count: number) =>
  cluster.run(firstValueFrom(cluster.store(id).actions({ from: 1 }).pipe(take(count), toArray())));

afterEach(() => jest.restoreAllMocks());

describe("`initial` in a new cluster", () => {
  it("keeps the members equal if it gains a field while one has a snapshot, and asks for a migration", async () => {
    const cluster = await RolloutCluster.started(FIRST);
    await cluster.dispatch("milk");
    await cluster.run(cluster.store("a").read());
    await cluster.run(cluster.store("a").node.takeSnapshot());
    await cluster.rollOut(WITH_TAGS);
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
    await cluster.rollOut(WITH_TAGS);
    await cluster.replace("c", WITH_TAGS);
    await cluster.settle();
    expect(cluster.states).toEqual([MILK, MILK, MILK]);
    expect(cluster.eventsOf("StatesDiffer")).toEqual([]);
    expect(cluster.eventsOf("SnapshotSaved").map(({ nodeId }) => nodeId)).toEqual(["a"]);
    expect(await actionsOf(cluster, "c", 1)).toMatchObject([{ action: "milk" }]);
  });

  it("no longer matters on a single node either", async () => {
    const cluster = await upgraded(["a"]);
    await cluster.start("a", WITH_TAGS);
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
    await cluster.start("c", { ...WITH_TAGS, node: { compare: { strict } } });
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
    await cluster.rollOut(WITH_TAGS, ["b"]);
    expect(Object.keys(cluster.states[1] as Todos)).toEqual(["todos"]);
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
