import { ConfigError, TimeoutError } from "rxraft";
import { firstValueFrom, take, toArray } from "rxjs";
import { long } from "../../support/long.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";
import { bugWith } from "../../support/bugs.js";

interface Old {
  readonly todos: readonly string[];
}
interface New {
  readonly items: readonly { readonly text: string }[];
  readonly tags: readonly string[];
}
interface Action {
  readonly type: "add" | "tag";
  readonly text: string;
}

const before = (state: Old, { text }: Action): Old => ({ todos: [...state.todos, text] });
const up = ({ todos }: Old): New => ({ items: todos.map((text) => ({ text })), tags: [] });
const reducer = (state: New, { type, text }: Action): New =>
  type === "tag" ? { ...state, tags: [...state.tags, text] } : { ...state, items: [...state.items, { text }] };

const OLD: Program = { initial: { todos: [] }, reducer: before };
const withUp = (change: (old: Old) => unknown): Program => ({
  initial: { items: [], tags: [] },
  reducer,
  version: 1,
  versionOf: ({ type }: Action) => (type === "tag" ? 1 : 0),
  migrations: { 1: { before, up: change } },
});
const NEW = withUp(up);

const add = (text: string): Action => ({ type: "add", text });
const TAG: Action = { type: "tag", text: "urgent" };
const migrated = (texts: string[], tags: string[] = []): New => ({ ...up({ todos: texts }), tags });

async function withMilk(ids?: string[], program = OLD): Promise<RolloutCluster> {
  const cluster = await RolloutCluster.started(program, {}, ids);
  await cluster.dispatch(add("milk"));
  await cluster.settle();
  return cluster;
}

afterEach(() => jest.restoreAllMocks());

