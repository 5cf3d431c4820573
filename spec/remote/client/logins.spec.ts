/** What a page shows when its user or its grant changes, and after an outage. */
import { combineLatest } from "rxjs";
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
    ["query", (store) => store.query("sight", 1)],
    ["read", (store) => store.read()],
    ["dispatch", (store) => store.dispatch({ note: "tea" })],
  ])("shows the new user's values once a %s has resolved after the login", async (_, call) => {
    const { store } = await world.connect({});
    const sight = store.follow("sight");
    sight.subscribe();
    await advance(200);
    Object.assign(world.conditions, { user: "bob", latencyMs: 100 });
    const shown = call(store).then(() => [userOf(store.state.value), userOf(sight.value), store.connection.value]);
    expect(await world.cluster.run(shown)).toEqual(["bob", "bob", "live"]);
  });

  test("emits no value of the former user, and is stale, until the new user's have come", async () => {
    const { store } = await world.connect({});
    const [sight, left, equal] = [store.follow("sight"), store.follow("sight", "left"), store.follow("large")];
    const [, leaving, lengths] = [recorded(sight), recorded(left), recorded(equal, (rows) => (rows as []).length)];
    await advance(200);
    leaving.subscription.unsubscribe();
    const pairs = recorded(combineLatest([store.state, store.connection]), ([{ user }, now]) => `${user} ${now}`);
    Object.assign(world.conditions, { user: "bob", latencyMs: 100 });
    await world.cluster.run(store.lock("door"));
    const late = [recorded(store.state, userOf).notes, recorded(sight, userOf).notes];
    expect([late, sight.value, left.value]).toEqual([[[], []], undefined, undefined]);
    await advance(1_000);
    expect([late, lengths.notes]).toEqual([
      [["bob"], ["bob"]],
      [2_000, 2_000],
    ]);
    expect(pairs.notes).toEqual(["ann live", "ann stale", "bob stale", "bob live"]);
  });

  test.each([true, false])(
    "can subscribe anew after a long logout and a login; with a call first: %s",
    async (calls) => {
      const { store } = await world.connect({});
      const ended = [recorded(store.state, userOf).notes, recorded(store.follow("sight"), userOf).notes];
      await advance(200);
      world.conditions.status = 401;
      await advance(30_000);
      Object.assign(world.conditions, { status: null, user: "bob" });
      if (calls) await world.cluster.run(store.dispatch({ note: "tea" }));
      const fresh = [
        recorded(store.connection),
        recorded(store.state, userOf),
        recorded(store.follow("sight"), userOf),
      ];
      await advance(500);
      expect(fresh.map(({ notes }) => notes.at(-1))).toEqual(["live", "bob", "bob"]);
      expect(ended).toEqual(Array(2).fill(["ann", expect.stringMatching(/^error: .*401/)]));
    },
  );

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
