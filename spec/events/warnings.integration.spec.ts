/** Errors and process warnings are events too, and alerts are true. */
import { rmSync } from "node:fs";
import { opsHandler, storeHandler } from "../../lib/ops/http/index.js";
import {
  describeEvent,
  type EventOf,
  type EventType,
  onSchedule,
  openReplicated,
  type RaftEvent,
  whileHolding,
  whileLeader,
} from "../../lib/index.js";
import { MemoryStorage } from "../../lib/node/storage/memory.js";
import { temporaryDirectory } from "../support/file-fixture.js";
import { StoreCluster } from "../support/store-cluster.js";

jest.unmock("../../lib/store/queries/runner.js"); // so that queries are timed

let events: RaftEvent[];
let warned: jest.SpyInstance;
const reporter = (event: RaftEvent): void => void events.push(event);
const started = (options = {}): Promise<StoreCluster> => StoreCluster.started({ node: { reporter }, ...options });
const quiet = { onError: () => undefined };

function told<K extends EventType>(type: K, id?: string): EventOf<K>[] {
  return events.filter((event) => event.type === type && event.nodeId === (id ?? event.nodeId)) as EventOf<K>[];
}

beforeEach(() => {
  events = [];
  warned = jest.spyOn(process, "emitWarning").mockReturnValue();
});
afterEach(() => jest.restoreAllMocks());

describe("the errors of a job", () => {
  test("a slot that is given up after its process has died names its schedule", async () => {
    const cluster = await started();
    const options = { name: "billing", maxAttempts: 1, ...quiet };
    for (const { store, clock } of cluster.running)
      onSchedule(store, "* * * * *", () => new Promise(() => undefined), { ...options, clock });
    await cluster.until(() => told("JobStarted").length > 0, 120_000);
    cluster.crash((await cluster.leader()).id);
    await cluster.clock.advance(15_000);
    expect(told("ErrorReported")).toMatchObject([{ source: "job", subject: "billing", reason: "gaveUp", count: 1 }]);
  });

  test("a remote store reports them too, but not a failed run or a lost lock a second time", async () => {
    const cluster = await started();
    const { store, network } = await cluster.connect({ reporter, name: "r1" });
    // eslint-disable-next-line @typescript-eslint/prefer-promise-reject-errors -- some libraries do
    whileHolding(store, "outbox", () => Promise.reject({ message: "no disk" }), quiet);
    await cluster.clock.advance(500);
    network.isUp = false;
    await cluster.until(() => told("LockLost").length > 0);
    expect(told("JobEnded")[0]).toMatchObject({ outcome: "failed", error: "no disk" });
    expect(told("ErrorReported")).toEqual([]);
    await cluster.until(() => told("ErrorReported").length > 0);
    expect(told("ErrorReported")).toMatchObject([{ nodeId: "r1", subject: "outbox", reason: null }]);
  });

  class APIUserAbortError extends Error {}
  const named = (name: string, cause?: unknown): Error => Object.assign(new Error("x", { cause }), { name });

  test.each<[string, string, (reason: unknown) => Error]>([
    ["aborted", "the error of axios", () => named("CanceledError")],
    ["aborted", "an AbortError without a cause", () => named("AbortError")],
    ["aborted", "an error that only its class names", () => new APIUserAbortError()],
    ["aborted", "a wrapped reason", (reason) => named("Error", named("AbortError", reason))],
    ["failed", "the AbortError of another signal", () => named("AbortError", named("TimeoutError"))],
    ["failed", "an error of its own", () => named("TypeError")],
  ])("a stopped run has the outcome %s if it throws %s", async (outcome, _, errorOf) => {
    const cluster = await started();
    const { store, clock } = await cluster.leader();
    const onError = jest.fn();
    const poll = ({ signal }: { signal: AbortSignal }): Promise<never> =>
      new Promise((_, reject) => signal.addEventListener("abort", () => reject(errorOf(signal.reason))));
    const job = whileLeader(store, poll, { clock, onError });
    await cluster.until(() => told("JobStarted").length > 0);
    await cluster.run(job.stop());
    expect(told("JobEnded")).toMatchObject([{ outcome }]);
    expect(onError).toHaveBeenCalledTimes(outcome === "failed" ? 1 : 0);
  });
});

test.each([
  ["opsHandler", opsHandler, "/events"],
  ["storeHandler", storeHandler, "/locks"],
] as const)("the errors of %s name their request, and quote no credential", async (source, handlerOf, path) => {
  const cluster = await started();
  const [error, onError] = [new SyntaxError("secret is no JSON"), jest.fn()];
  const options = { authorize: () => Promise.reject(error), onError };
  const handler = (handlerOf as typeof opsHandler)(cluster.member("a").store, options);
  for (let count = 0; count < 2; count += 1)
    expect((await handler.fetch(new Request(`http://localhost${path}`))).status).toBe(500);
  await cluster.clock.advance(100);
  expect(onError.mock.calls).toEqual([[error], [error]]);
  expect(told("ErrorReported")).toMatchObject([{ source, subject: `GET ${path}`, error: "SyntaxError", count: 2 }]);
  expect(JSON.stringify(events)).not.toContain("secret");
});

