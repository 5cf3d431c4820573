import { firstValueFrom, type Observable, of, switchMap } from "rxjs";
import { AccessError, ConfigError, EncodingError, type ReducerContext } from "../../lib/index.js";
import type { QueryContext, TransactionContext } from "../../lib/open/sqlite/index.js";
import { openTestDatabases, openTestStores } from "../../lib/testing/index.js";
import { recorded } from "../support/recorded.js";
import { StoreCluster } from "../support/store-cluster.js";

type Notes = readonly { readonly user: string; readonly text: string }[];
type Action = readonly ["add" | "later", string];

class NotInProject extends AccessError {
  readonly members = "ann";
}

function secret({ user }: { user: string }): string {
  if (user !== "ann") throw new NotInProject("forbidden", "not in this project");
  return "the plan";
}

const openReducer = () =>
  openTestStores({
    context: true,
    initial: [] as Notes,
    reducer(notes: Notes, [name, text]: Action, { user, at, now }: ReducerContext<Action>): Notes {
      if (name === "add") return [...notes, { user, text }];
      at(text, now + 100, ["add", text]);
      return notes;
    },
    queries: {
      mine: ({ state, user }: { state: Notes; user: string }) =>
        state.filter((note) => note.user === user).map(({ text }) => text),
      secret,
    },
  });

const openDatabase = () =>
  openTestDatabases({
    migrations: ["CREATE TABLE notes (user TEXT, text TEXT)"],
    transactions: {
      add: ({ sql, user }: TransactionContext, text: string) => void sql`INSERT INTO notes VALUES (${user}, ${text})`,
      later: ({ at, now }: TransactionContext, text: string) => at(text, now + 100, ["add", text]),
    },
    queries: {
      mine: ({ sql, user }: QueryContext) =>
        sql<{ text: string }>`SELECT text FROM notes WHERE user = ${user}`.map(({ text }) => text),
      secret,
    },
  }) as unknown as ReturnType<typeof openReducer>;

describe("a member with a reducer", () => describeUsers(openReducer));
describe("a member of openDatabase", () => describeUsers(openDatabase));

