/** A server passes the token of each visitor on, through one client. */
import { firstValueFrom, retry, tap } from "rxjs";
import { pause } from "../../../lib/base/waits.js";
import { AccessError, TimeoutError } from "../../../lib/index.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { recorded } from "../../support/recorded.js";
import { loginOf } from "./disturbances/gateway.js";
import { CALLS_OF_VISIT, visit } from "./disturbances/visitors.js";
import { type Client, World } from "./disturbances/world.js";

const USERS = ["bob", "cy", "di", "ed", "fay", "gus", "hal", "ida"];

let world: World;
const run = <T>(work: Promise<T>, limitMs?: number): Promise<T> => world.cluster.run(work, limitMs);
const advance = (ms: number): Promise<void> => world.cluster.clock.advance(ms);
const connect = (options = {}) => world.connect({ state: false, ...world.forVisitors, ...options });
beforeEach(async () => (world = await World.open("process")));
afterEach(() => world[Symbol.asyncDispose]());

async function expectOwnCalls(store: Client, round: number, limitMs?: number): Promise<void> {
  const seen = await run(Promise.all(USERS.map((user) => visit(store, world, user, `${user} ${round}`))), limitMs);
  expect(seen).toEqual(USERS.map((user) => Array<string>(CALLS_OF_VISIT).fill(user)));
}

test("each concurrent call is its caller's, and waits for nobody", async () => {
  const { store } = await connect();
  for (const round of [1, 2]) await expectOwnCalls(store, round, 500);
});

test("each call is its caller's, and succeeds, behind a balancer with a frozen member", async () => {
  const { store } = await connect();
  Object.assign(world.conditions, { isBalanced: true, frozen: (await world.cluster.follower()).id });
  for (const round of [1, 2]) await expectOwnCalls(store, round);
});

test("the calls of one user share their requests, and one session", async () => {
  const { store, gateway } = await connect();
  const many = (call: (options: { token: string }) => Promise<unknown>) =>
    run(Promise.all(Array.from({ length: 40 }, (_, i) => call({ token: i % 2 === 0 ? "bob" : "cy" }))));
  await many((options) => store.dispatch({ note: "first" }, options));
  expect(gateway.requestsOfVisitors).toBe(2 * ["hello", "open", "dispatch"].length);
  await many((options) => store.dispatch({ note: "second" }, options));
  await many((options) => store.query("sight", null, options));
  expect(gateway.requestsOfVisitors).toBe(2 * 5);
});

describe.each([true, false])("a visitor whose login comes from the async context, with state: %s", (state) => {
  test.each<[string, (store: Client) => Promise<unknown>]>([
    ["an action", (store) => store.dispatch({ note: "spam" })],
    ["a query", (store) => store.query("sight")],
    ["a read", (store) => store.read()],
    ["a claim", (store) => store.lock("door")],
    ["a query that nobody follows yet", (store) => firstValueFrom(store.follow("sight", "new"))],
    ["a query that the client's user follows", (store) => firstValueFrom(store.follow("sight"))],
  ])("is refused %s, and the client's user goes on", async (_, call) => {
    const { store } = await connect({ state });
    const { notes } = recorded(store.follow("sight"), (sight) => (sight as { user: string }).user);
    await advance(200);
    await expect(run(world.as("bob", () => call(store)))).rejects.toThrow(AccessError);
    await run(store.dispatch({ note: "tea" }));
    expect([world.state.notes, world.holderOf("door")]).toEqual([["ann: tea"], undefined]);
    expect(notes).toEqual(["ann", expect.stringMatching(/^error: .*pass `token` with each call/)]);
  });

  test("does not take the client's stream along", async () => {
    const { store } = await connect({ state });
    const { notes } = recorded(store.follow("sight").pipe(retry()), (sight) => (sight as { user: string }).user);
    world.as("bob", () => recorded(store.follow("sight", "new")));
    await advance(3_000);
    expect([notes.at(-1), store.connection.value]).toEqual(["ann", "live"]);
  });

  test("rests for a second between the attempts of a retry()", async () => {
    const { store } = await connect({ state });
    let errors = 0;
    const counted = store.follow("sight").pipe(tap({ error: () => (errors += 1) }), retry());
    const { notes } = world.as("bob", () => recorded(counted));
    await advance(3_500);
    // Without the state, the stream and its list of queries are refused too.
    expect([notes, errors]).toEqual([[], 1 + 3 * (state ? 1 : 3)]);
  });

  test("gets no answer of the client's user from a stream that opens after an outage", async () => {
    const { store } = await connect({ state });
    Object.assign(world.conditions, { statusFor: { bob: 502 } });
    const sight = store.follow("sight");
    const { notes } = world.as("bob", () => recorded(sight));
    for (let second = 0; second < 20; second += 1) await run(store.read()).then(() => advance(1_000));
    expect([notes, sight.value]).toEqual([[], undefined]);
  });

  test("is not served as the client's user when the context has lost its login before a retry", async () => {
    const { store } = await connect({ state });
    const visitor: { login?: string } = { login: "bob" };
    world.conditions.status = 502;
    const calls = world.visitor.run(visitor as never, () =>
      [store.query("sight"), store.read(), store.dispatch({ note: "spam" })].map((call) => outcomeOf<unknown>(call)),
    );
    await advance(100);
    delete visitor.login;
    world.conditions.status = null;
    await advance(2_000);
    expect([calls.map(({ error }) => error), world.state.notes]).toEqual([Array(3).fill(expect.any(AccessError)), []]);
  });
});

