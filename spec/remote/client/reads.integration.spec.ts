import type { RequestListener } from "node:http";
import { Random } from "../../../lib/core/random.js";
import { TimeoutError } from "../../../lib/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { HttpLink } from "../../../lib/remote/client/http-link.js";
import { connect } from "../../../lib/remote/client/index.js";
import { RequestLine } from "../../../lib/remote/client/request-line.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { listen, when } from "../../support/served-store.js";

type State = Readonly<Record<string, readonly string[]>>;
type Action = readonly [owner: string, text: string];

const rowsOf = (owner: string) => Array.from({ length: 2_000 }, (_, at) => `row ${at} of ${owner}`);
const cleanUps: (() => unknown)[] = [];
afterEach(async () => {
  for (const cleanUp of cleanUps.splice(0).reverse()) await cleanUp();
});

/** Each token names a user, who sees the rows of `world.owners[user]`. All members are behind one address. */
async function open(ids = ["a"]) {
  const cluster = await openTestStores({
    ids,
    initial: { ann: rowsOf("ann"), bob: rowsOf("bob") },
    reducer: (state: State, [owner, text]: Action): State => ({ ...state, [owner]: [...(state[owner] ?? []), text] }),
    queries: { owners: ({ state }: { state: State }) => Object.keys(state) },
  });
  cleanUps.push(() => cluster.close());
  const handlerOf = (id: string): RequestListener =>
    storeHandler(cluster.member(id), {
      authorize({ headers }) {
        const user = headers.authorization?.slice("Bearer ".length) ?? "";
        return { user, allow: true, queries: ["owners"], view: (state) => world.viewOf(state, user) };
      },
    });
  const world = {
    cluster,
    handlerOf,
    handlers: new Map(ids.map((id) => [id, handlerOf(id)])),
    member: "a",
    owners: { ann: "ann", bob: "bob" } as Record<string, string>,
    viewOf: (state: State, user: string): unknown => state[world.owners[user] ?? ""],
    /** The length of each answer to a request with calls. */
    answers: [] as number[],
    /** Gets the function that sends an answer. */
    deliver: (send: () => void) => send(),
    async connect(options: object = {}) {
      const store = await connect<readonly string[], Action>(url, { token: "ann", ...options });
      cleanUps.push(() => store.stop());
      world.answers = [];
      return store;
    },
  };
  const { url } = await listen(
    (request, response) => {
      request.socket.setMaxListeners(0); // each handler adds one
      const end = response.end.bind(response);
      if (request.url === "/calls")
        response.end = ((body: Uint8Array) => {
          world.answers.push(body.length);
          world.deliver(() => end(body));
          return response;
        }) as never;
      world.handlers.get(world.member)?.(request, response);
    },
    (cleanUp) => cleanUps.push(cleanUp),
  );
  return world;
}

const KINDS = [
  ["a client with state", {}, {}, false],
  ["a client without state", { state: false }, {}, false],
  ["a client that follows a query", {}, {}, true],
  ["a client with an async token", { token: () => Promise.resolve("ann") }, {}, false],
  ["a visitor", {}, { token: "bob" }, false],
] as const;

describe.each(KINDS)("the reads of %s", (_, settings, options, follows) => {
  const owner = "token" in options ? "bob" : "ann";
  async function connected() {
    const world = await open();
    const store = await world.connect({ requestTimeoutMs: 60_000, ...settings });
    if (follows) {
      store.follow("owners").subscribe({ error: () => undefined });
      await when(store.follow("owners"), () => true);
    }
    return { world, store };
  }

  it("share requests, and their decoded view", async () => {
    const { world, store } = await connected();
    await world.cluster.member("a").dispatch([owner, "new"]);
    const views = await Promise.all(Array.from({ length: 5_000 }, () => store.read(options)));
    expect(world.answers.length).toBeLessThanOrEqual(50);
    expect(new Set(views).size).toBeLessThanOrEqual(50);
    for (const view of new Set(views)) expect(view).toEqual([...rowsOf(owner), "new"]);
  });

  if ("token" in options) return;

  it("get the same object in a few bytes, while only another part of the state changes", async () => {
    const { world, store } = await connected();
    const first = await store.read(options);
    await world.cluster.member("a").dispatch(["eve", "new"]);
    expect(await store.read(options)).toBe(first);
    expect(world.answers.at(-1)).toBeLessThan(150);
  });
});

