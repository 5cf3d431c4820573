/** The option `token` of `dispatch`, `query` and `read`. */
import { firstValueFrom } from "rxjs";
import { pause } from "../../../lib/base/waits.js";
import { AccessError, ConfigError, TimeoutError } from "../../../lib/index.js";
import { recorded } from "../../support/recorded.js";
import { loginOf } from "./disturbances/gateway.js";
import { type Client, type Sight, World } from "./disturbances/world.js";

let world: World;
const run = <T>(work: Promise<T>, limitMs?: number): Promise<T> => world.cluster.run(work, limitMs);
const advance = (ms: number): Promise<void> => world.cluster.clock.advance(ms);
beforeEach(async () => (world = await World.open("process")));
afterEach(() => world[Symbol.asyncDispose]());

const callsOf = (store: Pick<Client, "dispatch" | "query" | "read">, token: string): Promise<unknown>[] => [
  store.dispatch({ note: "tea" }, { token, key: "form" }),
  store.query("sight", null, { token }),
  store.query("sight", null, { token, consistency: "stale" }),
  store.read({ token }),
];

test("each call acts as its token's user, with that user's keys, while the client keeps its own login", async () => {
  const { store } = await world.connect({ presence: "here" });
  const seen = [store.state, store.follow("sight")].map((values) => recorded(values, (each) => (each as Sight).user));
  const [connection, lock] = [recorded(store.connection), await run(store.lock("door"))];
  const users = ["bob", "cy", "di", "bob"];
  const answers = await run(Promise.all(users.map((user, at) => Promise.all(callsOf(store, `${user}-${at}`)))));
  await advance(11_000);
  expect(answers).toMatchObject(users.map((user) => [{}, { user }, { user }, { user }]));
  expect(world.state.notes.toSorted()).toEqual(["bob: tea", "cy: tea", "di: tea"]);
  expect([...seen, connection].map(({ notes }) => notes)).toEqual([["ann"], ["ann"], ["live"]]);
  expect([world.state.departures, lock.held, world.warnings]).toEqual([0, true, []]);
});

test("a dispatch resolves once the client's own state includes it", async () => {
  const { store } = await world.connect({});
  const shown = store.dispatch({ tick: 7 }, { token: "bob" }).then(() => store.state.value);
  expect(await run(shown)).toMatchObject({ user: "ann", tick: 7 });
});

test.each([
  ["a token", { token: () => "ann", headers: { COOKIE: "id=ann", "X-Csrf": "1" } }],
  ["headers", { headers: () => ({ authoriZation: "Bearer ann", cookie: "id=ann", "X-Csrf": "1" }) }],
])("it replaces the login of a client with %s in all requests, also in retries and in closing", async (_, options) => {
  const { store } = await world.connect({ state: false, ...options });
  jest.mocked(fetch).mockClear();
  world.conditions.status = 502;
  const calls = Promise.all(callsOf(store, "bob"));
  await advance(100);
  world.conditions.status = null;
  await run(calls.then(() => store.stop()));
  const sent = jest.mocked(fetch).mock.calls.map(([, init]) => [init?.headers, init?.credentials]);
  const headers = { Authorization: "Bearer bob", "X-Csrf": "1", "Rxraft-Protocol": "1" };
  expect([sent, world.state.notes]).toEqual([sent.map(() => [headers, "omit"]), ["bob: tea"]]);
});

test("a token that names another user after a login acts as that user", async () => {
  const { store } = await world.connect({ state: false });
  let user = "guest";
  world.intercept((init, send) => (Object.assign(init, { headers: { Authorization: `Bearer ${user}` } }), send()));
  for (user of ["guest", "bob"]) await run(store.dispatch({ note: "tea" }, { token: "session" }));
  expect(world.state.notes).toEqual(["guest: tea", "bob: tea"]);
});

test("a token that has expired fails its calls, which never fall back on the client's login", async () => {
  const { store } = await world.connect({ state: false });
  jest.mocked(fetch).mockClear();
  world.conditions.statusFor = { bob: 401 };
  await run(Promise.all(callsOf(store, "bob").map((call) => expect(call).rejects.toThrow(AccessError))));
  expect(new Set(jest.mocked(fetch).mock.calls.map(([, init]) => loginOf(init)))).toEqual(new Set(["bob"]));
  expect(store.connection.value).toBe("live");
});

