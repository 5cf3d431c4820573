/** What a page shows when its user or its grant changes, and after an outage. */
import { firstValueFrom, retry } from "rxjs";
import { AccessError } from "../../../lib/index.js";
import { openRemoteStore } from "../../../lib/remote/client/remote-store.js";
import type { Link } from "../../../lib/remote/member/protocol.js";
import { rightsOf } from "../../../lib/remote/member/rights.js";
import { MemoryLink } from "../../../lib/testing/memory-link.js";
import { pause } from "../../../lib/base/waits.js";
import { recorded } from "../../support/recorded.js";
import { StoreCluster, type Words } from "../../support/store-cluster.js";
import { type Client, type Sight, World } from "./disturbances/world.js";

const userOf = (sight: unknown) => (sight as Sight | undefined)?.user;

describe("a page", () => {
  let world: World;
  const advance = (ms: number): Promise<void> => world.cluster.clock.advance(ms);
  beforeEach(async () => (world = await World.open("page")));
  afterEach(() => world[Symbol.asyncDispose]());

  test.each<[string, (store: Client) => Promise<unknown>]>([
    ["a query", (store) => store.query("sight", 1)],
    ["a stale query", (store) => store.query("sight", 1, { consistency: "stale" })],
    ["a read", (store) => store.read()],
    ["an action", (store) => store.dispatch({ note: "tea" })],
    ["a claim", (store) => store.lock("door")],
  ])("refuses %s of another user, and forgets what it has shown", async (_, call) => {
    const { store } = await world.connect({});
    const [sight, left] = [store.follow("sight"), store.follow("sight", "left")];
    const seen = [recorded(store.state, userOf).notes, recorded(sight, userOf).notes];
    const leaving = left.subscribe();
    await advance(200);
    leaving.unsubscribe();
    world.conditions.user = "bob";
    await expect(world.cluster.run(call(store))).rejects.toThrow(AccessError);
    for (const live of [store.state, sight, left]) expect(() => live.value).toThrow(AccessError);
    expect(seen).toEqual(Array(2).fill(["ann", expect.stringMatching(/^error: .*connect again/)]));
    expect([store.connection.value, world.state.notes]).toEqual(["stale", []]);
  });

  test.each([true, false])("notices another user at the next renewal, with state: %s", async (state) => {
    const { store } = await world.connect({ state });
    const sight = store.follow("sight");
    const { notes } = recorded(sight, userOf);
    await advance(200);
    world.conditions.user = "bob";
    await advance(15_000);
    expect([notes, store.connection.value]).toEqual([["ann", expect.stringMatching(/connect again/)], "stale"]);
    expect(() => sight.value).toThrow(AccessError);
  });

  test.each([true, false])(
    "opens one stream a second for a retry() under another user, with state: %s",
    async (state) => {
      const { store } = await world.connect({ state });
      const { notes } = recorded<unknown>((state ? store.state : store.follow("sight")).pipe(retry()), userOf);
      await advance(200);
      world.conditions.user = "bob";
      await expect(world.cluster.run(store.read())).rejects.toThrow(AccessError);
      jest.mocked(fetch).mockClear();
      await advance(10_000);
      const streams = jest.mocked(fetch).mock.calls.filter(([url]) => (url as string).includes("/stream"));
      expect([notes, streams.length > 0, streams.length <= 10]).toEqual([["ann"], true, true]);
    },
  );

  test("doesn't show the answer of a read that the refusal has overtaken", async () => {
    const { store } = await world.connect({});
    let delayMs = 2_000;
    world.intercept((_, send) => Promise.all([send(), pause(delayMs, world.cluster.clock)]).then(([sent]) => sent));
    const late = store.read();
    await advance(100);
    [delayMs, world.conditions.user] = [0, "bob"];
    await expect(world.cluster.run(store.query("sight"))).rejects.toThrow(AccessError);
    world.conditions.status = 502; // so that no copy of the read is answered
    expect(await world.cluster.run(late)).toMatchObject({ user: "ann" });
    expect(() => store.state.value).toThrow(AccessError);
  });

  test.each<[string, object, (store: Client) => unknown]>([
    ["a long logout", { status: 401 }, () => undefined],
    ["a long logout and an action", { status: 401 }, (store) => store.dispatch({ note: "tea" })],
    ["another user", { user: "bob" }, () => undefined],
    ["another user and a read", { user: "bob" }, (store) => store.read().then(() => store.state.value)],
  ])("can subscribe anew when its user is back after %s", async (_, away, call) => {
    const { store } = await world.connect({});
    const sight = store.follow("sight");
    const ended = [recorded(store.state, userOf).notes, recorded(sight, userOf).notes];
    await advance(200);
    Object.assign(world.conditions, away);
    await advance(30_000);
    for (const live of [store.state, sight]) expect(() => live.value).toThrow(AccessError);
    Object.assign(world.conditions, { status: null, user: "ann" });
    await world.cluster.run(Promise.resolve(call(store)));
    const fresh = [recorded(store.connection), recorded(store.state, userOf), recorded(sight, userOf)];
    await advance(500);
    expect(fresh.map(({ notes }) => notes.at(-1))).toEqual(["live", "ann", "ann"]);
    expect([store.state.value, sight.value].map(userOf)).toEqual(["ann", "ann"]);
    expect(ended).toEqual(Array(2).fill(["ann", expect.stringMatching(/^error: /)]));
  });

  test("forgets the answer of a query without subscribers when a call shows the logout", async () => {
    const { store } = await world.connect({ state: false });
    const sight = store.follow("sight");
    await world.cluster.run(firstValueFrom(sight));
    await advance(1_000);
    expect(userOf(sight.value)).toBe("ann");
    world.conditions.status = 401;
    await expect(world.cluster.run(store.query("sight"))).rejects.toThrow(AccessError);
    await advance(1_000);
    expect(() => sight.value).toThrow(AccessError);
  });

  test("keeps its values while it is only offline", async () => {
    const { store } = await world.connect({});
    const sight = store.follow("sight");
    sight.subscribe();
    await advance(200);
    Object.assign(world.conditions, { status: 502, severedAt: world.cluster.clock.now() });
    await advance(60_000);
    const late = recorded(store.state, userOf).notes;
    expect([store.connection.value, userOf(store.state.value), userOf(sight.value), late]).toEqual([
      "stale",
      "ann",
      "ann",
      ["ann"],
    ]);
  });

  test("is live soon after any answer, however long its pause after an outage would be", async () => {
    const { store, gateway } = await world.connect({});
    Object.assign(world.conditions, { status: 502, severedAt: world.cluster.clock.now() });
    await advance(25_000);
    const { requests } = gateway;
    await world.cluster.until(() => gateway.requests > requests);
    await advance(20);
    world.conditions.status = null;
    await world.cluster.run(store.query("sight"));
    expect(await world.cluster.until(() => store.connection.value === "live")).toBeLessThan(300);
  });
});

