import { BehaviorSubject, firstValueFrom, NEVER, of } from "rxjs";
import { openRemoteStore } from "../../../lib/remote/client/remote-store.js";
import { AccessError, EncodingError, OverloadedError } from "../../../lib/index.js";
import type { Link } from "../../../lib/remote/member/protocol.js";
import { type Grant, rightsOf } from "../../../lib/remote/member/rights.js";
import type { Querying } from "../../../lib/store/queries/interface.js";
import { MemoryLink } from "../../../lib/testing/memory-link.js";
import { recorded } from "../../support/recorded.js";
import { StoreCluster, type Words } from "../../support/store-cluster.js";

jest.unmock("../../../lib/store/queries/runner.js"); // so that queries are timed

interface Context {
  readonly state: Words;
  readonly user: string;
}

let cluster: StoreCluster;
let runs: string[];
const QUERIES = {
  mine({ state, user }: Context) {
    runs.push(user);
    return state.filter((word) => word.startsWith(user));
  },
  at: ({ state }: Context, position: number) => state[position],
  padded: ({ state }: Context, length: number) => "x".repeat(length * state.length),
  costly({ state }: Context, _copy: number) {
    cluster.clock.block(40);
    return state.length;
  },
  newest: ({ state }: Context, count: number) =>
    state
      .map((word) => ({ word }))
      .reverse()
      .slice(0, count),
  average: () => NaN,
  secret: () => JSON.parse("a secret") as unknown,
};
const grantOf = (user: string, queries: Grant["queries"] = Object.keys(QUERIES)) => ({ user, queries, allow: true });
const pageOf = (user: string, more: object = {}) => cluster.connect({ hasState: false, grant: grantOf(user), ...more });
const write = (word: string) => cluster.run(cluster.member("b").store.dispatch(word));

async function start(limits = {}): Promise<void> {
  runs = [];
  cluster = await StoreCluster.started({ queries: QUERIES, limits });
}

/** A client of one link that the test has made. */
function clientOf(link: Link, hasState: boolean) {
  const settings = { clock: cluster.clock, random: () => 0, hasState, version: 0, requestTimeoutMs: 10_000 };
  return cluster.run(openRemoteStore<Words, string>([link], settings));
}
const linkTo = (id: string, grant: unknown = "write") =>
  new MemoryLink(
    id,
    { service: () => cluster.member(id).service, isUp: () => true },
    { id: "i".repeat(16), owner: "x" },
    rightsOf(grant),
  );

beforeEach(() => start());
afterEach(() => jest.restoreAllMocks());