describe("a migration", () => {
  it("changes the shape at one index on all members, also in a replay, and leaves the log whole", async () => {
    const cluster = await withMilk();
    await cluster.run(cluster.store("a").node.takeSnapshot());
    await cluster.rollOut(NEW);
    await cluster.dispatch(TAG);
    await cluster.settle();
    const events = cluster.eventsOf("StateMigrated");
    expect(events).toMatchObject(cluster.ids.map(() => ({ version: 1, index: events[0]?.index })));
    expect(cluster.store("a").metrics.value.versions?.agreed.machine).toBe(1);

    await cluster.rollOut(NEW);
    await cluster.replace("c", NEW);
    await cluster.settle();
    expect(cluster.states).toEqual(cluster.ids.map(() => migrated(["milk"], ["urgent"])));
    expect(cluster.warnings).toEqual([]);
    const actions = await cluster.run(firstValueFrom(cluster.store("c").actions({ from: 1 }).pipe(take(2), toArray())));
    expect(actions.map(({ action }) => action as unknown)).toEqual([add("milk"), TAG]);
  });

  it("waits for the last member; meanwhile old actions go on, new ones wait, and the program sees the new shape", async () => {
    const cluster = await withMilk();
    const result = (state: New, _: Action, previous: New) => [previous.items.length, state.items.length];
    await cluster.rollOut({ ...NEW, result }, ["a", "b"]);
    await cluster.lead("b");
    const store = cluster.store("a");
    expect(await cluster.run(store.dispatch(add("tea")))).toMatchObject({ value: [1, 2] });
    await cluster.settle();
    expect(await cluster.run(store.read())).toEqual(migrated(["milk", "tea"]));
    expect(cluster.states).toEqual([migrated(["milk", "tea"]), migrated(["milk", "tea"]), { todos: ["milk", "tea"] }]);
    expect(cluster.comparisonOf("a")?.verdict).toBe("equal");
    const refusal = cluster.run(store.dispatch(TAG, { timeoutMs: 500 }));
    await expect(refusal).rejects.toThrow(TimeoutError);
    await expect(refusal).rejects.toThrow("the call needs migration 1, but c did not report it; upgrade each of them");

    const waiting = store.dispatch(TAG);
    await cluster.start("c", NEW);
    await cluster.run(waiting);
    expect(store.state.value).toEqual(migrated(["milk", "tea"], ["urgent"]));
  });

  long(it)("happens under load, and loses no action", async () => {
    const cluster = await withMilk();
    await cluster.rollOut(NEW, ["a", "b"]);
    await cluster.lead("a");
    cluster.network.setFaults({ delayMs: [2, 2] });
    const calls: Promise<unknown>[] = [];
    for (let n = 0; n < 400; n += 1) {
      for (const id of ["a", "b"]) calls.push(cluster.store(id).dispatch(add(`${id}${n}`)));
      if (n === 20) calls.push(cluster.start("c", NEW));
      await cluster.clock.advance(7);
    }
    expect(cluster.eventsOf("StateMigrated")).toHaveLength(3);
    await cluster.run(Promise.all(calls));
    await cluster.settle();
    for (const state of cluster.states) expect((state as New).items).toHaveLength(801);
  });

  it("that throws on real data loses nothing, and runs once it is corrected", async () => {
    const cluster = await withMilk();
    const picky = withUp((old) => {
      if (old.todos.includes("")) throw new Error("an empty text");
      return up(old);
    });
    await cluster.rollOut(picky, ["a", "b"]);
    await cluster.lead("a");
    await cluster.stop("c");
    await cluster.dispatch(add(""));
    await cluster.start("c", picky);
    await cluster.settle();
    await cluster.lead("b");
    await cluster.dispatch(add("tea"));
    await cluster.settle();
    const message = expect.stringContaining("on a, migrations.1.up has failed: an empty text") as unknown;
    expect(cluster.eventsOf("MigrationFailed")).toMatchObject([{ version: 1, reason: "threw", message }]);
    expect(cluster.warnings).toEqual([message]);
    await expect(cluster.run(cluster.store("b").read())).rejects.toThrow("an empty text");
    await expect(cluster.run(cluster.store("b").dispatch(TAG))).rejects.toThrow("an empty text");
    await expect(cluster.start("c", picky)).rejects.toThrow(ConfigError);

    await cluster.rollOut(NEW, ["c", "b", "a"]);
    await cluster.dispatch(TAG);
    await cluster.settle();
    expect(cluster.states).toEqual(cluster.ids.map(() => migrated(["milk", "", "tea"], ["urgent"])));
  });

  it("whose results differ changes nothing, so that the members can go back", async () => {
    const cluster = await withMilk();
    for (const id of cluster.ids)
      await cluster.rollOut(
        withUp((old) => ({ ...up(old), tags: [id] })),
        [id],
      );
    await cluster.settle(30_000);
    const message = expect.stringContaining("its results differ at state.tags.0: a against b against c") as unknown;
    expect(cluster.eventsOf("MigrationFailed")).toMatchObject([{ reason: "differs", message }]);
    expect(cluster.eventsOf("StatesDiffer")).toEqual([]);

    await cluster.rollOut(OLD);
    await cluster.dispatch(add("tea"));
    await cluster.settle();
    expect(cluster.states).toEqual(cluster.ids.map(() => ({ todos: ["milk", "tea"] })));
  });

  it("lets a node that has taken a snapshot before it go back, and serve the old shape", async () => {
    const cluster = await withMilk();
    await cluster.rollOut(NEW, ["a"]);
    await cluster.run(cluster.store("a").dispatch(add("tea")));
    await cluster.run(cluster.store("a").node.takeSnapshot());
    await cluster.rollOut(OLD, ["a"]);
    expect(await cluster.run(cluster.store("a").read())).toEqual({ todos: ["milk", "tea"] });
  });

  it("lets a node go back that has taken a snapshot before `initial` or any action", async () => {
    const cluster = new RolloutCluster();
    const a = await cluster.start("a", NEW);
    for (const id of ["b", "c"]) await cluster.start(id, OLD);
    cluster.network.intercept((_from, _to, message) =>
      message.type === "forwardRequest" && message.operation === "propose" ? "drop" : "deliver",
    );
    await cluster.until(() => a.metrics.value.applied.index > 1);
    await cluster.run(a.node.takeSnapshot());
    expect((await cluster.start("a", OLD)).state.value).toEqual(OLD.initial);
  });

  it("stops a node that goes back after it, from its log or from its snapshot", async () => {
    const cluster = await withMilk();
    await cluster.rollOut(NEW);
    await cluster.settle();
    await cluster.run(cluster.store("a").node.takeSnapshot());
    for (const id of ["a", "b"]) expect((await cluster.start(id, OLD)).metrics.value.isOutdated).toBe(true);
  });

  it("holds commands back for at most requestTimeoutMs if a member goes silent, and is tried again", async () => {
    const cluster = await withMilk();
    const program = { ...NEW, node: { requestTimeoutMs: 3_000 } };
    await cluster.rollOut(program, ["a", "b"]);
    await cluster.lead("a");
    let hasBegun = false;
    const isSilent = () => cluster.eventsOf("MigrationFailed").length === 0;
    const isTrial = (payload: Uint8Array) => Buffer.from(payload).includes(Buffer.from("trial\x01"));
    cluster.network.intercept((_from, to, message) =>
      isSilent() && to === "c" && message.type === "forwardRequest" && isTrial(message.payload)
        ? ((hasBegun = true), "drop")
        : "deliver",
    );
    await cluster.start("c", program);
    await cluster.until(() => hasBegun);
    const heldAt = cluster.clock.now();
    await cluster.run(cluster.store("b").dispatch(add("tea"), { timeoutMs: 10_000 }));
    expect(cluster.clock.now() - heldAt).toBeGreaterThan(2_900);
    expect(cluster.clock.now() - heldAt).toBeLessThan(3_100);
    expect(cluster.eventsOf("MigrationFailed")).toMatchObject([{ reason: "timedOut" }]);
    await cluster.until(() => cluster.eventsOf("StateMigrated").length === 3);
    expect(cluster.states).toEqual(cluster.ids.map(() => migrated(["milk", "tea"])));
  });

  it("lets commands go on at once if a member stops during the trial", async () => {
    const cluster = await withMilk();
    await cluster.rollOut(NEW, ["a", "b"]);
    await cluster.lead("a");
    let hasBegun = false;
    cluster.network.intercept((_from, to, message) =>
      to === "c" && message.type === "forwardRequest" && Buffer.from(message.payload).includes("trial\x01")
        ? ((hasBegun = true), "drop")
        : "deliver",
    );
    await cluster.start("c", NEW);
    await cluster.until(() => hasBegun);
    cluster.crash("c");
    await cluster.run(cluster.store("b").dispatch(add("tea"), { timeoutMs: 500 }));
    expect(cluster.eventsOf("MigrationFailed")).toMatchObject([{ reason: "timedOut" }]);
  });

  it("makes no member doubt its `initial` if the leader that logs it has a later migration, too", async () => {
    const cluster = await withMilk();
    const next = { before: reducer, up: (old: New) => ({ ...old, done: [] }) };
    const initial = { items: [], tags: [], done: [] };
    await cluster.rollOut({ ...NEW, initial, version: 2, migrations: { ...NEW.migrations, 2: next } }, ["a"]);
    await cluster.lead("a");
    await cluster.rollOut(NEW, ["b", "c"]);
    await cluster.until(() => cluster.eventsOf("StateMigrated").length === 3);
    expect(cluster.warnings).toEqual([]);
  });

  it("does not begin while the states differ", async () => {
    const cluster = await withMilk();
    const shouting = (state: Old, { text }: Action) => before(state, add(text === "tea" ? "TEA" : text));
    await cluster.rollOut({ ...NEW, migrations: { 1: { before: shouting, up } } }, ["c"]);
    await cluster.dispatch(add("tea"));
    await cluster.rollOut(NEW, ["a", "b"]);
    await expect(cluster.run(cluster.store("a").dispatch(TAG))).rejects.toThrow("the members' states differ");
    expect([...cluster.eventsOf("StateMigrated"), ...cluster.eventsOf("MigrationFailed")]).toEqual([]);
  });

  it("runs without a comparison if the state can't be compared, and never changes the old state in a trial", async () => {
    const stateCodec = {
      encode: (words: Set<string>) => Buffer.from(JSON.stringify([...words])),
      decode: (bytes: Uint8Array) => new Set(JSON.parse(Buffer.from(bytes).toString()) as string[]),
    };
    const collect = (words: Set<string>, { text }: Action) => new Set(words).add(text);
    const old: Program = { initial: new Set(), reducer: collect, stateCodec };
    const next = {
      ...old,
      version: 1,
      migrations: { 1: { before: collect, stateCodec, up: (words: Set<string>) => words.add(`${words.size} before`) } },
    };
    const cluster = await withMilk(undefined, old);
    await cluster.rollOut(next);
    await cluster.settle();
    expect(cluster.eventsOf("StateMigrated")).toHaveLength(3);
    expect(cluster.states).toEqual(cluster.ids.map(() => new Set(["milk", "1 before"])));
  });

  it("runs with `compare: false`", async () => {
    const node = { compare: false };
    const cluster = await withMilk(undefined, { ...OLD, node });
    await cluster.rollOut({ ...NEW, node });
    await cluster.dispatch(TAG);
    await cluster.settle();
    expect(cluster.states).toEqual(cluster.ids.map(() => migrated(["milk"], ["urgent"])));
  });

  it("follows the logging of the state in a cluster that exists", async () => {
    const cluster = await RolloutCluster.withEarlierLog(OLD, [add("milk")]);
    for (const id of cluster.ids)
      await cluster.start(id, { ...NEW, migrations: { 1: { before, up, initial: OLD.initial } } });
    await cluster.dispatch(TAG);
    await cluster.rollOut(NEW);
    expect(cluster.states).toEqual(cluster.ids.map(() => migrated(["milk"], ["urgent"])));
  });
});