describe("a process warning is an event", () => {
  const warnings = (): unknown[] =>
    warned.mock.calls.map(([message, { code }]: [string, { code: string }]) => ({ code, message }));

  test("for a slow query", async () => {
    const cluster: StoreCluster = await started({ queries: { costly: () => cluster.clock.block(60) } });
    await cluster.run(cluster.member("a").store.query("costly"));
    expect(told("WarningRaised")).toMatchObject([
      { code: "RXRAFT_SLOW_QUERY", message: expect.stringMatching("costly") },
    ]);
    expect(told("WarningRaised")).toMatchObject(warnings());
  });

  test("for a reducer that copies a large object", async () => {
    const initial = { rows: Object.fromEntries(Array.from({ length: 20_000 }, (_, at) => [`row ${at}`, at])) };
    const reducer = ({ rows }: typeof initial, key: string): unknown => ({ rows: { ...rows, [key]: 0 } });
    const cluster = await started({ initial, reducer, result: () => 0 });
    await cluster.run(cluster.member("a").store.dispatch("one"));
    expect(told("WarningRaised", "a")).toMatchObject([{ code: "RXRAFT_LARGE_OBJECT" }]);
    expect(JSON.stringify(told("WarningRaised", "a"))).not.toContain("rows"); // a key may be a secret
  });

  test.each([true, false])("for a path, after NodeStarted (isolate: %p)", async (isolate) => {
    const [repository, folder] = [process.cwd(), temporaryDirectory()];
    const node = {
      id: "a",
      peers: { a: "127.0.0.1:7101" },
      listen: "127.0.0.1:0",
      isolate,
      reporter,
    };
    const open = (dataDir: string) =>
      openReplicated({ node: { ...node, dataDir }, reducer: (sum: number, by: number) => sum + by, initial: 0 });
    process.chdir(folder);
    try {
      const first = await open("./$DATA");
      await first.dispatch(1).finally(() => first.stop());
      events = [];
      await (await open("$DATA")).stop();
    } finally {
      process.chdir(repository);
      rmSync(folder, { recursive: true });
    }
    expect(told("WarningRaised").map(({ code }) => code)).toEqual(["RXRAFT_LITERAL_PATH"]);
    expect(events[0]?.type).toBe("NodeStarted");
  });
});

test.each(["has a new disk", "was down", "was cut off"])(
  "a member that %s reports no old expiry, but the next one",
  async (absence) => {
    const cluster = await started();
    const { id } = await cluster.follower();
    const members = [(await cluster.leader()).id];
    const dieHolding = async (name: string): Promise<void> => {
      const holder = await cluster.connect({ members });
      await cluster.run(holder.store.lock(name, { ttlMs: 2_000 }));
      cluster.kill(holder);
      await cluster.clock.advance(5_000);
    };
    if (absence === "was cut off") cluster.network.isolate(id);
    else await cluster.run(cluster.member(id).store.stop());
    await dieHolding("old");
    if (absence === "was cut off") cluster.network.heal();
    else
      await cluster.start(id, { node: { reporter, ...(absence !== "was down" && { storage: new MemoryStorage() }) } });
    await cluster.clock.advance(5_000);
    await dieHolding("new");
    expect(told("LockExpired", members[0]).map(({ name }) => name)).toEqual(["old", "new"]);
    expect(told("LockExpired", id).map(describeEvent)).toEqual([expect.stringContaining('"new"')]);
    expect(cluster.member(id).store.metrics.value.application).toMatchObject({ locks: 0, locksExpired: 1 });
  },
);

test("a listener that empties and overwrites its events changes nothing", async () => {
  const ruin = (value: unknown): void => {
    if (typeof value !== "object" || value === null) return;
    for (const [key, child] of Object.entries(value)) {
      ruin(child);
      Reflect.set(value, key, -1);
    }
    if (Array.isArray(value)) value.length = 0;
  };
  const play = async (listener: (event: RaftEvent) => void): Promise<unknown> => {
    const cluster = await StoreCluster.started({ node: { reporter: listener } });
    const { id, store } = await cluster.leader();
    await cluster.run(store.dispatch("one"));
    await cluster.run(store.node.takeSnapshot());
    cluster.crash(id);
    await cluster.run((await cluster.leader()).store.dispatch("two"));
    return cluster.running.map(({ store: { metrics, state } }) => {
      const { term, lastLog, committed, applied, membership, counters } = metrics.value;
      return [state.value, term, lastLog, committed, applied, membership.effective.voters, counters];
    });
  };
  expect(await play(ruin)).toEqual(await play(() => undefined));
});