describe("followed queries", () => {
  it("share one stream, also when a page follows 30 of them one after the other", async () => {
    const { store, network } = await pageOf("ann");
    const all = [];
    for (let position = 0; position < 30; position += 1) {
      all.push(recorded(store.follow("at", position)));
      await cluster.clock.advance(20);
    }
    await write("first");
    await cluster.clock.advance(100);
    expect(all.map(({ notes }) => notes)).toEqual([[null, "first"], ...Array<unknown>(29).fill([null])]);
    expect(network.streams).toBe(1);
  });

  it("run once for equal name, argument and user, and emit nothing if the answer is the same", async () => {
    const pages = [await pageOf("ann"), await pageOf("ann"), await pageOf("bob")];
    const seen = pages.map(({ store }) => recorded(store.follow("mine")));
    await cluster.clock.advance(300);
    runs = [];
    await write("ann's word");
    await cluster.clock.advance(100);
    expect(runs.sort()).toEqual(["ann", "bob"]);
    expect(seen.map(({ notes }) => notes.length)).toEqual([2, 2, 1]);
  });

  it("keep the rows of a full list that a new row shifts, on a client and on a member", async () => {
    for (const word of "abcd") await write(word.repeat(100));
    const stores = [(await pageOf("ann")).store, cluster.member("b").store] as Querying<typeof QUERIES>[];
    const lists = stores.map((store) => store.follow("newest", 4));
    for (const list of lists) list.subscribe();
    await cluster.clock.advance(300);
    const before = lists.map(({ value }) => value ?? []);
    await write("new");
    await cluster.clock.advance(300);
    const places = lists.map(({ value }, at) => value?.map((row) => before[at]?.indexOf(row)));
    expect(places).toEqual([
      [-1, 0, 1, 2],
      [-1, 0, 1, 2],
    ]);
  });

  it("emit an unchanged NaN once", async () => {
    const { notes } = recorded((await pageOf("ann")).store.follow("average"));
    await cluster.clock.advance(100);
    await write("word");
    await cluster.clock.advance(3_000);
    expect(notes).toEqual([NaN]);
  });

  it("go on through another member, without a repeated answer", async () => {
    await cluster.run((await cluster.leader()).store.node.transferLeadership("b").catch(() => undefined));
    const { store } = await pageOf("ann");
    const { notes } = recorded(store.follow("mine"));
    await write("ann 1");
    await cluster.clock.advance(100);
    cluster.crash("a");
    await cluster.clock.advance(1_000);
    await write("ann 2");
    await cluster.clock.advance(100);
    expect(notes.slice(-2)).toEqual([["ann 1"], ["ann 1", "ann 2"]]);
    expect(store.connection.value).toBe("live");
  });

  it("reopen the stream with the whole list if a balancer leads the call to another member", async () => {
    const [toA, toB] = [linkTo("a"), linkTo("b")];
    const frames = jest.fn(toA.frames.bind(toA));
    const store = await clientOf({ name: "balancer", call: toB.call.bind(toB), frames }, true);
    const connections = recorded(store.connection);
    const first = recorded(store.follow("at", 0));
    await cluster.clock.advance(100);
    const second = recorded(store.follow("at", 1));
    await cluster.clock.advance(100);
    await cluster.run(store.dispatch("word"));
    expect([first.notes, second.notes, connections.notes]).toEqual([[null, "word"], [null], ["live"]]);
    expect(frames).toHaveBeenCalledTimes(3);
  });

  it("are fetched behind a proxy that holds streams back", async () => {
    const link = linkTo("a");
    const store = await clientOf({ name: "proxy", call: link.call.bind(link), frames: () => NEVER }, false);
    const { notes } = recorded(store.follow("at", 0));
    await cluster.clock.advance(2_100);
    await cluster.run(store.dispatch("word"));
    expect(notes).toEqual([null, "word"]);
  });

  it("get their first answer and the page's own actions while it is hidden", async () => {
    const { store } = await pageOf("ann", { isShown: new BehaviorSubject(false) });
    const { notes } = recorded(store.follow("mine"));
    await cluster.clock.advance(100);
    await write("ann 1");
    await cluster.clock.advance(3_000);
    expect([notes, store.connection.value]).toEqual([[[]], "stale"]);
    await cluster.run(store.dispatch("ann 2"));
    expect(notes).toEqual([[], ["ann 1", "ann 2"]]);
  });

  it("move to a member that has the query", async () => {
    cluster.crash("a");
    await cluster.start("a", { queries: {} });
    await cluster.leader();
    const { store } = await pageOf("ann");
    expect(await cluster.run(firstValueFrom(store.follow("mine")))).toEqual([]);
    expect(await cluster.run((await pageOf("ann")).store.query("mine"))).toEqual([]);
  });
});

