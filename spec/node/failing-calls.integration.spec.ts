import { NO_QUERY } from "../../lib/node/engine/calls/reads.js";
import { opsHandler } from "../../lib/ops/http/index.js";
import { OverloadedError, type RaftMetrics, TimeoutError } from "../../lib/index.js";
import { openTestStores } from "../../lib/testing/index.js";
import { defined } from "../support/defined.js";
import { MemoryCluster, type NodeSettings, outcomeOf } from "../support/memory-cluster.js";

const TIMEOUTS = { heartbeatIntervalMs: 1_000, electionTimeoutMinMs: 3_000, electionTimeoutMaxMs: 4_000 };

const problemIn = ({ problems }: RaftMetrics) => problems?.find(({ code }) => code === "callsFailing");
const messageIn = (metrics: RaftMetrics) => problemIn(metrics)?.message;

async function open(settings: NodeSettings = {}) {
  const cluster = await MemoryCluster.started({ settings: { ...TIMEOUTS, ...settings } });
  const { node, machine, events } = await cluster.leader();
  const loseEntries = () =>
    cluster.network.intercept((_from, _to, message) =>
      message.type === "append" && message.entries.length > 0 ? "drop" : "deliver",
    );
  const hangQueries = () => jest.spyOn(machine, "query").mockReturnValue(new Promise(() => undefined));
  async function repeat(seconds: number, call: () => Promise<unknown>, everySeconds = 1) {
    for (let second = 0; second < seconds; second += everySeconds) {
      outcomeOf(call());
      await cluster.advance(1_000 * everySeconds);
    }
  }
  const reports = () => events.filter((event) => event.type === "ProblemsReported" && event.code === "callsFailing");
  return { cluster, node, loseEntries, hangQueries, repeat, reports, listed: () => messageIn(node.metrics.value) };
}

test("writes that time out for a minute are listed with their diagnosis, and are partial once one succeeds", async () => {
  const { cluster, node, loseEntries, repeat, reports, listed } = await open();
  loseEntries();
  await repeat(65, () => node.propose("x"));
  expect(listed()).toBeUndefined();
  await repeat(10, () => Promise.all([node.propose("x"), node.read("all")]));
  expect(listed()).toMatch(/^The writes of \w keep failing: this node is the leader, but the cluster is slow/);
  await repeat(100, () => node.propose("x"));
  expect(reports()).toHaveLength(1);
  cluster.network.intercept(null);
  await repeat(5, () => node.propose("x"));
  expect(problemIn(node.metrics.value)).toMatchObject({ isPartial: true });
  await repeat(15, () => node.propose("x"));
  expect(listed()).toBeUndefined();
});

test("the problem ends 45 seconds after the last timeout", async () => {
  const { cluster, node, loseEntries, repeat, listed } = await open();
  loseEntries();
  await repeat(80, () => node.propose("x"));
  await cluster.advance(50_000);
  expect(listed()).toBeDefined();
  await cluster.advance(5_000);
  expect(listed()).toBeUndefined();
});

test("a caller that writes only every 90 seconds gets it listed", async () => {
  const { cluster, node, loseEntries, repeat, listed } = await open();
  loseEntries();
  await repeat(90, () => node.propose("x"), 90);
  await repeat(11, () => node.propose("x"), 11);
  expect(listed()).toBeDefined();
  await cluster.advance(600_000);
  await repeat(11, () => node.propose("x"), 11);
  expect(listed()).toBeUndefined();
});

test("so do writes that a stuck leader refuses at once", async () => {
  const { node, loseEntries, repeat, listed } = await open({ maxUncommittedBytes: 1_000, maxCommandBytes: 1_000 });
  loseEntries();
  await repeat(120, () => node.propose("x".repeat(400)));
  expect(listed()).toContain("OverloadedError");
});

