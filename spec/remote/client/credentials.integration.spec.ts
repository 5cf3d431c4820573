/** When and where a client calls `token`, `headers` and `fetch`, and whom their failures concern. */
import { firstValueFrom } from "rxjs";
import { pause } from "../../../lib/base/waits.js";
import { AccessError, TimeoutError } from "../../../lib/index.js";
import { clientClock } from "../../../lib/remote/client/page.js";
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
/** Each async context has another token of the same user. */
const tokenOfAnn = (): string => `ann-${visitor()}`;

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

  /** A login whose refresh takes `ms`. */
  function expiring(ms: number) {
    const token = async () => {
      if (login.isExpired) {
        login.refreshes += 1;
        await sleep(ms);
        login.isExpired = false;
      }
      return visitor();
    };
    const login = { isExpired: false, refreshes: 0, token };
    return login;
  }

  test.each([
    [1_500, [2_000, 2_000, 2_000], 1],
    [400, [10_000, 600, 10_000, 10_000], 2],
    [400, [Infinity, Infinity], 1],
    [1_800, [2_000, 2_000], 2],
  ])("completes actions after a refresh of %i ms within %j ms, with %i refreshes", async (ms, limits, refreshes) => {
    const login = expiring(ms);
    const { store } = await world.connect({ state: false, token: login.token });
    await run(store.dispatch({ tick: 0 }));
    login.isExpired = true;
    await run(Promise.all(limits.map((timeoutMs, at) => store.dispatch({ note: `${at}` }, { timeoutMs }))));
    expect([login.refreshes, world.state.notes]).toEqual([refreshes, limits.map((_, at) => `nobody: ${at}`)]);
  });

  test("costs a call with little time only one lookup if it is always slow", async () => {
    const { store } = await world.connect({ state: false, token: () => sleep(300).then(visitor) });
    await run(store.dispatch({ tick: 0 }));
    await run(Promise.all([..."012"].map((note) => store.dispatch({ note }, { timeoutMs: 500 }))));
    expect(world.state.notes).toHaveLength(3);
  });

  test("keeps its action's place for most of the time of the next", async () => {
    const { store } = await world.connect({
      state: false,
      token: () => sleep(visitor() === "slow" ? 900 : 0).then(() => "ann"),
    });
    await run(store.dispatch({ tick: 0 }));
    await run(
      Promise.all(["slow", "fast"].map((note) => world.as(note, () => store.dispatch({ note }, { timeoutMs: 1_100 })))),
    );
    expect(world.state.notes).toEqual(["ann: slow", "ann: fast"]);
  });

  test("refreshes once in `headers` too, although the calls have the tokens of several users", async () => {
    const login = expiring(30);
    const { store } = await world.connect({ state: false, headers: async () => ({ "X-Gate": await login.token() }) });
    const readAll = () => run(Promise.all(["bob", "cy"].map((token) => store.read({ token }))));
    await readAll();
    login.isExpired = true;
    await readAll();
    expect(login.refreshes).toBe(1);
  });

  test.each(["aborted", "stopped"])("leaves no timer of calls that are %s", async (how) => {
    const login = expiring(Infinity);
    const { store } = await world.connect({ state: false, token: login.token });
    const timers = new Set<unknown>();
    jest.spyOn(clientClock, "schedule").mockImplementation((ms, callback) => {
      const cancel = world.cluster.clock.schedule(ms, () => (timers.delete(cancel), callback()));
      timers.add(cancel);
      return () => (timers.delete(cancel), cancel());
    });
    login.isExpired = true;
    const controller = new AbortController();
    const { signal } = controller;
    const calls = Promise.allSettled([store.read({ signal }), store.dispatch({ tick: 1 }, { signal })]);
    await advance(100);
    expect(timers.size).toBeGreaterThan(0);
    if (how === "aborted") controller.abort();
    else await run(store.stop());
    await run(calls);
    await advance(250); // until `CallsEnded`
    expect([timers.size, login.refreshes]).toEqual([0, 1]);
  });

  const token = () => sleep(visitor() === "stuck" ? Infinity : 5).then(tokenOfAnn);

  test.each([1_000, 10_000])("fails no other call of %i ms if it hangs", async (timeoutMs) => {
    const { store } = await world.connect({ state: false, token });
    await run(store.dispatch({ tick: 0 })); // the first action waits for the clocks of the members
    world.as("stuck", () =>
      [store.dispatch({ note: "never" }), store.read(), store.read()].map((call) => outcomeOf<unknown>(call)),
    );
    const calls = world.as("bob", () => [store.read({ timeoutMs }), store.dispatch({ note: "tea" }, { timeoutMs })]);
    expect(await run(Promise.all(calls))).toMatchObject([{ user: "ann" }, {}]);
    expect(world.state.notes).toEqual(["ann: tea"]);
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
  test("of each subscriber in turn serves a followed query, even after the token of connect has expired", async () => {
    const { store } = await world.as("first", () => world.connect({ state: false, token: tokenOfAnn }));
    world.conditions.statusFor = { "ann-first": 401 };
    for (const name of ["second", "third"]) {
      expect(await run(world.as(name, () => firstValueFrom(store.follow("sight"))))).toMatchObject({ user: "ann" });
      await advance(300);
    }
  });

  test("of a subscriber may have a token that is refused until it is renewed", async () => {
    let token = "ann-1";
    const { store } = await world.connect({ token: () => token });
    [token, world.conditions.statusFor] = ["ann-2", { "ann-2": 401 }];
    const answer = firstValueFrom(store.follow("sight"));
    await advance(3_000);
    token = "ann-3";
    expect(await run(answer)).toMatchObject({ user: "ann" });
  });

  test("of a subscriber whose token stays refused ends the query, which forgets its answer", async () => {
    let token = "ann-1";
    const { store } = await world.connect({ state: false, token: () => token });
    const sight = store.follow("sight");
    await run(firstValueFrom(sight));
    [token, world.conditions.statusFor] = ["ann-2", { "ann-2": 401 }];
    await expect(run(firstValueFrom(sight))).rejects.toThrow(AccessError);
    expect(() => sight.value).toThrow(AccessError);
  });

  test("of a visitor renews that visitor's lock and wills", async () => {
    const contexts = new Set<string>();
    const { store } = await world.connect({ state: false, token: () => (contexts.add(visitor()), "ann") });
    await run(world.as("bob", () => store.dispatch("here")));
    await run(world.as("cy", () => store.lock("door")));
    contexts.clear();
    await advance(11_000);
    expect([contexts, world.state.online]).toEqual([new Set(["bob", "cy"]), ["ann"]]);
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