describe("a client that polls", () => {
  /** @param isSlow true for a call that takes 300 ms to reach the member. */
  function pollingClient(grant: () => unknown, isSlow = (): boolean => false) {
    const call: Link["call"] = async (request, signal) => {
      if (isSlow()) await new Promise<void>((resolve) => cluster.clock.schedule(300, resolve));
      return linkTo("a", grant()).call(request, signal);
    };
    return clientOf({ name: "a", mayStream: of(false), frames: () => NEVER, call }, true);
  }

  it("keeps a query up to date that it has begun to follow during a read", async () => {
    const isSlow = jest.fn(() => false);
    const store = await pollingClient(() => "write", isSlow);
    isSlow.mockReturnValueOnce(true);
    const reading = store.read();
    const { notes } = recorded(store.follow("at", 0));
    await cluster.clock.advance(50);
    await write("word");
    await cluster.run(reading);
    await cluster.clock.advance(1_000);
    expect([notes, store.state.value]).toEqual([[null, "word"], ["word"]]);
  });

  it("gets the view of its current grant within a renewal, although the state stays", async () => {
    let team = "red";
    const store = await pollingClient((shown = team) => ({ user: "ann", view: () => [shown] }));
    team = "blue";
    await cluster.clock.advance(16_000);
    expect(store.state.value).toEqual(["blue"]);
  });

  it("does not let dispatch wait for a query that is left meanwhile", async () => {
    const { store, network } = await pageOf("ann", { isShown: of(false) });
    const subscription = store.follow("mine").subscribe();
    await cluster.clock.advance(500);
    network.fateOf = ({ type }) => (type === "read" ? "loseAnswer" : "deliver");
    const dispatching = store.dispatch("ann");
    await cluster.until(() => network.calls.some(({ call }) => call.type === "read"));
    subscription.unsubscribe();
    expect(await cluster.run(dispatching, 300)).toMatchObject({ value: 1 });
  });
});

describe("the rights to queries", () => {
  it.each<[string, Grant["queries"] | null]>([
    ["a grant without `queries`", null],
    ["a list of other names", ["mine"]],
    ["a function that refuses the argument", (_name, position) => position === 0],
    ["a function that throws", () => JSON.parse("{") as boolean],
    ["an async function", (() => Promise.resolve(true)) as never],
  ])("are denied by %s, also for a name that does not exist", async (_, queries) => {
    const { store } = await pageOf("ann", { grant: { user: "ann", ...(queries && { queries }) } });
    for (const name of ["at", "nothing"]) {
      await expect(cluster.run(store.query(name, 1))).rejects.toThrow(AccessError);
      await expect(cluster.run(firstValueFrom(store.follow(name, 1)))).rejects.toThrow(AccessError);
    }
  });

  it("end a followed query within 15 s when the grant loses it, and the others go on", async () => {
    let allowed = ["mine", "at"];
    const { store } = await pageOf("ann", { grant: grantOf("ann", (name) => allowed.includes(name)) });
    const [lost, kept] = [recorded(store.follow("at", 0)), recorded(store.follow("mine"))];
    await cluster.clock.advance(100);
    allowed = ["mine"];
    await cluster.clock.advance(15_000);
    await write("ann");
    await cluster.clock.advance(100);
    expect(lost.notes).toEqual([null, expect.stringContaining("may not run the query")]);
    expect(kept.notes).toEqual([[], ["ann"]]);
  });

  it("keep a query's exception on the member", async () => {
    const { store } = await pageOf("ann");
    const error = await cluster.run(store.query("secret")).catch((thrown: unknown) => thrown);
    expect(error).toBeInstanceOf(EncodingError);
    expect([String(error).includes("a secret"), String(cluster.errors[0]).includes("a secret")]).toEqual([false, true]);
  });
});

