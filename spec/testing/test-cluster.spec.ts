import { runInNewContext } from "node:vm";
import { Subject } from "rxjs";
import { ConfigError, type RaftEvent, type StateMachine, StoppedError } from "../../lib/index.js";
import { openTestNodes, openTestStores } from "../../lib/testing/index.js";
import { long } from "../support/long.js";
import { recorded } from "../support/recorded.js";

const counter = { reducer: (sum: number, by: number) => sum + by, initial: 0 };

function echoMachine(): StateMachine<number, number> {
  return {
    apply: (batch) => batch.map(({ command }) => command),
    snapshot: async function* () {},
    restore: async () => {},
    reset: () => {},
  };
}

afterEach(() => void jest.useRealTimers());

describe("a test cluster", () => {
  it("elects leaders without waiting in real time", async () => {
    const node = { heartbeatIntervalMs: 1e6, electionTimeoutMinMs: 5e6, electionTimeoutMaxMs: 1e7 };
    await using cluster = await openTestNodes({ stateMachine: echoMachine, node });
    expect(cluster.members.map(({ metrics }) => metrics.value.leaderId)).toEqual(["a", "a", "a"]);
    await cluster.stop("a");
    expect(await (await cluster.leader()).propose(4)).toMatchObject({ value: 4 });
  });

  it.each(["real", "fake"])("finds the leader of the majority, and catches up, with %s timers", async (timers) => {
    if (timers === "fake") jest.useFakeTimers();
    await using cluster = await openTestStores(counter);
    const sums = (): number[] => cluster.members.map(({ state }) => state.value);
    cluster.partition("a");
    await (await cluster.leader()).dispatch(2);
    await cluster.caughtUp();
    expect(sums()).toEqual([0, 2, 2]);
    cluster.heal();
    await cluster.caughtUp();
    expect(sums()).toEqual([2, 2, 2]);
  });

  it("keeps the data of stopped members", async () => {
    await using cluster = await openTestStores(counter);
    await cluster.member("b").dispatch(5);
    for (const id of ["a", "b", "c"]) await cluster.stop(id);
    expect(() => cluster.member("a")).toThrow(StoppedError);
    for (const id of ["a", "c"]) await cluster.restart(id);
    await cluster.caughtUp();
    expect(cluster.members.map(({ state }) => state.value)).toEqual([5, 5]);
  });

  it("says why there is no leader", async () => {
    await using cluster = await openTestStores({ ...counter, ids: ["x", "y"] });
    await cluster.stop("y");
    await expect(cluster.leader()).rejects.toThrow(/y: stopped.*call restart/);
  });

  it("keeps its leader and term when the process stalls for longer than an election timeout", async () => {
    const node = { heartbeatIntervalMs: 20, electionTimeoutMinMs: 200, electionTimeoutMaxMs: 250 };
    await using cluster = await openTestNodes({ stateMachine: echoMachine, node });
    const { term } = cluster.member("a").metrics.value;
    const before = cluster.clock.now();
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300);
    expect(cluster.clock.now() - before).toBeLessThan(5);
    await cluster.advance(2000);
    expect(cluster.clock.now() - before).toBeGreaterThan(2000);
    expect(cluster.member("a").metrics.value).toMatchObject({ role: "leader", term });
  });

  it("refuses wrong options and ids", async () => {
    await expect(openTestStores({ ...counter, ids: ["a", "a"] })).rejects.toThrow(ConfigError);
    await expect(openTestStores({ ...counter, node: { heartbeatIntervalMs: 0 } })).rejects.toThrow(ConfigError);
    await expect(openTestNodes({ stateMachine: echoMachine() as never })).rejects.toThrow("a function that creates");
    await using cluster = await openTestStores(counter);
    expect(() => cluster.partition("d")).toThrow(ConfigError);
  });
});

long(it)("await using stops a store, a node and a cluster", async () => {
  const cluster = await openTestStores(counter);
  const { members } = cluster;
  for (const [i, resource] of [cluster.member("a"), cluster.member("b").node, cluster].entries()) {
    {
      await using _used = resource;
    }
    expect(members.filter(({ node }) => node.metrics.value.runningState === "stopped")).toHaveLength(i + 1);
  }
  await expect(cluster.restart("a")).rejects.toThrow("the cluster is closed");
});

it("a state machine may return a promise of another realm, as node:fs does in Jest", async () => {
  const OtherPromise = runInNewContext("Promise") as PromiseConstructor;
  await using cluster = await openTestNodes<number, number>({
    stateMachine: () => ({ ...echoMachine(), apply: (batch) => OtherPromise.resolve(batch.map(() => 9)) }),
  });
  expect(await cluster.member("a").propose(1)).toMatchObject({ value: 9 });
});

test("a Subject as the reporter outlasts the restart of a member, and ends with the cluster", async () => {
  const reporter = new Subject<RaftEvent>();
  const { notes } = recorded(reporter, ({ type }) => type);
  const cluster = await openTestStores({ ids: ["a"], reducer: (n: number) => n, initial: 0, node: { reporter } });
  await cluster.restart("a");
  await cluster.close();
  expect(notes.filter((note) => /NodeStarted|complete/.test(note))).toEqual(["NodeStarted", "NodeStarted", "complete"]);
});
