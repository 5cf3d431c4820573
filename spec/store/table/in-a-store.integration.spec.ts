import { ActionRefusedError, EncodingError, ResultLostError, Table } from "rxraft";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";
import { bugWith } from "../../support/bugs.js";

interface Todo {
  readonly user: string;
  readonly id: number;
  readonly seenBy?: string;
}
interface State {
  readonly todos: Table<Todo>;
}

/** An action without a user removes the first row. */
const programOf = (seenBy?: string): Program => ({
  initial: { todos: new Table<Todo>([[["nobody", 0], { user: "nobody", id: 0 }]]) },
  reducer: ({ todos }: State, todo: Todo | null): State => ({
    todos:
      todo === null
        ? todos.without([...todos.entries({ limit: 1 })][0]?.[0] ?? 0)
        : todos.with([todo.user, todo.id], seenBy === undefined ? todo : { ...todo, seenBy }),
  }),
});
const PROGRAM = programOf();
const TODOS = ["zoe", "ann", "bob"].map((user, id) => ({ user, id }));
const usersOn = (cluster: RolloutCluster) =>
  (cluster.states as State[]).map(({ todos }) => todos.range().map(({ user }) => user));

afterEach(() => jest.restoreAllMocks());

describe("a Table in a store", () => {
  it("gives a reducer the same first row everywhere, after one member has restored it", async () => {
    const cluster = await RolloutCluster.started(PROGRAM);
    await cluster.dispatch(...TODOS);
    await cluster.settle();
    await cluster.run(cluster.store("c").node.takeSnapshot());
    await cluster.start("c", PROGRAM);
    await cluster.dispatch(null);
    await cluster.settle();
    expect(usersOn(cluster)).toEqual(cluster.ids.map(() => ["bob", "nobody", "zoe"]));
    expect([cluster.comparisonOf("a")?.verdict, cluster.warnings]).toEqual(["equal", []]);
  });

  it("names row and field of a difference, and can ignore that field", async () => {
    const cluster = await RolloutCluster.started(PROGRAM, { c: programOf("c") });
    await cluster.dispatch(TODOS[1]);
    await cluster.settle();
    expect(await cluster.compareNow("a")).toMatchObject({
      comparison: { difference: { path: "state.todos.ann/1.seenBy" } },
      values: { a: "undefined", c: '"c"' },
    });
    const node = { compare: { ignore: ["state.todos.*.seenBy"] } };
    await cluster.rollOut({ ...PROGRAM, node }, ["a", "b"]);
    await cluster.start("c", { ...programOf("c"), node });
    await cluster.settle();
    expect(cluster.comparisonOf("a")?.verdict).toBe("equal");
  });

  it("replaces a large flat object by a migration, as the store advises once", async () => {
    const before = (flat: Record<string, number>, id: number) => ({ ...flat, [`k${id}`]: id });
    const initial = Object.fromEntries(Array.from({ length: 3_000 }, (_, id) => [`k${id}`, 0]));
    const cluster = await RolloutCluster.started({ initial, reducer: before }, {}, ["a"]);
    await cluster.dispatch(1, 2);
    expect(cluster.warnings).toEqual(["an action has copied all 3000 keys of state; a Table would be much faster"]);
    await cluster.start("a", {
      initial: new Table(),
      reducer: (table: Table<number>, id: number) => table.with(`k${id}`, id),
      version: 1,
      migrations: { 1: { before, up: (flat: object) => new Table(Object.entries(flat)) } },
    });
    await cluster.dispatch(3);
    const [table] = cluster.states as Table<number>[];
    expect([table?.size, table?.range({ from: "k2", limit: 1 }), table?.get("k3")]).toEqual([3_000, [2], 3]);
  });

  it.each<[string, (state: State) => unknown]>([
    ["structuredClone", (state) => structuredClone(state)],
    ["a spread", ({ todos }) => ({ todos: { ...todos, more: 1 } })],
  ])("keeps its rows if a reducer copies it with %s", async (_, reducer) => {
    const cluster = await RolloutCluster.started({ ...PROGRAM, reducer }, {}, ["a"]);
    await expect(cluster.dispatch(1)).rejects.toMatchObject(bugWith("Table"));
    expect(usersOn(cluster)).toEqual([["nobody"]]);
  });

  it("is refused as an action and as a result, and a wrong key refuses its action", async () => {
    const cluster = await RolloutCluster.started({ ...PROGRAM, result: ({ todos }: State) => todos }, {}, ["a"]);
    await expect(cluster.dispatch({ todos: new Table() })).rejects.toThrow(EncodingError);
    await expect(cluster.dispatch({ user: "ann" })).rejects.toThrow(ActionRefusedError);
    await expect(cluster.dispatch(TODOS[0])).rejects.toThrow(ResultLostError);
  });
});
