import { OverloadedError } from "../../../lib/index.js";
import { median } from "../../bench/load.js";
import { scratchDirectories } from "../../sqlite/support.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { BusyCluster, CAPACITY, type Kind, type Member } from "./busy-cluster.js";
import { isShed, Load, longestMs, outcomesOf } from "./load.js";

const emptyDirectory = scratchDirectories();

type Row = [Kind, "members" | "clients", factor: number];

/** When the queue has drained that has grown until the first timeout, with five seconds to spare. */
function drainedAt(factor: number): number {
  return (10_000 * factor * factor) / (factor - 1) + 5_000;
}

/** From `fromMs` on, each member reads every second, and a store has a lock and a timer every second. */
async function keepAlive(
  cluster: BusyCluster,
  reads: Load,
  { node, store, id }: Member,
  fromMs: number,
): Promise<boolean> {
  const times = Array.from({ length: 15 }, (_, at) => cluster.clock.wallTime() + fromMs + 1_000 * at);
  if (id === "a") for (const time of times) void store?.dispatch(["remind", time]);
  await cluster.sleep(fromMs);
  const lock = await store?.lock(id);
  for (const _ of times) await Promise.all([reads.call(() => node.read(undefined)), cluster.sleep(1_000)]);
  return lock?.held ?? true;
}

async function goesOnAnswering(...[kind, through, factor]: Row): Promise<void> {
  await using cluster = await BusyCluster.open(kind, emptyDirectory);
  const writers = await cluster.writers(through);
  const [load, reads] = [new Load(cluster), new Load(cluster)];
  const fromMs = drainedAt(factor);
  const endMs = fromMs + 15_000;
  const holding = Promise.all(cluster.members.map((member) => keepAlive(cluster, reads, member, fromMs)));
  await cluster.drive(load.offer(writers, factor, endMs));
  expect(cluster.listing).not.toEqual([]);
  await cluster.drive(load.offer(writers, 0.5, 15_000));

  const steady = load.endedBetween(fromMs, endMs);
  expect(Object.keys(outcomesOf(steady)).sort()).toEqual(["OverloadedError", "ok"]);
  expect(outcomesOf(steady)["ok"]).toBeGreaterThan(0.8 * 15 * CAPACITY);
  expect(longestMs(steady)).toBeLessThan(2_000);
  expect(await cluster.drive(holding)).toEqual([true, true, true]);
  expect(outcomesOf(reads.calls)).toEqual({ ok: 45 });
  expect(cluster.lateMs.size).toBe(cluster.leader.store ? 15 : 0);
  expect(Math.max(...cluster.lateMs.values())).toBeLessThan(5_000);

  const refused = load.calls.filter(({ error }) => isShed(error));
  if (through === "members")
    expect(median(refused.map(({ startedAt, endedAt }) => endedAt - startedAt))).toBeLessThan(100);
  expect(refused.filter(({ id }) => cluster.ran.has(id))).toEqual([]);
  // A client can't rely on a refusal if it has asked another member before, which was too far behind.
  const inDoubt = load.calls.filter(({ error }) => isShed((error as Error | undefined)?.cause));
  expect(cluster.shed).toBe(refused.length + inDoubt.length);

  const afterwards = load.calls.filter(({ startedAt }) => startedAt > endMs + 2_000);
  expect(Object.keys(outcomesOf(afterwards))).toEqual(["ok"]);
  expect(longestMs(afterwards)).toBeLessThan(1_000);
  expect(cluster.listing).toEqual([]);
}

