import type { Subscription } from "rxjs";
import { LiveSource, type LiveSourceOptions } from "../../../lib/ops/dashboard/live-source.js";
import type { Discovery } from "../../../lib/remote/watch/node-client.js";
import type { Update } from "../../../lib/ops/dashboard/source.js";

let members: Discovery["members"];
/** The differences from the usual answer of each host. */
let hosts: Record<string, Partial<Discovery> | "dead" | "frozen">;
let streams: Map<string, { readonly lastEventId: string | null; write(text: string): void }>;
let posts: string[];
/** The hosts that were asked for their tables, and the status with which each host answers. */
let tables: { asked: string[]; status: Record<string, number> };
let updates: Update[];
let subscription: Subscription;

beforeEach(() => {
  jest.useFakeTimers({ doNotFake: ["nextTick", "queueMicrotask"] });
  jest.spyOn(globalThis, "fetch").mockImplementation((url, init) => answer(new URL(url as string), init ?? {}));
  members = { a: "http://a", b: "http://b" };
  hosts = {};
  streams = new Map();
  posts = [];
  tables = { asked: [], status: {} };
  updates = [];
});
afterEach(() => {
  subscription.unsubscribe();
  expect(jest.getTimerCount()).toBe(0);
  jest.useRealTimers().restoreAllMocks();
});

/** All nodes name a as the leader, but a sends changes of the members on to b. */
async function answer({ host, pathname }: URL, { method, headers, body }: RequestInit): Promise<Response> {
  const state = hosts[host];
  if (state === "dead") throw new TypeError("Failed to fetch");
  if (state === "frozen") return new Promise(() => {});
  if (method === "POST") {
    posts.push(`${host}${pathname} ${body as string}`);
    return host + pathname === "a/members"
      ? Response.json({ error: { leader: { id: "b" } } }, { status: 421 })
      : Response.json({});
  }
  if (pathname === "/application.json") {
    tables.asked.push(host);
    return Response.json({ node: host, runId: "run", seq: 1, tables: {} }, { status: tables.status[host] ?? 200 });
  }
  const usual = { node: host, access: "admin", wallTime: Date.now(), seq: 1, term: 1, leader: "a", membershipIndex: 1 };
  if (pathname !== "/events") return Response.json({ ...usual, history: 1, members, ...state });
  const lastEventId = new Headers(headers).get("Last-Event-ID");
  const start = (stream: ReadableStreamDefaultController): void => {
    const write = (text: string): void => stream.enqueue(Buffer.from(text));
    streams.set(host, { lastEventId, write });
    write(lastEventId === null ? `id: run:1\ndata: {"nodeId":"${state?.node ?? host}"}\n\n` : "retry: 1\n\n");
  };
  return new Response(new ReadableStream({ start }));
}

async function open(options: Partial<LiveSourceOptions> = {}): Promise<LiveSource> {
  const source = new LiveSource({
    url: "http://a",
    allowedOrigins: ["http://a", "http://b"],
    storage: null,
    reload: () => {},
    ...options,
  });
  subscription = source.updates.subscribe((update) => updates.push(update));
  await jest.advanceTimersByTimeAsync(1);
  return source;
}

async function updatesWithin(ms: number): Promise<Update[]> {
  updates = [];
  await jest.advanceTimersByTimeAsync(ms);
  return updates;
}

test("asks for the tables at first, and after gaps at most once a second, but never without a reason", async () => {
  await open();
  expect(updates).toContainEqual({
    type: "tables",
    node: "b",
    tables: { type: "rows", runId: "run", seq: 1, rows: {} },
  });
  await updatesWithin(3000);
  expect(tables.asked.splice(0)).toEqual(["a", "b"]);
  for (const item of [
    { type: "TablesCounted", isLoaded: true },
    { type: "EventsMissed", from: 2 },
    { type: "EventsMissed", from: 3 },
  ]) {
    streams.get("b")?.write(`id: run:1\ndata: ${JSON.stringify({ nodeId: "b", ...item })}\n\n`);
    await updatesWithin(100);
  }
  await updatesWithin(20_000);
  expect(tables.asked).toEqual(["b", "b"]);
});

test("asks a node that is loading its tables again, but not one whose tables are too large", async () => {
  tables.status = { a: 503, b: 413 };
  await open();
  expect(updates.filter(({ type }) => type === "tables")).toMatchObject([{ node: "b", tables: { type: "failed" } }]);
  tables.status = {};
  expect(await updatesWithin(20_000)).toMatchObject([{ node: "a", tables: { type: "rows" } }]);
});