test("reads are listed although writes and probes succeed, and the member stays ready", async () => {
  const { cluster, node, hangQueries, repeat, listed } = await open();
  hangQueries();
  await repeat(75, () => Promise.all([node.read("all"), node.propose("x"), node.read(NO_QUERY as never)]));
  expect(listed()).toMatch(/^The reads of \w keep failing, although some calls succeed: .*`query` is too slow\.$/);
  expect(problemIn(node.metrics.value)).toMatchObject({ isPartial: true });
  const [response] = await Promise.all([
    opsHandler(node).fetch(new Request("http://localhost/readyz")),
    cluster.advance(100),
  ]);
  expect(response.status).toBe(200);
});

test.each([
  ["all but one in 30", (call: number) => call % 30 === 0],
  ["all but one in 100", (call: number) => call % 100 === 99],
  ["three in four", (call: number) => call % 4 === 0],
  ["first three in four, and then half", (call: number) => call % (call < 100 ? 4 : 2) === 0],
])("if %s of the reads time out, that is listed without a break", async (_, succeeds) => {
  const { node, hangQueries, repeat, reports, listed } = await open();
  const query = hangQueries();
  let calls = 0;
  const read = () => (succeeds((calls += 1)) && query.mockResolvedValueOnce([]), node.read("all"));
  await repeat(80, read);
  expect(listed()).toBeDefined();
  await repeat(300, read);
  expect(reports()).not.toContainEqual(expect.objectContaining({ problems: [] }));
  query.mockRestore();
  await repeat(60, () => node.read("all"));
  expect(listed()).toBeUndefined();
});

test("a fault that pauses is listed, although a few more calls succeed than fail around each pause", async () => {
  const { node, hangQueries, repeat, listed } = await open();
  const query = hangQueries();
  let calls = 0;
  const read = () => (calls++ % 9 >= 6 && query.mockResolvedValueOnce([]), node.read("all"));
  await repeat(160, read, 8);
  expect(listed()).toContain("although some calls succeed");
});

test("one success among calls that are a minute apart doesn't undo their majority", async () => {
  const { node, hangQueries, repeat, listed } = await open();
  const query = hangQueries();
  await repeat(300, () => node.read("all"), 60);
  query.mockResolvedValueOnce([]);
  await repeat(60, () => node.read("all"), 60);
  await repeat(15, () => node.read("all"), 15);
  expect(listed()).toContain("although some calls succeed");
});

test("reads that all fail are partial only while callers' writes succeed, and renewals don't count", async () => {
  await using cluster = await openTestStores({ reducer: (sum: number) => sum + 1, initial: 0, node: TIMEOUTS });
  const store = cluster.member((await cluster.leader()).node.id === "a" ? "b" : "a");
  const client = await cluster.connect({ members: [store.node.id], state: false });
  const locks = [await store.lock("own"), await client.lock("client's")];
  const { outcomes } = store.node.internals;
  async function failReads(seconds: number): Promise<unknown> {
    for (let second = 0; second < seconds; second += 5) {
      outcomes.noteFailure("read", new TimeoutError("read", 5_000), 5_000);
      await cluster.advance(5_000);
    }
    return defined(problemIn(store.metrics.value)).isPartial;
  }
  expect(await failReads(80)).toBeUndefined();
  await client.dispatch(null);
  expect(await failReads(100)).toBe(true);
  expect(await failReads(30)).toBeUndefined();
  expect(locks.map(({ signal }) => signal.aborted)).toEqual([false, false]);
});

test("a stale read neither counts nor ends it", async () => {
  const { cluster, node, hangQueries, repeat, listed } = await open();
  const hanging = hangQueries();
  await repeat(90, () => node.read("all", { consistency: "stale" }));
  expect(listed()).toBeUndefined();
  hanging.mockRestore();
  cluster.network.isolate(node.id);
  await repeat(90, () => Promise.all([node.read("all"), node.read("all", { consistency: "stale" })]));
  expect(listed()).toContain("reads");
});

