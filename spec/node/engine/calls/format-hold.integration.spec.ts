import { FORMAT, MIN_FORMAT, versionsOf } from "../../../../lib/core/versions.js";
import { msgpackCodec, NotLeaderError, sessionCodec, TimeoutError } from "../../../../lib/index.js";
import { MemoryDisk, MemoryStorage } from "../../../../lib/node/storage/memory.js";
import { decodeConfiguration } from "../../../../lib/core/configuration.js";
import { earlierDisks, earlierMembers } from "../../../support/earlier-members.js";
import { longButFirst } from "../../../support/long.js";
import { MemoryCluster, outcomeOf } from "../../../support/memory-cluster.js";
import { type Program, RolloutCluster } from "../../../support/rollout-cluster.js";
import { SEED } from "../../../support/seed.js";
import { numbers } from "../../storage/children/random.js";

afterEach(() => jest.restoreAllMocks());

describe("a node in a cluster whose member c has not reported the format", () => {
  let cluster: MemoryCluster;
  let earlier: Set<string>;

  beforeEach(async () => {
    cluster = new MemoryCluster();
    for (const [id, disk] of earlierDisks(cluster.ids, 0, [], ":1")) cluster.disks.set(id, disk);
    earlier = earlierMembers(cluster.network, "c");
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    await lead("a");
  });
  afterEach(() => cluster.stop());

  async function during<T>(call: Promise<T>): Promise<T> {
    const outcome = outcomeOf(call);
    await cluster.until(() => outcome.state !== "pending");
    return call;
  }

  async function lead(id: string): Promise<void> {
    const leader = await cluster.leader();
    await cluster.advance(200);
    if (leader.id !== id) await during(leader.node.transferLeadership(id));
    await cluster.leader([id]);
    await cluster.advance(1_000);
  }

  const problemsOf = (id: string) => cluster.node(id).metrics.value.problems.map(({ message }) => message);

  it.each(["a", "b"])("lets a proposal of %s time out without effect, and names c", async (id) => {
    const { lastLog } = cluster.node("a").metrics.value;
    const held = during(cluster.node(id).propose("early", { timeoutMs: 1_000 }));
    await expect(held).rejects.toThrow(TimeoutError);
    await expect(held).rejects.toThrow(`format ${MIN_FORMAT} of rxraft on every member, but c did not report it`);
    expect(cluster.node("a").metrics.value.lastLog).toEqual(lastLog);
  });

  it("forwards nothing to c if c leads, and names it", async () => {
    await lead("c");
    await expect(during(cluster.node("a").propose("early"))).rejects.toThrow("the leader c does not answer");
    await cluster.advance(5_000);
    expect(problemsOf("a")).toEqual(["a takes no writes, because it waits for c to run this release of rxraft."]);
    expect(cluster.eventsOf("a", "ProposalForwarded")).toEqual([]);
  });

  it("raises the format by itself once c reports it, and then logs the waiting proposals in their order", async () => {
    const commands = ["one", "two", "three"];
    const held: Promise<{ index: number }>[] = [];
    for (const command of commands) {
      held.push(cluster.node("b").propose(command, { timeoutMs: 20_000 }));
      await cluster.advance(2_000);
    }
    expect(problemsOf("b")).toEqual([expect.stringContaining("waits for c")]);
    earlier.delete("c");
    const indexes = (await during(Promise.all(held))).map(({ index }) => index);
    expect(indexes).toEqual([indexes[0], (indexes[0] ?? 0) + 1, (indexes[0] ?? 0) + 2]);
    expect(cluster.node("b").metrics.value.versions.agreed.format).toBe(MIN_FORMAT);
    expect(cluster.ids.flatMap(problemsOf)).toEqual([]);
  });

  it("still answers reads, and takes writes once c is removed", async () => {
    cluster.crash("c");
    await during(cluster.node("b").read(""));
    await during(cluster.node("b").changeMembership({ remove: ["c"] }));
    expect((await during(cluster.node("b").propose("late"))).value).toBe(1);
  });

  it("refuses a proposal at once while it has no leader", async () => {
    cluster.network.isolate("b");
    await cluster.until(() => cluster.node("b").metrics.value.leaderId === null);
    await expect(cluster.node("b").propose("early")).rejects.toThrow(NotLeaderError);
  });

  it("ends a waiting proposal when its signal aborts", async () => {
    const controller = new AbortController();
    const held = cluster.node("a").propose("early", { signal: controller.signal });
    await cluster.advance(100);
    controller.abort(new RangeError("gone"));
    await expect(held).rejects.toThrow(RangeError);
    earlier.delete("c");
    expect((await during(cluster.node("a").propose("late"))).value).toBe(1);
  });
});