test("shows a member of an earlier release as disconnected, and passes on none of its metrics", async () => {
  await open();
  updates = [];
  streams.get("b")?.write(`id: run:2\ndata: {"type":"CurrentState","metrics":{"nodeId":"b","role":"leader"}}\n\n`);
  await jest.advanceTimersByTimeAsync(1);
  expect(updates).toEqual([{ type: "disconnected", node: "b", reason: "it runs an earlier release of rxraft" }]);
});

test("is loading until each node's past events have arrived, and not again for later ones", async () => {
  hosts["b"] = { seq: 3 };
  const source = await open();
  hosts["b"] = { seq: 9 };
  for (const seq of [2, 3]) {
    expect(source.isLoading).toBe(true);
    streams.get("b")?.write(`id: run:${seq}\ndata: {"nodeId":"b"}\n\n`);
    await updatesWithin(1500);
  }
  expect(source.isLoading).toBe(false);
});

test.each([
  [
    "names the option under the Fetch API",
    { usesFetch: true },
    { text: expect.stringMatching(/look at b: .*metadata\.http/) },
  ],
  ["has lost the member under node:http", {}, { type: "disconnected", node: "b" }],
] as const)("a page on localhost that gets no answer from another port %s", async (_, mounting, update) => {
  const [a, b] = ["http://localhost:1", "http://localhost:2"] as const;
  members = { a, b };
  hosts = { "localhost:1": { node: "a", ...mounting }, "localhost:2": "dead" };
  await open({ url: a, allowedOrigins: [a, b] });
  expect(updates.filter(({ type }) => type === "problem" || type === "disconnected")).toMatchObject([update]);
});

test("an idle cluster causes no updates", async () => {
  await open();
  expect(updates).toContainEqual({ type: "items", node: "b", items: [{ nodeId: "b" }] });
  expect(await updatesWithin(20_000)).toEqual([]);
});

test.each([
  ["can't reach", () => (hosts["b"] = "dead")],
  ["did not answer", () => (hosts["b"] = "frozen")],
  ["events don't arrive", () => (hosts["b"] = { seq: 2 })],
  ["another cluster", () => (hosts["b"] = { history: 2 })],
  ["instead of b", () => (hosts["b"] = { node: "a" })],
  ["JSON", () => streams.get("b")?.write("id: run:2\ndata: {\n\n")],
])("a lost connection is named once (%s), and resumed after its last event", async (reason, fail) => {
  await open();
  fail();
  await updatesWithin(6500);
  hosts = {};
  await jest.advanceTimersByTimeAsync(2000);
  expect(updates).toEqual([
    { type: "disconnected", node: "b", reason: expect.stringContaining(reason) },
    { type: "connected", node: "b", clockOffsetMs: 0 },
    expect.objectContaining({ type: "tables", node: "b" }), // the outage may have cost an earlier request
  ]);
  expect(streams.get("b")?.lastEventId).toBe("run:1");
});

test("a node's clock is measured at the start, and again after a jump", async () => {
  hosts["b"] = { wallTime: Date.now() + 60_000 };
  await open();
  expect(updates).toContainEqual({ type: "connected", node: "b", clockOffsetMs: 60_000 });
  hosts = {};
  expect(await updatesWithin(3000)).toEqual([{ type: "connected", node: "b", clockOffsetMs: 0 }]);
});

test("a slow answer of a paused node does not spoil the measurement of its clock", async () => {
  let delayMs = 0;
  let offsetMs = 60_000;
  jest.mocked(fetch).mockImplementation(async (url, init) => {
    if (delayMs > 0) await new Promise((resolve) => setTimeout(resolve, delayMs));
    hosts["b"] = { wallTime: Date.now() + offsetMs };
    return answer(new URL(url as string), init ?? {});
  });
  await open();
  delayMs = 4000;
  offsetMs += 20;
  expect(await updatesWithin(5500)).toEqual([{ type: "connected", node: "b", clockOffsetMs: 60_019 }]);
});

test.each([
  [null, "metadata: { http"],
  ["http://[fd00::1]", "can't list"],
  ["http://c", "open http://b/"],
])("a new member at %s is a problem until it leaves, also if the page's own node is dead", async (c, advice) => {
  await open();
  hosts = { a: "dead", b: { members: { ...members, c } } };
  expect((await updatesWithin(2000)).at(-1)).toMatchObject({ type: "problem", text: expect.stringContaining(advice) });
  hosts = { a: "dead" };
  expect(await updatesWithin(2000)).toMatchObject([{ type: "problem", text: null }]);
});