test("the calls of a store whose view is forbidden for good open no further streams", async () => {
  const cluster = await StoreCluster.started();
  const { store, network } = await cluster.connect();
  network.streamError = new AccessError("forbidden", "no view");
  network.breakStreams();
  await cluster.clock.advance(11_000);
  const { streams } = network;
  await cluster.run(store.dispatch("one"));
  expect(network.streams).toBe(streams);
});

describe("a read", () => {
  let cluster: StoreCluster;
  let network: { team: string; delayMs: number; streams: number };
  const add = (word: string) => cluster.run(cluster.member("a").store.dispatch(word));

  async function open() {
    [cluster, network] = [await StoreCluster.started(), { team: "red", delayMs: 0, streams: 0 }];
    for (const word of ["red 0", "blue 0"]) await add(word);
    const current = ({ team } = network): Link => {
      const rights = rightsOf({ user: "ann", view: (words: Words) => words.findLast((word) => word.startsWith(team)) });
      const wire = { service: () => cluster.member("a").service, isUp: () => true };
      return new MemoryLink("a", wire, { id: "i".repeat(16), owner: "x" }, rights);
    };
    const link: Link = {
      name: "a",
      call: async (call, signal) =>
        (await Promise.all([current().call(call, signal), pause(network.delayMs, cluster.clock)]))[0],
      frames: () => ((network.streams += 1), current().frames()),
    };
    const settings = { clock: cluster.clock, random: () => 0, hasState: true, version: 0, requestTimeoutMs: 10_000 };
    const store = await cluster.run(openRemoteStore<string, string>([link], settings));
    return { store, views: recorded(store.state).notes };
  }

  test("that shows another grant keeps the stream from bringing the former one back", async () => {
    const { store, views } = await open();
    network.team = "blue";
    expect(await cluster.run(store.read())).toBe("blue 0");
    for (const word of ["red 1", "blue 1"]) await add(word).then(() => cluster.clock.advance(200));
    expect(views).toEqual(["red 0", "blue 0", "blue 1"]);
  });

  test("that the stream has overtaken still resolves with its grant in the state", async () => {
    const { store } = await open();
    Object.assign(network, { team: "blue", delayMs: 500 });
    const shown = store.read().then(() => store.state.value);
    await cluster.clock.advance(100);
    await add("red 1");
    expect(await cluster.run(shown)).toBe("blue 0");
  });

  test("that is answered late doesn't undo the grant of a renewal", async () => {
    const { store, views } = await open();
    await cluster.clock.advance(14_000);
    network.delayMs = 2_000;
    const read = store.read();
    Object.assign(network, { team: "blue", delayMs: 0 });
    expect([await cluster.run(read), views]).toEqual(["red 0", ["red 0", "blue 0"]]);
  });

  test("that agrees with the stream costs no new one", async () => {
    const { store, views } = await open();
    for (const word of ["red 1", "red 2", "red 3"]) {
      await add(word);
      if (word === "red 2") await cluster.clock.advance(200);
      await cluster.run(store.read());
      await cluster.clock.advance(200);
    }
    expect([views, network.streams]).toEqual([["red 0", "red 1", "red 2", "red 3"], 1]);
  });
});