test("a visitor whose login comes from the async context is refused the state, which the client's user goes on to get", async () => {
  const { store } = await connect({ state: true });
  await expect(run(world.as("bob", () => firstValueFrom(store.state)))).rejects.toThrow(AccessError);
  expect(await run(firstValueFrom(store.state))).toEqual(await run(store.read()));
});

test.each([
  ["a known token", true],
  ["a token that no member has seen", false],
])("a retry keeps working if %s is refreshed meanwhile", async (_, isKnown) => {
  const { store } = await connect();
  if (isKnown) await run(world.as("ann-1", () => store.dispatch({ note: "earlier" })));
  world.conditions.status = 502;
  const visitor = { login: "ann-1" };
  const calls = world.visitor.run(visitor, () =>
    Promise.all([store.dispatch({ note: "tea" }), store.lock("door"), store.query("sight")]),
  );
  await advance(200);
  [visitor.login, world.conditions.status, world.conditions.statusFor] = ["ann-2", null, { "ann-1": 401 }];
  expect(await run(calls)).toMatchObject([{}, { held: true }, { user: "ann" }]);
  expect([world.state.notes.at(-1), world.holderOf("door")]).toEqual(["ann: tea", "ann"]);
});

test.each(["bob-1", "bob-2", "bob-expired"])(
  "an action and a claim of %s are refused if a retry brings another user's token",
  async (first) => {
    let login = "bob-1";
    const { store } = await connect({ headers: () => ({ "X-Visitor": login }) });
    [login, world.conditions.status] = [first, 429];
    const calls = [store.dispatch({ note: "secret" }), store.lock("door")].map((call) => outcomeOf<unknown>(call));
    await advance(100);
    [login, world.conditions.status] = ["cy", null];
    world.conditions.statusFor = { "bob-expired": 401 };
    await advance(3_000);
    expect(calls.map(({ error }) => error)).toEqual([expect.any(AccessError), expect.any(AccessError)]);
    expect([world.state.notes, world.holderOf("door")]).toEqual([[], undefined]);
  },
);

test("actions keep their order, although each has other headers, and later ones get theirs sooner", async () => {
  let asked = 0;
  const headers = async () => {
    const id = (asked += 1);
    await pause(100 - 3 * id, world.cluster.clock);
    return { "X-Nonce": String(id) };
  };
  const { store } = await connect({ headers });
  const notes = [..."0123456789"];
  await run(Promise.all(notes.map((note) => store.dispatch({ note }))));
  expect(world.state.notes).toEqual(notes.map((note) => `ann: ${note}`));
});

test("a visitor whose token can't be found holds nobody up", async () => {
  const headers = () => {
    if (world.visitor.getStore()?.login === "") throw new Error("no cookie");
    return world.forVisitors.headers();
  };
  const { store } = await connect({ headers });
  await run(store.dispatch({ tick: 0 })); // the first action waits for the clocks of the members
  await run(store.query("sight"));
  const stranger = outcomeOf(world.as("", () => store.dispatch({ note: "spam" })));
  await run(store.dispatch({ note: "tea" }), 200);
  await advance(10_000);
  expect([stranger.error, world.state.notes]).toEqual([expect.any(TimeoutError), ["ann: tea"]]);
  expect(String(stranger.error)).toContain("no cookie");
});