describe("it is not listed for", () => {
  test("calls that their caller aborts", async () => {
    const { cluster, node, loseEntries, hangQueries, repeat, reports } = await open();
    loseEntries();
    hangQueries();
    await repeat(120, () => {
      const controller = new AbortController();
      cluster.clock.schedule(500, () => controller.abort());
      return Promise.all([
        node.propose("x", { signal: controller.signal }),
        node.read("all", { signal: controller.signal }),
      ]);
    });
    expect(reports()).toEqual([]);
  });

  test("a few calls with a tiny time limit", async () => {
    const { node, loseEntries, repeat, reports } = await open();
    loseEntries();
    await repeat(300, () => node.propose("x", { timeoutMs: 50 }), 10);
    expect(reports()).toEqual([]);
  });

  test("timeouts of a third of the calls", async () => {
    const { node, hangQueries, repeat, reports } = await open();
    const query = hangQueries();
    await repeat(300, () => {
      query.mockResolvedValueOnce([]).mockResolvedValueOnce([]);
      return Promise.all([1, 2, 3].map(() => node.read("all")));
    });
    expect(reports()).toEqual([]);
  });

  test("a short outage that fails many calls, and an occasional timeout after it", async () => {
    const { node, hangQueries, repeat, reports } = await open();
    const query = hangQueries();
    await repeat(10, () => Promise.all(Array.from({ length: 100 }, () => node.read("all"))));
    await repeat(
      300,
      () => {
        query.mockResolvedValueOnce([]).mockResolvedValueOnce([]);
        return Promise.all([1, 2, 3].map(() => node.read("all")));
      },
      10,
    );
    expect(reports()).toEqual([]);
  });

  test("refusals of most writes under an overload, while others succeed", async () => {
    const { cluster, node, reports } = await open();
    const { outcomes } = node.internals;
    for (let second = 0; second < 200; second += 1) {
      for (let call = 0; call < 10; call += 1)
        outcomes.noteFailure("write", new OverloadedError("the queue", 1), 10_000);
      outcomes.noteSuccess("write");
      await cluster.advance(1_000);
    }
    expect(reports()).toEqual([]);
  });

  test("refusals by the application, and waits for a lock", async () => {
    const reducer = (): number => {
      throw new Error("out of stock");
    };
    await using cluster = await openTestStores({ reducer, initial: 0, node: TIMEOUTS });
    const store = cluster.member("a");
    await cluster.member("b").lock("taken");
    const errors = new Set<string>();
    for (let second = 0; second < 120; second += 5) {
      for (const call of [store.dispatch(null), store.lock("taken", { timeoutMs: 5_000 })])
        call.catch((error: unknown) => errors.add((error as Error).name));
      await cluster.advance(5_000);
      expect(store.metrics.value.problems).toEqual([]);
    }
    expect([...errors]).toEqual(["ActionRefusedError", "TimeoutError"]);
  });
});

test.each(["has a session", "is new"])(
  "the writes of a client that %s count on the member that it asks",
  async (age) => {
    await using cluster = await openTestStores({ reducer: (sum: number) => sum + 1, initial: 0, node: TIMEOUTS });
    const leader = await cluster.leader();
    const member = cluster.member(leader.node.id === "a" ? "b" : "a");
    const client = await cluster.connect({ members: [member.node.id] });
    if (age === "has a session") await client.dispatch(null);
    cluster.network.intercept((_from, _to, message) =>
      message.type === "forwardRequest" && message.operation === "propose" ? "drop" : "deliver",
    );
    for (let second = 0; second < 90; second += 5) {
      outcomeOf(client.dispatch(null));
      await cluster.advance(5_000);
    }
    expect(messageIn(member.metrics.value)).toContain("writes");
    cluster.network.intercept(null);
    await Promise.all([client.dispatch(null), cluster.advance(10_000)]);
    expect(problemIn(member.metrics.value)).toMatchObject({ isPartial: true });
    await cluster.advance(45_000);
    expect(messageIn(member.metrics.value)).toBeUndefined();
  },
);