it("lets a new cluster wait for the versions of every founder, so that it begins with the newest format", async () => {
  const cluster = new MemoryCluster({ isFounded: false });
  const unheard = earlierMembers(cluster.network, "c");
  for (const id of cluster.ids) await cluster.start(id);
  await cluster.advance(5_000);
  expect(cluster.eventsOf("a", "ClusterBootstrapped")).toEqual([]);
  expect(cluster.eventsOf("a", "FoundingDelayed").at(-1)).toMatchObject({ silent: ["c"] });
  unheard.clear();
  await cluster.leader();
  expect(cluster.node("a").metrics.value.versions.agreed.format).toBe(FORMAT);
  await cluster.stop();
});

it("refuses the held proposals of an empty node that loses its leader before it has joined", async () => {
  const cluster = new MemoryCluster();
  for (const id of ["a", "b"]) await cluster.start(id);
  await cluster.leader(["a", "b"]);
  cluster.disks.set("c", new MemoryDisk({ clock: cluster.clock, incarnation: 3 }));
  cluster.network.intercept((_from, to, message) =>
    to === "c" && message.type === "append" && message.entries.length > 0 ? "drop" : "deliver",
  );
  const { node } = await cluster.start("c");
  await cluster.until(() => node.metrics.value.leaderId !== null);
  const held = outcomeOf(node.propose("x", { timeoutMs: 60_000 }));
  await cluster.settle();
  expect(held.state).toBe("pending");
  cluster.network.isolate("c");
  await cluster.advance(10_000);
  expect(held).toMatchObject({ state: "rejected", error: expect.any(NotLeaderError) });
  await cluster.stop();
});

describe("the stores of a cluster with an earlier member", () => {
  const COUNTER: Program = { initial: 0, reducer: (count: number) => count + 1 };
  const MIGRATING: Program = {
    ...COUNTER,
    version: 1,
    migrations: { 1: { before: COUNTER.reducer, up: (count: number) => count + 100, initial: 0 } },
  };

  longButFirst(it.each)(Array.from({ length: 20 }, (_, at) => SEED + at))(
    "log no command before the format, whatever they do, and lose no acknowledged action (seed %i)",
    async (seed) => {
      const random = numbers(seed);
      const program = seed % 2 === 0 ? COUNTER : MIGRATING;
      const cluster = new RolloutCluster();
      const old = sessionCodec(msgpackCodec()).encode({ type: "plain", command: "old" });
      for (const [id, disk] of earlierDisks(cluster.ids, 0, [old, old])) cluster.disks.set(id, disk);
      const earlier = earlierMembers(cluster.network, "c");
      for (const id of cluster.ids) await cluster.start(id, program);
      const calls: Promise<unknown>[] = [];
      const dispatches: Promise<unknown>[] = [];
      const steps = [
        (id: string) => dispatches.push(cluster.store(id).dispatch("new", { timeoutMs: 1 + random(8_000) })),
        (id: string) => dispatches.push(cluster.store(id).dispatch("new", { key: `${dispatches.length}` })),
        (id: string) => calls.push(cluster.store(id).tryLock("job")),
        (id: string) => calls.push(cluster.store(id).node.transferLeadership(cluster.ids[random(3)] ?? id)),
        (id: string) => cluster.start(id, program),
      ];
      for (let step = 0; step < 25; step++) {
        await steps[random(steps.length)]?.(cluster.ids[random(3)] ?? "a");
        void Promise.allSettled([...calls, ...dispatches]);
        await cluster.clock.advance(random(600));
      }
      earlier.delete("c");
      const outcomes = await cluster.run(Promise.allSettled(dispatches));
      await cluster.settle();
      await cluster.dispatch("last");
      await cluster.settle();

      const acknowledged = outcomes.filter(({ status }) => status === "fulfilled").length;
      const least = 2 + (program === MIGRATING ? 100 : 0) + acknowledged + 1;
      expect(new Set(cluster.states).size).toBe(1);
      expect(cluster.states[0]).toBeGreaterThanOrEqual(least);
      await cluster.stopAndCollect();
      const storage = new MemoryStorage(cluster.disks.get("a"));
      const { lastLog } = await storage.open({ clusterId: "rxraft", nodeId: "a" });
      const log = await storage.read(1, lastLog.index, Infinity);
      const raisedAt = log.findIndex(
        ({ kind, payload }) =>
          kind === "configuration" && versionsOf(decodeConfiguration(payload)).format >= MIN_FORMAT,
      );
      expect(log.slice(0, raisedAt).filter(({ kind }) => kind === "command")).toHaveLength(2);
    },
  );
});