test.each([
  ["known", true, 100],
  ["new", false, 1_500],
])("a rate limiter that stops a %s user stops no other for long", async (_, isKnown, limitMs) => {
  const { store } = await connect();
  const ask = (token: string) => store.query("sight", null, { token });
  if (isKnown) await run(ask("bob"));
  world.conditions.statusFor = { bob: 429 };
  const limited = outcomeOf(ask("bob"));
  await advance(500);
  world.conditions.statusFor = {};
  expect(await run(ask("cy"), limitMs)).toMatchObject({ user: "cy" });
  await advance(5_000);
  expect(limited.state).toBe("pending");
});

test.each([
  [401, AccessError],
  [400, TimeoutError],
  [431, TimeoutError],
  [500, TimeoutError],
])(
  "a visitor who gets status %i moves nobody to another member, and the store turns live again",
  async (status, error) => {
    const { store } = await connect();
    Object.assign(world.conditions, { latencyMs: 50, statusFor: { eve: status } });
    const refused = outcomeOf(world.as("eve", () => store.query("sight")));
    while (refused.state === "pending") await run(store.query("sight"));
    const others = jest.mocked(fetch).mock.calls.filter(([, init]) => !new Headers(init?.headers).has("X-Visitor"));
    expect(new Set(others.map(([url]) => url)).size).toBe(1);
    await expect(run(world.as("eve", () => store.read()))).rejects.toThrow(error);
    await advance(2_000);
    expect(store.connection.value).toBe("live");
  },
);

test("a slow token holds up the actions of other users only briefly", async () => {
  const { store } = await connect();
  await expectOwnCalls(store, 1);
  world.intercept((init, send) => pause(loginOf(init) === "slow" ? 4_000 : 0, world.cluster.clock).then(send));
  const slow = outcomeOf(store.dispatch({ note: "late" }, { token: "slow" }));
  await run(store.dispatch({ note: "tea" }, { token: "bob" }), 400);
  expect([slow.state, world.state.notes.at(-1)]).toEqual(["pending", "bob: tea"]);
});

test("the next caller opens the session if the first has gone, and its token with it", async () => {
  const headers = () => {
    if (world.visitor.getStore()?.login === "") throw new Error("the request has ended");
    return world.forVisitors.headers();
  };
  const { store } = await connect({ headers });
  const visitor = { login: "ann" };
  await run(world.as("ann", () => store.query("sight")));
  world.conditions.status = 502;
  await expect(
    run(world.visitor.run(visitor, () => store.dispatch({ note: "lost" }, { timeoutMs: 100 }))),
  ).rejects.toThrow(TimeoutError);
  [visitor.login, world.conditions.status] = ["", null];
  await run(
    world.as("ann", () => store.dispatch({ note: "tea" })),
    1_000,
  );
  expect(world.state.notes).toEqual(["ann: tea"]);
});

test("calls travel together although each has its own request id and trace", async () => {
  let id = 0;
  const { store, gateway } = await connect({ headers: () => ({ "X-Request-Id": `${++id}`, traceparent: `${id}` }) });
  await run(Promise.all(Array.from({ length: 100 }, () => store.dispatch({ tick: 0 }))));
  expect(gateway.requests).toBe(["hello", "open", "dispatch"].length);
  expect(jest.mocked(fetch).mock.lastCall?.[1]?.headers).toMatchObject({ "X-Request-Id": `${id}` });
});

test("the client keeps the sessions of 128 users at most, and stop() closes them", async () => {
  const { store } = await connect();
  const { notes } = recorded((await world.cluster.leader()).store.events, ({ type }) => type);
  const count = (type: string) => notes.filter((each) => each === type).length;
  for (let user = 0; user < 140; user += 1) await run(store.dispatch({ tick: 0 }, { token: `u${user}` }));
  expect(count("SessionOpened") - count("SessionClosed")).toBe(128);
  await run(store.stop());
  expect([count("SessionOpened"), count("SessionClosed")]).toEqual([140, 140]);
});

test("guests whose name changes with each request are told the cause and its cure", async () => {
  let requests = 0;
  Object.defineProperty(world.conditions, "user", { get: () => `guest ${(requests += 1)}` });
  const { store } = await world.connect({ state: false });
  const dispatched = run(store.dispatch({ note: "tea" }));
  await expect(dispatched).rejects.toThrow(AccessError);
  await expect(dispatched).rejects.toThrow(/another user for each request.*stable name/);
});