describe("a cluster that gets more writes than it can take", () => {
  const title = "goes on answering, keeps its locks and timers, and recovers: %s through %s at %d times the capacity";
  test.each<Row>([["a plain node", "members", 1.5]])(title, goesOnAnswering);

  long(
    test.each<Row>([
      ["a plain node", "members", 3],
      ["an async node", "members", 1.5],
      ["an async node", "members", 3],
      ["an async node", "members", 5],
      ["a session", "members", 1.5],
      ["a reducer", "members", 1.5],
      ["a reducer", "members", 3],
      ["a reducer", "members", 5],
      ["a reducer", "clients", 1.5],
      ["a reducer", "clients", 3],
      ["a reducer", "clients", 5],
      ["transactions", "members", 1.5],
      ["transactions", "members", 3],
      ["transactions", "clients", 1.5],
      ["transactions", "clients", 3],
      ["transactions", "clients", 5],
      ["plain SQL", "members", 3],
    ]),
  )(title, goesOnAnswering);

  long(test.each([10_000, 300_000]))(
    "makes no client stale, and lists no member as behind, with a time limit of %d ms",
    async (timeoutMs) => {
      await using cluster = await BusyCluster.open("a reducer", emptyDirectory);
      const [connections, codes] = [new Set<string>(), new Set<string>()];
      for (const member of cluster.members) {
        (await cluster.openClient([member], true)).connection.subscribe((each) => connections.add(each));
        member.metrics.subscribe(({ problems }) => problems.forEach(({ code }) => codes.add(code)));
      }
      await cluster.drive(new Load(cluster).offer(await cluster.writers("members"), 3, 60_000, { timeoutMs }));
      await cluster.drive(cluster.sleep(130_000));
      expect([[...connections], codes.has("unfit"), codes.has("memberBehind")]).toEqual([["live"], true, false]);
    },
  );

  it.each([20, 100, 500])("keeps an async apply of %d ms busy, and its calls short, under bursts", async (costMs) => {
    await using cluster = await BusyCluster.open("an async node", emptyDirectory);
    for (const { id } of cluster.members) cluster.costMs[id] = costMs;
    const load = new Load(cluster);
    while (load.now < 90_000) {
      for (const { write } of cluster.members) void load.burst(write, 500 / costMs);
      await cluster.drive(cluster.sleep(500));
    }
    const steady = load.endedBetween(60_000, 90_000);
    expect(Object.keys(outcomesOf(steady)).sort()).toEqual(["OverloadedError", "ok"]);
    expect(outcomesOf(steady)["ok"]).toBeGreaterThan((0.9 * 30_000) / costMs);
  });

  it("reorders nothing, and refuses with a time to retry and a free key", async () => {
    await using cluster = await BusyCluster.open("a reducer", emptyDirectory);
    const { write } = defined(cluster.followers[0]);
    const load = new Load(cluster);
    const keyed = (id: number) => write(id, { key: `sale ${id}`, timeoutMs: 2_000 });
    await cluster.drive(load.offer([keyed], 3, 10_000).then(() => cluster.sleep(2_000)));
    expect([...cluster.ran]).toEqual([...cluster.ran].sort((a, b) => a - b));

    const { id, error } = defined(load.calls.findLast(({ outcome }) => outcome === "OverloadedError"));
    expect(error).toBeInstanceOf(OverloadedError);
    expect(error).toMatchObject({
      scope: "member",
      message: expect.stringContaining("has refused this one; retry in"),
    });
    expect((error as OverloadedError).retryAfterMs).toBeGreaterThanOrEqual(500);
    await cluster.drive(write(9_999, { key: `sale ${id}` }));
    expect([cluster.ran.has(id), cluster.ran.has(9_999)]).toEqual([false, true]);
  });

  it("refuses from the first timeout on, and spares the writes with a longer time limit", async () => {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory);
    const { write } = cluster.leader;
    const [hasty, patient] = [new Load(cluster), new Load(cluster)];
    await cluster.drive(hasty.offer([write], 1.5, 8_000, { timeoutMs: 2_000 }));
    const firstTimeout = defined(hasty.calls.find(({ outcome }) => outcome !== "ok"));
    const firstRefusal = defined(hasty.calls.find(({ outcome }) => outcome === "OverloadedError"));
    expect(firstTimeout.error).toMatchObject({ reason: "timeout" });
    expect(firstRefusal.startedAt - firstTimeout.endedAt).toBeLessThan(100);
    expect(outcomesOf(await cluster.drive(patient.burst(write, 5 * CAPACITY)))).toEqual({ ok: 5 * CAPACITY });
  });

  it("refuses writes if their callers leave by a signal, long before their time limit", async () => {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory);
    const write = (id: number) => {
      const controller = new AbortController();
      cluster.clock.schedule(2_000, () => controller.abort());
      return cluster.leader.write(id, { signal: controller.signal });
    };
    const load = new Load(cluster);
    await cluster.drive(load.offer([write], 3, 45_000));
    expect(outcomesOf(load.endedBetween(40_000, 45_000))["ok"]).toBeGreaterThan(0.8 * 5 * CAPACITY);
  });

  long(it)("refuses the writes of a database if a signal ends them just before their time limit", async () => {
    await using cluster = await BusyCluster.open("transactions", emptyDirectory);
    const write = (id: number) => {
      const controller = new AbortController();
      cluster.clock.schedule(1_999, () => controller.abort());
      return cluster.leader.write(id, { signal: controller.signal, timeoutMs: 2_000 });
    };
    const load = new Load(cluster);
    await cluster.drive(load.offer([write], 3, 15_000));
    expect(Object.keys(outcomesOf(load.endedBetween(8_000, 15_000))).sort()).toEqual(["OverloadedError", "ok"]);
  });

  long(it)("refuses clients whose time limit is longer than a minute", async () => {
    await using cluster = await BusyCluster.open("a reducer", emptyDirectory);
    for (const { id } of cluster.members) cluster.costMs[id] = 500;
    const load = new Load(cluster);
    await cluster.drive(load.offer(await cluster.writers("clients"), 0.3, 150_000, { timeoutMs: 70_000 }));
    expect(load.calls.filter(({ error }) => isShed(error))).not.toEqual([]);
  });

  long(it)(
    "goes on refusing while the queue drains, although the writes of another member slow that down",
    async () => {
      await using cluster = await BusyCluster.open("a plain node", emptyDirectory);
      const [load, patient] = [new Load(cluster), new Load(cluster)];
      await cluster.drive(
        Promise.all([
          load.offer([defined(cluster.followers[0]).write], 2, 90_000, { timeoutMs: 3_000 }),
          patient.offer([cluster.leader.write], 0.85, 90_000, { timeoutMs: 60_000 }),
        ]),
      );
      expect(Object.keys(outcomesOf(load.endedBetween(10_000, 90_000))).sort()).toEqual(["OverloadedError", "ok"]);
    },
  );

  long(it)("lets a slow member refuse its own callers, while the others serve theirs and its clients", async () => {
    await using cluster = await BusyCluster.open("a reducer", emptyDirectory);
    const { leader } = cluster;
    const slow = defined(cluster.followers[0]);
    const clients = await cluster.writers("clients");
    cluster.costMs[slow.id] = 200;
    const [healthy, ofSlow] = [new Load(cluster), new Load(cluster)];
    await cluster.drive(
      Promise.all([healthy.loop([leader.write, ...clients], 4_000, 40_000), ofSlow.offer([slow.write], 0.05, 40_000)]),
    );
    expect(outcomesOf(healthy.calls)).toEqual({ ok: healthy.calls.length });
    expect(ofSlow.calls.filter(({ error }) => isShed(error))).not.toEqual([]);
  });

  long(it)("takes callers in a loop again after the overload, although they retry at once", async () => {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory);
    const writers = await cluster.writers("members");
    const [loop, overload] = [new Load(cluster), new Load(cluster)];
    await cluster.drive(Promise.all([loop.loop(writers, 3_000, 60_000), overload.offer(writers, 2, 20_000)]));
    expect(outcomesOf(loop.endedBetween(0, 20_000))["OverloadedError"]).toBeGreaterThan(0);
    expect(Object.keys(outcomesOf(loop.endedBetween(45_000, 60_000)))).toEqual(["ok"]);
  });

  it("takes bursts again after the overload, although they follow each other closely", async () => {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory);
    const { write } = cluster.leader;
    const [overload, bursts] = [new Load(cluster), new Load(cluster)];
    await cluster.drive(overload.offer([write], 3, 25_000));
    for (let round = 0; round < 10; round += 1)
      await cluster.drive(Promise.all([cluster.sleep(2_000), bursts.burst(write, CAPACITY)]));
    expect(cluster.shed).toBeGreaterThan(0);
    expect(outcomesOf(bursts.calls.filter(({ startedAt }) => startedAt > 30_000))).toEqual({ ok: 7 * CAPACITY });
  });

  it("refuses a batch whole, or not at all", async () => {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory);
    const { node } = cluster.leader;
    const idsOf = (batch: number) => Array.from({ length: 15 }, (_, at) => 15 * batch + at);
    const load = new Load(cluster);
    await cluster.drive(
      load.offer([(id) => node.proposeBatch(idsOf(id))], 0.2, 30_000).then(() => cluster.sleep(5_000)),
    );
    const refused = load.calls.filter(({ error }) => isShed(error));
    expect(refused.length).toBeGreaterThan(0);
    expect(refused.flatMap(({ id }) => idsOf(id)).filter((id) => cluster.ran.has(id))).toEqual([]);
  });

  it("goes on answering when commits take longer than the short queue", async () => {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory);
    const load = new Load(cluster);
    cluster.syncMs = 500;
    await cluster.drive(load.offer([cluster.leader.write], 3, 60_000));
    expect(outcomesOf(load.endedBetween(50_000, 60_000))["ok"]).toBeGreaterThan(0.5 * 10 * CAPACITY);
  });

  long(it)("changes its members, and keeps the queue short across an election", async () => {
    await using cluster = await BusyCluster.open("a reducer", emptyDirectory);
    const load = new Load(cluster);
    const offering = load.offer(await cluster.writers("members"), 3, drainedAt(3) + 15_000);
    await cluster.drive(cluster.sleep(drainedAt(3)));
    expect(cluster.listing).toEqual(["a", "b", "c"]);
    await cluster.drive(
      cluster.leader.node.changeMembership({ voters: ["a", "b", "c"], learners: ["d"], nodes: { d: "d" } }),
    );
    await cluster.drive(cluster.leader.node.transferLeadership(defined(cluster.followers[0]).id));
    await cluster.drive(offering);
    expect(Object.keys(outcomesOf(load.endedBetween(drainedAt(3), Infinity))).sort()).toEqual([
      "OverloadedError",
      "ok",
    ]);
  });

  long(it)("lets a member to which the load moves refuse once its own writes time out", async () => {
    await using cluster = await BusyCluster.open("transactions", emptyDirectory);
    await cluster.drive(new Load(cluster).offer([cluster.leader.write], 3, 20_000, { timeoutMs: 6_000 }));
    const after = new Load(cluster);
    await cluster.drive(after.offer([defined(cluster.followers[0]).write], 3, 25_000, { timeoutMs: 6_000 }));
    expect(after.calls.find(({ outcome }) => outcome !== "ok")?.outcome).toMatch(
      /^(Timeout|ProposalIndeterminate)Error$/,
    );
    expect(Object.keys(outcomesOf(after.endedBetween(17_000, 25_000))).sort()).toEqual(["OverloadedError", "ok"]);
    expect(longestMs(after.endedBetween(17_000, 25_000))).toBeLessThan(4_000);
  });

  it("lists the problem if a single burst times out in the queue", async () => {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory);
    const calls = await cluster.drive(new Load(cluster).burst(cluster.leader.write, 20 * CAPACITY));
    expect(Object.keys(outcomesOf(calls))).toEqual(["ok", "ProposalIndeterminateError"]);
    expect([cluster.listing, cluster.shed]).toEqual([[cluster.leader.id], 0]);
  });

  it("answers a refused write when its node stops", async () => {
    await using cluster = await BusyCluster.open("a plain node", emptyDirectory);
    const { write, node } = cluster.leader;
    const load = new Load(cluster);
    await cluster.drive(load.offer([write], 3, 20_000));
    const [last] = await cluster.drive(Promise.all([load.call(write), node.stop()]));
    expect(isShed(last.error)).toBe(true);
  });
});

describe("the repeats of a client", () => {
  it("are never refused, and a member runs each transaction once however often it comes", async () => {
    await using cluster = await BusyCluster.open("transactions", emptyDirectory);
    const { leader } = cluster;
    const write = await cluster.connect([leader]);
    const load = new Load(cluster);
    const entriesBefore = leader.metrics.value.lastLog.index;
    await cluster.drive(load.offer([write], 3, 20_000).then(() => cluster.sleep(10_000)));
    const refused = load.calls.filter(({ outcome }) => outcome === "OverloadedError");
    expect(
      load.calls.filter(({ outcome, startedAt, endedAt }) => outcome === "ok" && endedAt - startedAt > 4_000),
    ).not.toEqual([]);
    expect(refused.length).toBeGreaterThan(0);
    expect(cluster.shed).toBe(refused.length);
    expect(leader.metrics.value.lastLog.index - entriesBefore).toBeLessThan(1.1 * cluster.ran.size);
  });
});
