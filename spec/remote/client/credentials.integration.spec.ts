/** When and where a client calls `token`, `headers` and `fetch`, and whom their failures concern. */
import { pause } from "../../../lib/base/waits.js";
import { AccessError, TimeoutError } from "../../../lib/index.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { recorded } from "../../support/recorded.js";
import { loginOf } from "./disturbances/gateway.js";
import { World } from "./disturbances/world.js";

let world: World;
const run = <T>(work: Promise<T>, limitMs?: number): Promise<T> => world.cluster.run(work, limitMs);
const advance = (ms: number): Promise<void> => world.cluster.clock.advance(ms);
beforeEach(async () => (world = await World.open("process")));
afterEach(() => world[Symbol.asyncDispose]());

const sleep = (ms: number): Promise<void> => pause(ms, world.cluster.clock);
const visitor = (): string => world.visitor.getStore()?.login ?? "nobody";

describe("a function `token` that has not answered yet", () => {
  test.each([
    [30, 0],
    [4_000, 0],
    [30, 2],
  ])("refreshes a token once for all calls, in %i ms and after %i failures", async (ms, failures) => {
    let [isExpired, refreshes] = [false, 0];
    async function token() {
      if (isExpired) {
        const own = (refreshes += 1);
        await sleep(ms);
        if (own <= failures) throw new Error("the login service is down");
        isExpired = false;
      }
      return `ann-${refreshes}`;
    }
    const { store } = await world.connect({ state: false, token });
    const connection = recorded(store.connection);
    isExpired = true;
    const notes = [..."0123456789"];
    await run(Promise.all([...notes.map((note) => store.dispatch({ note })), store.read(), store.lock("door")]));
    expect([refreshes, connection.notes]).toEqual([failures + 1, ["live"]]);
    expect(world.state.notes).toEqual(notes.map((note) => `ann: ${note}`));
  });

  const token = () => sleep(visitor() === "stuck" ? Infinity : 5).then(visitor);

  test.each([1_000, 10_000])("fails no other call of %i ms if it hangs", async (timeoutMs) => {
    const { store } = await world.connect({ state: false, token });
    await run(store.dispatch({ tick: 0 })); // the first action waits for the clocks of the members
    world.as("stuck", () =>
      [store.dispatch({ note: "never" }), store.read(), store.read()].map((call) => outcomeOf<unknown>(call)),
    );
    const calls = world.as("bob", () => [store.read({ timeoutMs }), store.dispatch({ note: "tea" }, { timeoutMs })]);
    expect(await run(Promise.all(calls))).toMatchObject([{ user: "bob" }, {}]);
    expect(world.state.notes).toEqual(["bob: tea"]);
  });

  test("holds nobody up once several users share the client", async () => {
    const { store } = await world.connect({ state: false, token });
    const read = (user: string) => world.as(user, () => store.read());
    const users = ["bob", "cy", "di"];
    expect(await run(Promise.all(users.map(read)))).toMatchObject(users.map((user) => ({ user })));
    outcomeOf(read("stuck"));
    expect(await run(read("ed"), 100)).toMatchObject({ user: "ed" });
  });
});

describe("one visitor's failure", () => {
  test.each([401, 403, 429, 431, 500, "throws", "hangs"])("leaves the client live: %s", async (kind) => {
    const token = () => {
      if (visitor() !== "eve" || typeof kind === "number") return visitor();
      return kind === "hangs" ? new Promise<string>(() => undefined) : Promise.reject(new Error("no cookie"));
    };
    const { store } = await world.connect({ state: false, token });
    const { notes } = recorded(store.connection);
    if (typeof kind === "number") world.conditions.statusFor = { eve: kind };
    const calls = world.as("eve", () =>
      [store.read(), store.dispatch({ tick: 1 })].map((call) => outcomeOf<unknown>(call)),
    );
    await advance(16_000);
    const error: unknown = expect.any(kind === 401 || kind === 403 ? AccessError : TimeoutError);
    expect([calls, notes]).toMatchObject([[{ error }, { error }], ["live"]]);
  });

  test("leaves it live if the visitor's time runs out before any member can answer", async () => {
    const { store } = await world.connect({ state: false });
    world.conditions.latencyMs = 50;
    await expect(run(store.read({ token: "eve", timeoutMs: 10 }))).rejects.toThrow(TimeoutError);
    expect(store.connection.value).toBe("live");
  });

  test.each([401, 500])("makes it stale if its own login gets status %i too", async (status) => {
    const { store } = await world.connect({ state: false, token: visitor });
    world.conditions.status = status;
    outcomeOf(world.as("eve", () => store.read()));
    await advance(100);
    expect(store.connection.value).toBe("stale");
  });

  test("is retried with long pauses if it makes authorize throw", async () => {
    const { store } = await world.connect({ state: false, token: visitor });
    world.conditions.statusFor = { eve: 500 };
    await expect(run(world.as("eve", () => store.query("sight")))).rejects.toThrow(TimeoutError);
    expect(jest.mocked(fetch).mock.calls.length).toBeLessThanOrEqual(33);
  });
});

describe("the async context", () => {
  test("of connect serves the stream, followed queries and presence, whoever has called or subscribed", async () => {
    const token = jest.fn(visitor);
    const { store } = await world.as("service", () => world.connect({ token, presence: "here" }));
    const answers = store.follow("sight");
    world.as("bob", () => answers.subscribe());
    await run(world.as("cy", () => store.query("sight")));
    await advance(16_000);
    await run(world.as("di", () => store.stop()));
    expect(token.mock.results.filter(({ value }) => value !== "service")).toMatchObject([{ value: "cy" }]);
    expect([store.state.value, answers.value]).toMatchObject([{ user: "service" }, { user: "service" }]);
  });

  test("of a visitor renews that visitor's lock, but not the wills of the client's own user", async () => {
    const contexts = new Set<string>();
    const { store } = await world.connect({ state: false, token: () => (contexts.add(visitor()), "ann") });
    await run(world.as("bob", () => store.dispatch("here")));
    await run(world.as("cy", () => store.lock("door")));
    contexts.clear();
    await advance(11_000);
    expect([contexts, world.state.online]).toEqual([new Set(["cy", "nobody"]), ["ann"]]);
    contexts.clear();
    await run(world.as("di", () => store.stop()));
    expect(contexts).toContain("cy"); // releases the lock
  });

  test("and the tracing headers of a request are those of its own call, and a batch has no context", async () => {
    const { store } = await world.connect({ state: false, token: "ann", headers: () => ({ traceparent: visitor() }) });
    const write = (user: string) => world.as(user, () => store.dispatch({ note: user }));
    await run(write("first"));
    const seen: string[] = [];
    world.intercept((init, send) => {
      seen.push(`${new Headers(init.headers).get("traceparent")} in ${visitor()} as ${loginOf(init)}`);
      return send();
    });
    world.conditions.latencyMs = 100;
    const batch = [write("bob"), write("cy")];
    await advance(50);
    await run(Promise.all([...batch, write("di"), sleep(10).then(() => world.as("ed", () => store.read()))]));
    expect(seen).toEqual(["cy in nobody as ann", "ed in ed as ann", "di in di as ann"]);
  });
});