describe("the limits of queries", () => {
  it("end the query that makes a stream too large, and no other", async () => {
    await start({ maxViewBytes: 10_000 });
    const { store } = await pageOf("ann");
    const [small, large] = [recorded(store.follow("padded", 100)), recorded(store.follow("padded", 1_000))];
    for (let count = 0; count < 12; count += 1) await cluster.run(store.dispatch("word"));
    expect(large.notes.at(-2)).toHaveLength(9_000);
    expect(large.notes.at(-1)).toContain("more than 10000 bytes");
    expect(small.notes.at(-1)).toHaveLength(1_200);
  });

  it("give each user a share of what a member remembers, which is free again afterwards", async () => {
    await start({ maxKeptBytes: 80_000 });
    await write("word");
    const [ann, again, bob] = [await pageOf("ann"), await pageOf("ann"), await pageOf("bob")];
    const subscription = ann.store.follow("padded", 6_000).subscribe();
    await cluster.clock.advance(100);
    await expect(cluster.run(firstValueFrom(again.store.follow("padded", 6_000)))).rejects.toThrow(OverloadedError);
    expect(await cluster.run(firstValueFrom(bob.store.follow("padded", 6_000)))).toHaveLength(6_000);
    subscription.unsubscribe();
    await cluster.clock.advance(100);
    expect(await cluster.run(firstValueFrom(again.store.follow("padded", 6_000)))).toHaveLength(6_000);
  });

  it("count a view that copies the state, but neither a part of the state nor a user's only view", async () => {
    await start({ maxKeptBytes: 8_000 });
    await write("x".repeat(2_000));
    const [copying, sharing] = [(words: Words) => [...words], (words: Words) => ({ words })];
    for (let tab = 0; tab < 3; tab += 1)
      await cluster.connect({ members: ["a"], grant: { user: "bob", view: sharing } });
    const tabOfAnn = () => cluster.connect({ members: ["a"], grant: { user: "ann", view: copying } });
    const first = await tabOfAnn();
    await expect(tabOfAnn()).rejects.toThrow("maxKeptBytes");
    await cluster.run(first.store.stop());
    expect((await tabOfAnn()).store.state.value).toHaveLength(1);
  });

  it("end those that one client's update has no time for, and keep no other user waiting for its rest", async () => {
    const mine = (await pageOf("ann")).store.follow("mine");
    mine.subscribe();
    const { store } = await pageOf("eve");
    const all = Array.from({ length: 100 }, (_, copy) => recorded(store.follow("costly", copy)));
    await cluster.clock.advance(5_000);
    expect(all.filter(({ notes }) => notes[0] === 0)).toHaveLength(13);
    expect(all.at(-1)?.notes).toEqual([expect.stringContaining("ms for the queries of one client")]);
    for (let count = 1; count <= 10; count += 1) {
      await write(`ann ${count}`);
      expect(await cluster.until(() => (mine.value as Words).length === count)).toBeLessThan(650);
    }
  });

  it("allow 100 for each store", async () => {
    const { store } = await pageOf("ann");
    const all = Array.from({ length: 101 }, (_, position) => recorded(store.follow("at", position)));
    await cluster.clock.advance(100);
    expect(all.map(({ notes }) => notes[0])).toEqual([...Array<null>(100).fill(null), expect.stringContaining("100")]);
  });

  it("let writes and other users go on while one user follows costly queries", async () => {
    const warning = jest.spyOn(process, "emitWarning").mockImplementation(() => undefined);
    for (let copy = 0; copy < 30; copy += 1) (await pageOf("eve")).store.follow("costly", copy).subscribe();
    const mine = (await pageOf("ann")).store.follow("mine");
    mine.subscribe();
    await cluster.clock.advance(5_000);
    const blocks = jest.spyOn(cluster.clock, "block");
    const startedAt = cluster.clock.now();
    for (let count = 1; count <= 30; count += 1) {
      await write(`ann ${count}`);
      expect(await cluster.until(() => (mine.value as Words).length === count)).toBeLessThan(250);
    }
    expect(40 * blocks.mock.calls.length).toBeLessThan((cluster.clock.now() - startedAt) / 3 + 200);
    expect([blocks.mock.calls.length > 10, warning.mock.calls]).toEqual([true, []]);
  });
});

it("read() without a view points to queries", async () => {
  const { store } = await pageOf("ann");
  await expect(cluster.run(store.read())).rejects.toThrow(/has no `view`; give it one, or use a query/);
});
