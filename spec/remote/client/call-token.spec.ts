/** The option `token` of `dispatch`, `query` and `read`. */
import { firstValueFrom } from "rxjs";
import { AccessError, ConfigError } from "../../../lib/index.js";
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

test("a token that has expired fails its calls, which never fall back on the client's login", async () => {
  const { store } = await world.connect({ state: false });
  jest.mocked(fetch).mockClear();
  world.conditions.statusFor = { bob: 401 };
  await run(Promise.all(callsOf(store, "bob").map((call) => expect(call).rejects.toThrow(AccessError))));
  expect(new Set(jest.mocked(fetch).mock.calls.map(([, init]) => loginOf(init)))).toEqual(new Set(["bob"]));
  expect(store.connection.value).toBe("live");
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