test("a dispatch neither waits for the state nor looks up the client's login once that has expired", async () => {
  const token = jest.fn(() => world.visitor.getStore()?.login ?? "ann");
  const { store } = await world.connect({ token });
  Object.assign(world.conditions, { statusFor: { ann: 401 }, severedAt: world.cluster.clock.now() });
  await advance(20_000);
  token.mockClear();
  await run(
    world.as("bob", () => store.dispatch({ tick: 1 }, { token: "bob" })),
    1_000,
  );
  await advance(1_000);
  expect([token.mock.calls, store.connection.value]).toEqual([[], "stale"]);
  expect(() => store.state.value).toThrow(AccessError);
});

test("actions with one token keep their order while another user overtakes its slow check", async () => {
  const { store } = await world.connect({ state: false });
  for (const token of ["bob", "cy"]) await run(store.dispatch({ tick: 1 }, { token }));
  let requests = 0;
  world.intercept((_, send) => pause(++requests === 1 ? 1_000 : 0, world.cluster.clock).then(send));
  const calls = [];
  for (const [at, token] of ["di", "di", "bob", "di"].entries()) {
    calls.push(store.dispatch({ note: `${at}` }, { token }));
    await advance(150);
  }
  await run(Promise.all(calls));
  expect(world.state.notes).toEqual(["bob: 2", "di: 0", "di: 1", "di: 3"]);
});

test("a token whose check takes 3 s leaves the client live, and others with their member", async () => {
  const { store } = await world.connect({ state: false });
  const { notes } = recorded(store.events, ({ type }) => type);
  world.intercept((init, send) => pause(loginOf(init) === "eve" ? 3_000 : 0, world.cluster.clock).then(send));
  const slow = store.dispatch({ note: "late" }, { token: "eve", timeoutMs: 30_000 });
  for (let second = 0; second < 25; second += 1) {
    await run(store.query("sight", null, { token: "bob" }));
    await advance(1_000);
  }
  await run(slow);
  expect([new Set(notes), world.state.notes]).toEqual([new Set(["CallsEnded"]), ["eve: late"]]);
});

test("its calls fail over from a silent member, and make the client stale while all are silent", async () => {
  const { store } = await world.connect({ state: false });
  const ask = () => store.query("sight", null, { token: "bob" });
  for (const id of world.cluster.ids) {
    world.conditions.frozen = id;
    expect(await run(ask())).toMatchObject({ user: "bob" });
  }
  await advance(10_000);
  const { notes } = recorded(store.connection);
  Object.assign(world.conditions, { frozen: null, latencyMs: 60_000 });
  await expect(run(ask())).rejects.toThrow(TimeoutError);
  world.conditions.latencyMs = 1;
  await advance(8_000);
  expect(notes).toEqual(["live", "stale", "live"]);
});

test("a missing or malformed token is a ConfigError that doesn't show it", async () => {
  const { store } = await world.connect({ state: false });
  const calls = [undefined, null, "", "Bearer s3cret", () => "s3cret"].flatMap((bad) => callsOf(store, bad as never));
  for (const error of await run(Promise.all(calls.map((call) => call.catch((thrown: unknown) => thrown))))) {
    expect(error).toBeInstanceOf(ConfigError);
    expect(String(error)).toContain("check the login first");
    expect(String(error)).not.toContain("s3cret");
  }
});

test.each(["bob", undefined])("follow, lock and a member refuse the token %s", async (token) => {
  const { store } = await world.connect({ state: false });
  const member = world.cluster.member("a").store as unknown as Client;
  const follow = (on: Client) => firstValueFrom(on.follow("sight", ...([null, { token }] as unknown as [])));
  const calls = [
    follow(store),
    follow(member),
    store.lock("door", { token } as never),
    ...callsOf(member, token as string),
  ];
  await run(Promise.all(calls.map((call) => expect(call).rejects.toThrow(ConfigError))));
});