function describeUsers(open: typeof openReducer): void {
  let cluster: Awaited<ReturnType<typeof open>>;
  let store: ReturnType<typeof cluster.member>;
  beforeEach(async () => (store = (cluster = await open()).member("b")));
  afterEach(() => cluster.close());
  const connect = (user: string) =>
    cluster.connect({ state: false, grant: { user, allow: true, queries: ["mine", "secret"] } });

  it("dispatches for a user, in order, while its other calls and all timers have none", async () => {
    await store.read();
    await cluster.caughtUp();
    const { notes } = recorded(cluster.member("c").transitions, ({ user, action }) => [user, action]);
    await Promise.all([
      store.dispatch(["add", "tea"], { user: "ann" }),
      store.dispatch(["add", "own"]),
      store.dispatch(["later", "rung"], { user: 0 }),
    ]);
    await cluster.advance(2_000);
    expect(notes).toEqual([
      ["ann", ["add", "tea"]],
      [undefined, ["add", "own"]],
      ["0", ["later", "rung"]],
      [undefined, ["add", "rung"]],
    ]);
    const restarted = await cluster.restart("a");
    for (const consistency of ["linearizable", "stale"] as const) {
      expect(await restarted.query("mine", undefined, { user: "ann", consistency })).toEqual(["tea"]);
      expect(await restarted.query("mine", undefined, { consistency })).toEqual(["own", "rung"]);
    }
  });

  it("keeps the keys of users apart, and shares them with the user's clients", async () => {
    const add = async (options: object) => (await store.dispatch(["add", "tea"], { key: "k", ...options })).index;
    const [ann, bob, own, again] = await Promise.all([{ user: "ann" }, { user: "bob" }, {}, { user: "ann" }].map(add));
    const { index: ofClient } = await (await connect("ann")).dispatch(["add", "tea"], { key: "k" });
    expect([new Set([ann, bob, own]).size, again, ofClient]).toEqual([3, ann, ann]);
  });

  it("opens one session for any number of users", async () => {
    const { notes } = recorded(store.events, ({ type }) => type);
    await Promise.all(Array.from({ length: 300 }, (_, user) => store.dispatch(["add", `of ${user}`], { user })));
    expect(await store.query("mine", undefined, { user: 299 })).toEqual(["of 299"]);
    expect(notes.filter((type) => type === "SessionOpened")).toHaveLength(1);
  });

  it("shares a followed query only among the calls of one user", async () => {
    const streams = [{ user: "ann" }, { user: "bob" }, {}].map((options) => store.follow("mine", undefined, options));
    const seen = streams.map((stream) => recorded(stream).notes);
    await Promise.all(streams.map((stream) => firstValueFrom(stream)));
    await store.dispatch(["add", "tea"], { user: "ann" });
    expect(seen).toEqual([[[], ["tea"]], [[]], [[]]]);
    expect(store.follow("mine", undefined, { user: "ann" })).toBe(streams[0]);
  });

  it("refuses a missing login, instead of acting as the member", async () => {
    const users = [undefined, null, "", NaN, {}, "x".repeat(257)];
    for (const options of [...users.map((user) => ({ user })), { usr: "ann" }, "ann"] as never[]) {
      await expect(store.dispatch(["add", "tea"], options)).rejects.toThrow(ConfigError);
      await expect(store.query("mine", undefined, options)).rejects.toThrow(ConfigError);
      await expect(firstValueFrom(store.follow("mine", undefined, options))).rejects.toThrow(ConfigError);
    }
    expect(await store.query("mine")).toEqual([]);
  });

  it("overlooks the index that an operator passes to a bound follow", async () => {
    const follow = (store.follow as (name: "mine") => Observable<string[]>).bind(store, "mine");
    expect(await firstValueFrom(of(undefined).pipe(switchMap(follow)))).toEqual([]);
  });

  it("lets no client name a user", async () => {
    const client = (await connect("bob")) as unknown as typeof store;
    const options = { user: "ann" };
    await expect(client.dispatch(["add", "tea"], options)).rejects.toThrow(ConfigError);
    await expect(client.query("mine", undefined, options)).rejects.toThrow(ConfigError);
    await expect(firstValueFrom(client.follow("mine", undefined, options))).rejects.toThrow(ConfigError);
  });

  it("passes a query's AccessError to its caller, and ends only that query", async () => {
    const client = await connect("bob");
    const [mine, refused] = [recorded(client.follow("mine")), recorded(client.follow("secret"))];
    await expect(store.query("secret", undefined, { user: "bob" })).rejects.toThrow(NotInProject);
    const error = await client.query("secret").catch((thrown: unknown) => thrown);
    expect(error).toBeInstanceOf(AccessError);
    expect(error).toMatchObject({ reason: "forbidden", message: "not in this project" });
    expect(error).not.toHaveProperty("members");
    await client.dispatch(["add", "tea"]);
    expect([mine.notes.at(-1), refused.notes]).toEqual([["tea"], ["error: not in this project"]]);
  });
}

it("a reducer without a context has the user of a member's call in its transitions", async () => {
  await using cluster = await openTestStores({ reducer: (sum: number, by: number) => sum + by, initial: 0 });
  const { notes } = recorded(cluster.member("a").transitions, ({ user }) => user);
  await cluster.member("a").dispatch(1, { user: "ann" });
  expect(notes).toEqual(["ann"]);
});

it("a member reports the exceptions of a client's queries, except for an AccessError", async () => {
  const cluster = await StoreCluster.started({ queries: { secret, broken: () => JSON.parse("{") as unknown } });
  const { store } = await cluster.connect();
  await expect(cluster.run(store.query("secret"))).rejects.toThrow(AccessError);
  await expect(cluster.run(store.query("broken"))).rejects.toThrow(EncodingError);
  expect(cluster.errors.map(String)).toEqual([expect.stringContaining('"broken" has failed')]);
});