describe("several migrations", () => {
  const count = (state: New) => ({ ...state, count: state.items.length });
  const SECOND: Program = { ...NEW, version: 2, migrations: { ...NEW.migrations, 2: { before: reducer, up: count } } };
  const ONLY_SECOND: Program = { ...SECOND, migrations: { 2: { before: reducer, up: count } } };

  it("run one after the other", async () => {
    const cluster = await withMilk(["a"]);
    const store = await cluster.start("a", SECOND);
    expect(store.state.value).toEqual({ ...migrated(["milk"]), count: 1 });
    await cluster.settle();
    expect(cluster.eventsOf("StateMigrated").map(({ version }) => version)).toEqual([1, 2]);
    expect(store.state.value).toEqual({ ...migrated(["milk"]), count: 1 });
  });

  it("don't run in a new cluster, whose `initial` has the newest shape", async () => {
    const cluster = await withMilk(undefined, { ...SECOND, initial: { items: [], tags: [], count: 7 } });
    expect(cluster.states).toEqual(cluster.ids.map(() => ({ ...migrated(["milk"]), count: 7 })));
    expect(cluster.eventsOf("StateMigrated")).toEqual([]);
  });

  it("refuse a state that is too old for them", async () => {
    const cluster = await withMilk(["a"]);
    await expect(cluster.start("a", ONLY_SECOND)).rejects.toThrow("migrations.1 is undefined");
    await cluster.start("a", NEW);
    await cluster.settle();
    await expect(cluster.start("a", ONLY_SECOND)).rejects.toThrow("migrations.1 is undefined"); // the log still needs it
    await cluster.run((await cluster.start("a", NEW)).node.takeSnapshot());
    expect((await cluster.start("a", ONLY_SECOND)).state.value).toEqual({ ...migrated(["milk"]), count: 1 });
  });

  it("need no entry for a version whose actions have run without a migration", async () => {
    const cluster = await withMilk(["a"], { initial: migrated([]), reducer });
    await cluster.start("a", { initial: migrated([]), reducer, version: 1 });
    await cluster.dispatch(TAG);
    await cluster.start("a", ONLY_SECOND);
    await cluster.settle();
    expect(cluster.eventsOf("StateMigrated").map(({ version }) => version)).toEqual([2]);
    expect(cluster.states).toEqual([{ ...migrated(["milk"], ["urgent"]), count: 1 }]);
  });

  it("can be added after the actions of their version have failed for lack of them", async () => {
    const cluster = await withMilk(["a"]);
    await cluster.start("a", {
      ...NEW,
      migrations: {},
      reducer: (state: New, action: Action) =>
        action.type === "tag" ? reducer(state, action) : before(state as never, action),
    });
    await expect(cluster.dispatch(TAG)).rejects.toMatchObject(bugWith("not iterable"));
    await cluster.start("a", NEW);
    await cluster.dispatch(TAG);
    expect(cluster.states).toEqual([migrated(["milk"], ["urgent"])]);
  });

  it.each([
    [{ 1: { before, up }, 3: { before, up } }, "migrations.3 is an object; allowed: only after migrations.2"],
    [{ 4: { before, up } }, "only with a `version` of at least 4"],
    [{ 0: { before, up } }, "a whole number from 1"],
    [{ 1: { up } }, "before: the previous reducer"],
    [{ 1: up }, "before: the previous reducer"],
    [[{ before, up }], "an object such as"],
  ])("are checked at the start: %j", async (migrations, message) => {
    const program = { ...NEW, version: 3, migrations: migrations as never };
    await expect(new RolloutCluster().start("a", program)).rejects.toThrow(message);
  });
});
