import { map, merge, NEVER, of } from "rxjs";
import { ConfigError, Table } from "../../../lib/index.js";
import { type AccessRecord, bearerTokens, opsHandler, type OpsOptions } from "../../../lib/ops/http/index.js";
import type { TransitionPage, ValuePage } from "../../../lib/remote/watch/inspection.js";
import { type SseMessage, SseParser } from "../../../lib/remote/watch/sse-parser.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import type { Program } from "../../support/rollout-cluster.js";
import { NOTES, ServedCluster } from "./served-cluster.js";

/** Each action names the next state, which may share parts with the one before. */
function stepsOf(initial: unknown, ...steps: ((state: never) => unknown)[]): Program {
  return { initial, reducer: (state: unknown, step: number) => steps[step]?.(state as never) };
}

type Store = ReturnType<ServedCluster["stores"]["store"]>;

let served: ServedCluster;
afterEach(() => served.close());

describe.each(["node:http", "the Fetch API"])("inspect through %s", (kind) => {
  let handler: ReturnType<typeof opsHandler>;
  let aborter: AbortController;
  afterEach(() => {
    aborter.abort();
    handler.close();
  });

  async function open(program: Program, options: OpsOptions = {}, wrap = (store: Store): unknown => store) {
    served = await ServedCluster.open(program);
    aborter = new AbortController();
    handler = opsHandler(wrap(served.stores.store("a")) as Store, {
      authorize: () => "admin",
      inspect: true,
      ...options,
    });
    await served.serve("inspected", handler);
  }

  function send(path: string, headers: Record<string, string> = {}): Promise<Response> {
    const request = new Request(served.url("inspected") + path, { headers, signal: aborter.signal });
    return served.during(kind === "node:http" ? fetch(request) : handler.fetch(request));
  }

  const json = async <T>(path: string): Promise<T> => (await (await send(path)).json()) as T;
  const latest = (query = "") => json<TransitionPage>(`/transitions.json?${query}`);
  const actionsOf = ({ transitions }: TransitionPage) => transitions.map(({ action }) => action);
  const page = (query: string) => json<ValuePage>(`/state.json?${query}`);

  async function* messagesOf(response: Response): AsyncGenerator<SseMessage, void> {
    const [parser, decoder] = [new SseParser(), new TextDecoder()];
    for await (const chunk of defined(response.body))
      yield* parser.push(decoder.decode(chunk as Uint8Array, { stream: true }));
  }

  describe("access", () => {
    const PATHS = ["/transitions", "/transitions.json", "/state.json", "/query.json"];

    it("is off by default", async () => {
      await open(NOTES, { inspect: undefined as never });
      for (const path of PATHS) expect((await send(path)).status).toBe(404);
      expect(await json("/discovery.json")).not.toHaveProperty("transitionsAfter");
    });

    it("is for the role admin alone, and leaves a trace", async () => {
      const tokens = { write: "token-of-a-writer", admin: "token-of-an-admin" };
      const records: AccessRecord[] = [];
      const onAccess = (record: AccessRecord) => void records.push(record);
      await open(NOTES, { authorize: bearerTokens(tokens), onAccess });
      const writer = { authorization: `Bearer ${tokens.write}` };
      for (const path of PATHS)
        expect([(await send(path)).status, (await send(path, writer)).status]).toEqual([401, 403]);
      expect(await (await send("/discovery.json", writer)).json()).not.toHaveProperty("transitionsAfter");
      const granted = await send("/state.json", { authorization: `Bearer ${tokens.admin}` });
      expect([granted.status, granted.headers.get("cache-control")]).toEqual([200, "no-store"]);
      expect(records.at(-1)).toMatchObject({ denial: null, resource: "/state.json" });
    });

    it.each<[string, (store: object, replaced: object) => unknown]>([
      ["an assignment", (store, replaced) => Object.assign(store, replaced)],
      ["a derived object", (store, replaced) => Object.assign(Object.create(store) as object, replaced)],
      [
        "a Proxy",
        (store, replaced) =>
          new Proxy(store, { get: (_, name): unknown => Reflect.get(name === "transitions" ? replaced : store, name) }),
      ],
    ])("shows only the transitions that the application has redacted with %s", async (_, wrap) => {
      await open(NOTES, {}, (store) =>
        wrap(store, { transitions: store.transitions.pipe(map((each) => ({ ...each, action: "redacted" }))) }),
      );
      await served.during(served.stores.store("a").dispatch(["card", "secret"]));
      expect(actionsOf(await latest())).toEqual(['"redacted"']);
    });

    it("ends a stream whose client is no longer an admin", async () => {
      let role: "admin" | "read" = "admin";
      await open(NOTES, { authorize: () => role, limits: { heartbeatMs: 5 } });
      const response = await send("/transitions");
      role = "read";
      expect(response.status).toBe(200);
      expect(await response.text()).not.toContain("data:");
    });

    long(it)("ends its streams with the handler, and sends clients elsewhere", async () => {
      await open(NOTES);
      const response = await send("/transitions");
      handler.close();
      expect(await response.text()).not.toContain("data:");
      expect((await send("/transitions")).status).toBe(503);
    });

    it("tells an EventSource to come back with its id once the handler is closed", async () => {
      await open(NOTES);
      handler.close();
      const response = await send("/transitions", { accept: "text/event-stream", "last-event-id": "4:1" });
      expect(response.status).toBe(200);
      expect(await response.text()).toMatch(
        /^id: 4:1\nretry: 1000\n\nid: 4:1\nevent: end\ndata: .*"not_running".*\n\n$/,
      );
    });

    it.each([
      "/transitions.json?limit=1001",
      "/transitions.json?through=soon",
      `/transitions?match=${"x".repeat(257)}`,
      "/state.json?path=orders",
      "/state.json?path=state.*",
      "/state.json?offset=-1",
      "/state.json?size=1",
    ])("refuses %.40s", async (path) => {
      await open(NOTES);
      expect(await json(path)).toMatchObject({ error: { code: "bad_parameter" } });
    });
  });

  describe("the transitions", () => {
    it("have the action, the outcome and the changed paths", async () => {
      const refuse = () => {
        throw new Error("sold out");
      };
      await open(stepsOf({ a: { n: 1 }, gone: true }, () => ({ a: { n: 2 }, "b c": [1] }), refuse));
      await served.stores.dispatch(0);
      await expect(served.stores.dispatch(1)).rejects.toThrow("sold out");
      expect((await latest()).transitions).toMatchObject([
        { origin: "dispatch", action: "1", refusal: "sold out", changes: [] },
        {
          action: "0",
          changes: [
            { path: "state.a.n", before: "1", after: "2" },
            { path: 'state["b c"]', after: "[1]" },
            { path: "state.gone", before: "true" },
          ],
        },
      ]);
    });

    it("name only the rows and items that have changed", async () => {
      interface State {
        rows: Table<object>;
        list: string[];
      }
      const rows = new Table(Array.from({ length: 500 }, (_, id) => [["ann", id], { done: false }] as const));
      const change = ({ rows, list }: State) => {
        for (let id = 400; id < 500; id += 1) rows = rows.with(["ann", id], { done: false }); // equal rows
        return { rows: rows.with(["ann", 7], { done: true }).without(["ann", 9]), list: [...list.slice(1), "d"] };
      };
      await open(stepsOf({ rows, list: ["a", "b", "c"] }, change));
      await served.stores.dispatch(0);
      expect((await latest()).transitions[0]?.changes).toEqual([
        { path: "state.rows.ann/7.done", before: "false", after: "true" },
        { path: "state.rows.ann/9", before: '{"done":false}' },
        { path: "state.list.0", before: '"a"' },
        { path: "state.list.2", after: '"d"' },
      ]);
    });

    it("are cut to a bounded size", async () => {
      const reducer = (_: object, text: string) => Object.fromEntries(Array.from({ length: 50 }, (_, i) => [i, text]));
      await open({ initial: {}, reducer });
      await served.stores.dispatch("x".repeat(100_000));
      const { action, changes, hasMore } = defined((await latest()).transitions[0]);
      expect([action, changes?.length, changes?.[0]?.after, hasMore]).toEqual([
        `"${"x".repeat(999)}…`,
        20,
        `"${"x".repeat(299)}…`,
        true,
      ]);
    });

    it("are filtered by all words, and by whole numbers", async () => {
      await open(NOTES);
      await served.stores.dispatch(["7", "Cancelled"], ["17", "cancelled"], ["8", "paid 7"]);
      expect(actionsOf(await latest("match=CANCEL+7"))).toEqual(['["7","Cancelled"]']);
      expect(actionsOf(await latest("match=.*"))).toEqual([]);
    });

    it.each([`"by":"O'Hara"`, `'{"by":"O''Hara"}'`])("are found by %s, without the escapes of JSON", async (word) => {
      await open(NOTES);
      await served.stores.dispatch(["1", `{"by":"O'Hara"}`], ["2", "O'Hara"]);
      expect(actionsOf(await latest(`match=${encodeURIComponent(word)}`))).toEqual([expect.stringContaining('["1"')]);
    });

    it("come in pages that lose none of the timers of one entry", async () => {
      await open({
        initial: 0,
        context: true,
        reducer: (sum: number, action: string, { now, at }: { now: number; at: (...args: unknown[]) => void }) => {
          if (action === "set") for (const name of "xyz") at(name, now + 100, name);
          return sum + 1;
        },
      } as Program);
      await served.stores.dispatch("set");
      await served.stores.until(() => served.stores.store("a").state.value === 4);
      const first = await latest("limit=2");
      const second = await latest(`limit=2&through=${first.next}`);
      const all = [...first.transitions, ...second.transitions];
      expect(all.map(({ timer }) => timer)).toEqual(["z", "y", "x", undefined]);
      expect([new Set(all.map(({ index }) => index)).size, second.next]).toEqual([2, null]);
      expect(actionsOf(await latest(`through=${all[3]?.index}`))).toEqual(['"set"']);
    });

    it("are a stream that resumes after its last id", async () => {
      await open(NOTES);
      await served.stores.dispatch(["old", "1"]);
      const stream = messagesOf(await send("/transitions?match=new"));
      await served.stores.dispatch(["new", "2"], ["other", "3"], ["new", "4"]);
      const first = defined((await stream.next()).value ?? undefined);
      expect([first.event, JSON.parse(first.data)]).toMatchObject(["Transition", { action: '["new","2"]' }]);
      const resumed = messagesOf(await send("/transitions", { "last-event-id": first.id }));
      expect((await resumed.next()).value?.data).toContain("other");
      expect((await messagesOf(await send("/transitions?since=start")).next()).value?.data).toContain("old");
    });

    it("are forgotten beyond the limit of bytes, and a reader is told", async () => {
      await open(NOTES, { limits: { maxBufferedEventBytes: 20_000 } });
      const { keptAfter: start } = await latest();
      await served.stores.dispatch(...Array.from({ length: 10 }, (_, i) => [String(i), "x".repeat(1000)]));
      const { transitions, keptAfter } = await latest();
      expect(transitions).toHaveLength(3);
      const stream = messagesOf(await send("/transitions", { "last-event-id": String(start) }));
      const data = JSON.stringify({ after: start, through: keptAfter });
      expect((await stream.next()).value).toMatchObject({ event: "TransitionsMissed", data });
      expect((await stream.next()).value?.id).toBe(transitions.at(-1)?.id);
    });

    it("count as kept only after a snapshot from the leader", async () => {
      await open(NOTES);
      handler.close();
      const transitions = of({ index: 1_000, origin: "snapshot" } as const);
      const store = Object.assign(served.stores.store("a"), { transitions: merge(transitions, NEVER) });
      handler = opsHandler(store, { authorize: () => "admin", inspect: true });
      served.servers.get("inspected")?.removeAllListeners("request").on("request", handler);
      expect(await json("/discovery.json")).toMatchObject({ transitionsAfter: 1_000 });
      expect(await latest()).toMatchObject({ keptAfter: 1_000 });
    });

    it("cost one read a second, until the handler is closed", async () => {
      await open(NOTES);
      const read = jest.spyOn(served.stores.store("a").node, "read");
      await served.stores.settle(2_500);
      handler.close();
      await served.stores.settle(2_500);
      expect(read).toHaveBeenCalledTimes(2);
    });

    // A socket's kernel buffers take megabytes.
    if (kind === "the Fetch API")
      it.each([
        [20, true],
        [1000, false],
      ])("are not queued for a reader that waits (%i are kept; gap: %s)", async (maxBufferedEvents, hasGap) => {
        await open(NOTES, { limits: { maxBufferedEvents } });
        const response = await send("/transitions");
        const store = served.stores.store("a");
        const notes = Array.from({ length: 500 }, (_, i) => ["note", `${i} ${"x".repeat(1000)}`]);
        await served.stores.run(Promise.all(notes.map((note) => store.dispatch(note))));
        const events: string[] = [];
        for await (const { event, data } of messagesOf(response)) {
          events.push(event);
          if (data.includes("499 x")) break;
        }
        expect(events.includes("TransitionsMissed")).toBe(hasGap);
        if (hasGap) expect(events.length).toBeLessThan(150);
        else expect(events).toHaveLength(500);
      });
  });

  describe("the state", () => {
    const rows = new Table(Array.from({ length: 250 }, (_, id) => [["a/b", id], { id }] as const));
    const odd = [new Date(0), 2n ** 60n, NaN, Uint8Array.of(1, 2, 3), null];
    const bytes = Uint8Array.from({ length: 30_000 }, (_, i) => i % 251);
    const initial = { rows, odd, bytes, text: "é".repeat(40_000), ids: new Table([[7, null]]) };

    it("comes in pages, with an excerpt of each large child", async () => {
      await open(stepsOf(initial));
      expect((await page("limit=2")).entries).toEqual([
        { path: "state.rows", excerpt: expect.stringMatching(/^\{"a\/b\/0":\{"id":0\},.{150,200}…$/) },
        { path: "state.odd", value: ["1970-01-01T00:00:00.000Z", "1152921504606846976", "NaN", "AQID", null] },
      ]);
      expect(await page("path=state.rows")).toMatchObject({ size: 250, next: 100, entries: { length: 100 } });
      expect(await page("path=state.rows&offset=249")).toMatchObject({ entries: [{ value: { id: 249 } }], next: null });
      expect(await page("path=state.rows.a/b/7.id")).toMatchObject({ value: 7 });
      expect(await page("path=state.ids.7")).toMatchObject({ value: null });
      expect(await page("path=state.constructor")).toMatchObject({ error: { code: "no_such_path" } });
    });

    it.each([
      ["text", initial.text],
      ["bytes", Buffer.from(bytes).toString("base64")],
    ])("gives long %s in pieces", async (name, whole) => {
      await open(stepsOf(initial));
      const first = await page(`path=state.${name}`);
      const second = await page(`path=state.${name}&offset=${first.next}`);
      expect([String(first.value) + String(second.value), second.next]).toEqual([whole, null]);
    });

    it("ends a page at its limit of characters", async () => {
      await open(stepsOf(Array(100).fill("x".repeat(4000))));
      expect(await page("limit=1000")).toMatchObject({ size: 100, next: 66 });
    });

    it("may have maps, sets and cycles with a stateCodec", async () => {
      const create = () => {
        const loop: unknown[] = [];
        loop.push(loop);
        return { tags: new Map([["a", new Set([1])]]), loop };
      };
      const stateCodec = { encode: () => Uint8Array.of(0), decode: create };
      await open({ initial: create(), reducer: (state: unknown) => state, stateCodec });
      expect((await page("")).entries).toEqual([
        { path: "state.tags", value: { a: [1] } },
        { path: "state.loop", excerpt: expect.stringMatching(/^\[+…$/) },
      ]);
    });
  });

  it("answers a query in pages, and says what is wrong with one", async () => {
    const queries = {
      letters: ({ state }: { state: Record<string, string> }, key: string) => defined(state[key], key).split(""),
    };
    await open({ ...NOTES, queries } as Program);
    await served.stores.dispatch(["ann", "abc"]);
    expect(await json('/query.json?name=letters&argument="ann"&offset=1&limit=1')).toEqual({
      node: "a",
      path: "answer",
      size: 3,
      entries: [{ path: "answer.1", value: "b" }],
      next: 2,
    });
    expect(await json('/query.json?name=letters&argument="ann"&path=answer.2')).toMatchObject({ value: "c" });
    for (const [query, code, text] of [
      ['name=letters&argument="bob"', "query_failed", "bob"],
      ["name=letters&argument=ann", "bad_parameter", "not JSON"],
      ["name=toString", "no_such_query", "it has letters"],
    ] as const)
      expect(await json(`/query.json?${query}`)).toEqual({ error: { code, message: expect.stringContaining(text) } });
  });
});

it("inspect needs a store, authorize and a boolean", async () => {
  served = await ServedCluster.open(NOTES);
  const [store, authorize] = [served.stores.store("a"), () => "admin" as const];
  for (const [create, text] of [
    [() => opsHandler(store.node, { authorize, inspect: true }), "pass the store itself"],
    [() => opsHandler(store, { inspect: true }), "authorize"],
    [() => opsHandler(store, { authorize, inspect: "false" as never }), "true or false"],
  ] as const) {
    expect(create).toThrow(ConfigError);
    expect(create).toThrow(text);
  }
});