describe("a read", () => {
  it("with its own token shares no object with other users, because bytes can't be frozen", async () => {
    const world = await open();
    const view = Object.freeze({ bytes: Uint8Array.of(1) });
    world.viewOf = () => view;
    const store = await world.connect();
    const bytesOf = (seen: unknown) => (seen as typeof view).bytes;
    bytesOf(await store.read({ token: "bob" })).fill(99);
    expect([await store.read({ token: "eve" }), await store.read(), store.state.value]).toEqual([view, view, view]);
  });

  it("of the view that has come with `connect` needs one short answer", async () => {
    const world = await open();
    const store = await world.connect();
    expect(await store.read()).toBe(store.state.value);
    expect(world.answers.map((bytes) => bytes < 100)).toEqual([true]);
  });

  it("of a slightly different view does not download all of it", async () => {
    const world = await open();
    const store = await world.connect();
    world.viewOf = ({ ann = [] }) => [...ann, "more"];
    expect([(await store.read()).at(-1), (await store.read()).at(-1)]).toEqual(["more", "more"]);
    expect(world.answers.map((bytes) => bytes < 4_000)).toEqual([true, true, true]);
  });

  it.each([
    ["is not frozen", (list: string[]) => ({ list })],
    ["has a part that is not frozen", (list: string[]) => Object.freeze({ list })],
    [
      "has a getter",
      (list: string[]) =>
        Object.freeze({
          get list() {
            return Object.freeze([...list]);
          },
        }),
    ],
  ])("sees a change of a view that is the same object, but %s", async (_, viewOf) => {
    const world = await open();
    const scratch = rowsOf("ann"); // enough for a delta
    const view = viewOf(scratch);
    world.viewOf = () => view;
    for (const state of [false, true]) {
      const store = await world.connect({ state });
      for (const row of ["one", "two", "three"]) {
        scratch.push(row);
        await world.cluster.member("a").dispatch(["bob", row]); // a view is computed once for each state
        expect(await store.read()).toEqual({ list: scratch });
      }
    }
    expect(world.answers.at(-1)).toBeLessThan(4_000); // the client with state has got a delta
  });

  it("shares no request that has begun before it", async () => {
    const world = await open();
    const store = await world.connect({ state: false });
    const held = new Promise<() => void>((resolve) => (world.deliver = resolve));
    const early = store.read();
    const release = await held;
    world.deliver = (send) => send();
    await world.cluster.member("a").dispatch(["ann", "new"]);
    const late = store.read();
    release();
    expect([(await early).length, (await late).length]).toEqual([2_000, 2_001]);
  });

  it("keeps its own time limit and signal in a shared request", async () => {
    const world = await open();
    const store = await world.connect({ state: false });
    const held = new Promise<() => void>((resolve) => (world.deliver = resolve));
    const end = new AbortController();
    const hasty = expect(store.read({ timeoutMs: 20 })).rejects.toThrow(TimeoutError);
    const aborted = expect(store.read({ signal: end.signal })).rejects.toThrow(RangeError);
    const patient = store.read();
    const release = await held;
    end.abort(new RangeError());
    await Promise.all([hasty, aborted]);
    release();
    expect(await patient).toHaveLength(2_000);
  });

  it.each([1, 2, 3])(
    "never returns a wrong view, whatever member, grant and token it meets (seed %i)",
    async (seed) => {
      const ids = ["a", "b", "c"];
      const world = await open(ids);
      const random = new Random(seed);
      const oneOf = <T>(items: readonly T[]): T => items[Math.floor(random.next() * items.length)] as T;
      const users = ["ann", "bob"];
      const stores = [await world.connect(), await world.connect({ state: false })];
      const changes = [
        () => (world.member = oneOf(ids)),
        () => world.handlers.set(world.member, world.handlerOf(world.member)),
        () => (world.owners[oneOf(users)] = oneOf(users)),
        () => world.cluster.member("a").dispatch([oneOf(users), "new"]),
      ];
      for (let round = 0; round < 25; round += 1) {
        await oneOf(changes)();
        const state = await world.cluster.member("a").read();
        const reads = [undefined, undefined, "ann", "bob"].map(async (token) => {
          const view = await oneOf(stores).read(token === undefined ? {} : { token });
          expect(view.join()).toBe((world.viewOf(state, token ?? "ann") as string[]).join());
        });
        await Promise.all(reads);
      }
      expect(world.answers.filter((bytes) => bytes < 100).length).toBeGreaterThan(5);
    },
  );
});

test.each(["read", "query"])(
  "600 users who call %s at once wait in one line, and get their own answers",
  async (method) => {
    const world = await open();
    world.viewOf = (_, user) => user;
    const store = await world.connect({ state: false });
    const inLine = jest.spyOn(RequestLine.prototype, "run");
    cleanUps.push(() => inLine.mockRestore());
    // Time stands still, so the speed of the machine decides nothing.
    jest.useFakeTimers({ doNotFake: ["setImmediate", "nextTick", "queueMicrotask"] });
    cleanUps.push(() => jest.useRealTimers());
    const users = Array.from({ length: 600 }, (_, at) => `user-${at}`);
    const call = (token: string) =>
      method === "read" ? store.read({ token }) : store.query("owners", undefined, { token });
    expect(await Promise.all(users.map(call))).toEqual(method === "read" ? users : users.map(() => ["ann", "bob"]));
    expect(inLine.mock.calls.length).toBeGreaterThanOrEqual(600);
    expect(new Set(inLine.mock.contexts).size).toBe(1);
  },
);

test("the first action of a user waits in that line to open its session", async () => {
  const world = await open();
  const store = await world.connect({ state: false });
  const inLine = jest.spyOn(RequestLine.prototype, "run");
  const call = jest.spyOn(HttpLink.prototype, "call");
  cleanUps.push(() => jest.restoreAllMocks());
  await store.dispatch(["bob", "new"], { token: "bob" });
  const types = call.mock.calls.map(([{ type }]) => type).filter((type) => type !== "dispatch");
  expect(types).toContain("open");
  expect(inLine).toHaveBeenCalledTimes(types.length);
});