const REMOVAL = { type: "MembershipAppended", configuration: { nodes: { b: {} } } };
const REVERSAL = { type: "MembershipReverted", configuration: { nodes: { a: {}, b: {} } } };

test.each([
  ["the node itself", "a", { type: "RemovedFromCluster" }, { type: "NewLeader" }, { b: "dead" }],
  ["a member, while the node is dead", "b", REMOVAL, REVERSAL, { a: "dead", b: "dead" }],
] as const)(
  "a page points to a member if its node's removal is reported by %s",
  async (_, nodeId, removal, undoing, faults) => {
    const problemsAfter = async (event: object): Promise<Update[]> => {
      streams.get(nodeId)?.write(`data: ${JSON.stringify({ ...event, nodeId })}\n\n`);
      hosts = faults; // to a script, a member that refuses the page's origin looks dead
      return (await updatesWithin(2000)).filter(({ type }) => type === "problem");
    };
    await open();
    expect(await problemsAfter(removal)).toMatchObject([
      { text: expect.stringMatching("^a was removed .* open http://b/$") },
    ]);
    hosts = {};
    expect(await updatesWithin(2000)).toContainEqual({ type: "problem", key: "removed", text: null });
    expect(await problemsAfter(undoing)).toEqual([]);
  },
);

test("a page that was opened before the founding reloads once, when the members are known", async () => {
  const reload = jest.fn();
  hosts["a"] = { members: {} };
  await open({ allowedOrigins: null, reload });
  expect(reload).not.toHaveBeenCalled();
  hosts = {};
  await jest.advanceTimersByTimeAsync(5000);
  expect(reload).toHaveBeenCalledTimes(1);
});

test.each([
  ["reloads once its own node knows the member", {}, 1],
  ["does not reload if only the page has the events of a dead node", { b: "dead" }, 0],
] as const)("a page that has added a member %s", async (_, faults, reloads) => {
  const reload = jest.fn();
  const source = await open({ reload });
  await source.perform({ type: "add", node: "c", address: "c:1", http: "c", isLearner: false });
  hosts = { a: { members, membershipIndex: 0 }, ...faults };
  members = { ...members, c: "http://c" };
  await jest.advanceTimersByTimeAsync(2000);
  expect(reload).not.toHaveBeenCalled();
  hosts = faults;
  await jest.advanceTimersByTimeAsync(5000);
  expect(reload).toHaveBeenCalledTimes(reloads);
});

test("a page of another machine does not send its token to the visitor's machine", async () => {
  members = { a: "http://a", b: "http://127.0.0.1:2" };
  await open({ allowedOrigins: ["http://a", "http://127.0.0.1:2"] });
  expect(fetch).not.toHaveBeenCalledWith(expect.stringContaining("127.0.0.1"), expect.anything());
  expect(updates[0]).toMatchObject({ type: "problem", text: expect.stringContaining("your own machine") });
});

test.each([
  [504, "<h1>Gateway Timeout</h1>", /504; the action may have taken effect/],
  [500, '{"error":{"message":"failed"}}', /^failed; the action may have taken effect/],
  [503, '{"error":{"code":"no_leader","message":"no leader"}}', /^no leader$/],
  [503, '{"error":{"message":"busy"}}', /^busy; the action may have taken effect/],
])("an action that gets status %d with %s is reported as %p", async (status, body, report) => {
  const source = await open();
  jest.mocked(fetch).mockResolvedValueOnce(new Response(body, { status }));
  await expect(source.perform({ type: "remove", node: "b" })).rejects.toThrow(report);
});

test("behind a port-forward, only the page's own node is followed", async () => {
  hosts["localhost:9"] = { node: "a" };
  await open({ url: "http://localhost:9" });
  expect(updates[0]).toMatchObject({ type: "problem", text: expect.stringContaining("port-forward") });
  expect([...streams.keys()]).toEqual(["localhost:9"]);
});

test("each action goes to its node or to the leader, and is not repeated without an answer", async () => {
  const source = await open();
  for (const type of ["transfer", "stepDown", "pause", "resume", "snapshot", "remove"] as const)
    await source.perform({ type, node: "b" });
  hosts["a"] = "dead";
  await expect(source.perform({ type: "transfer", node: "b" })).rejects.toThrow("may have taken effect");
  expect(posts).toEqual([
    'a/transfer {"to":"b"}',
    "b/step-down {}",
    'b/elections {"paused":true}',
    'b/elections {"paused":false}',
    "b/snapshot {}",
    'a/members {"remove":["b"]}',
    'b/members {"remove":["b"]}',
  ]);
});
