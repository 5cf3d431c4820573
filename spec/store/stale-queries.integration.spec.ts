import { ConfigError, DivergedError, OutdatedError, StoppedError, TimeoutError } from "../../lib/index.js";
import { MemoryDisk } from "../../lib/node/storage/memory.js";
import type { QueryCall } from "../../lib/remote/member/protocol.js";
import { needsRead } from "../../lib/remote/member/query-batch.js";
import type { Querying, UnknownQueries } from "../../lib/store/queries/interface.js";
import { outcomeOf } from "../support/memory-cluster.js";
import { type Program, RolloutCluster } from "../support/rollout-cluster.js";

const STALE = { consistency: "stale" } as const;
const SUM: Program = {
  initial: 0,
  reducer: (sum: number, by: number) => sum + by,
  queries: { sum: ({ state }: { state: number }) => state },
};
const migrating = (up: (sum: number) => number): Program => ({
  ...SUM,
  version: 1,
  migrations: { 1: { up, before: SUM.reducer } },
});

let cluster: RolloutCluster;
const sumOn = (id: string, options: object = STALE) =>
  (cluster.store(id) as Querying<UnknownQueries>).query("sum", undefined, options);

afterEach(() => jest.restoreAllMocks());

describe("a stale query on a member", () => {
  beforeEach(async () => {
    cluster = await RolloutCluster.started(SUM);
    await cluster.lead("a");
    await cluster.run(cluster.store("c").dispatch(1));
  });

  it("sees the member's own action, and needs no leader, unlike the default", async () => {
    cluster.network.isolate("c");
    expect(await sumOn("c")).toBe(1);
    await cluster.run(cluster.store("a").dispatch(1));
    await cluster.until(() => cluster.store("c").metrics.value.leaderId === null);
    expect([await sumOn("a"), await sumOn("c")]).toEqual([2, 1]);
    await expect(cluster.run(sumOn("c", { timeoutMs: 500 }))).rejects.toThrow(TimeoutError);
  });

  it("becomes linearizable if the state may be older than maxStalenessMs", async () => {
    const bounded = { ...STALE, maxStalenessMs: 1_000, timeoutMs: 500 };
    expect(await cluster.run(sumOn("c", bounded))).toBe(1);
    cluster.network.isolate("c");
    expect(await sumOn("c", bounded)).toBe(1);
    await cluster.clock.advance(1_100);
    await expect(cluster.run(sumOn("c", bounded))).rejects.toThrow(TimeoutError);
  });

  it.each([
    ["quick", 0, 300],
    ["slow", 1, 2],
  ])("lets the event loop run during a loop of %s ones", async (_, ms, most) => {
    const turn = outcomeOf(new Promise((resolve) => setImmediate(resolve)));
    let count = 0;
    for (; turn.state === "pending" && count <= most; count += 1) {
      await sumOn("c");
      cluster.clock.block(ms);
    }
    expect([turn.state, count > 1]).toEqual(["resolved", true]);
  });

  it("rejects with the reason of its signal, and once the store has stopped", async () => {
    await expect(sumOn("c", { ...STALE, signal: AbortSignal.abort("no need") })).rejects.toBe("no need");
    await cluster.run(cluster.store("c").stop());
    await expect(sumOn("c")).rejects.toThrow(StoppedError);
  });

  it.each([{ timeoutMs: 0 }, { maxStalenessMs: "1" }, { maxAge: 1 }])("refuses the option %j", async (option) => {
    await expect(sumOn("c", { ...STALE, ...option })).rejects.toThrow(ConfigError);
  });

  it("is refused by a member whose program is outdated", async () => {
    await cluster.rollOut(migrating((sum) => 10 * sum));
    await cluster.settle();
    expect(await sumOn("c")).toBe(10);
    await cluster.start("c", SUM);
    await expect(sumOn("c")).rejects.toThrow(OutdatedError);
  });

  it("fails like a read while the member's migration throws", async () => {
    await cluster.start(
      "c",
      migrating((sum) => (sum > 1 ? (JSON.parse("{") as number) : sum)),
    );
    await cluster.run(cluster.store("a").dispatch(1));
    await cluster.clock.advance(200);
    const expected: unknown = await cluster
      .store("c")
      .read(STALE)
      .catch((error: unknown) => error);
    await expect(sumOn("c")).rejects.toEqual(expected);
  });
});

it("an outvoted member refuses a stale query with `strict`", async () => {
  const strict = { ...SUM, node: { compare: { strict: true } } };
  cluster = await RolloutCluster.started(strict, { c: { ...strict, reducer: (sum: number) => sum + 2 } });
  await cluster.dispatch(1);
  await cluster.settle();
  await expect(sumOn("c")).rejects.toThrow(DivergedError);
});

describe("a stale query on a member that has started empty", () => {
  beforeEach(async () => {
    cluster = await RolloutCluster.started(SUM);
    await cluster.lead("a");
    await cluster.run(cluster.store("a").dispatch(1));
    await cluster.clock.advance(200);
  });

  /** Empties c, and lets it hear of the leader, but gives it no entries. */
  async function replaceSlowly(): Promise<void> {
    await cluster.stop("c");
    cluster.disks.set("c", new MemoryDisk());
    const { metrics } = await cluster.start("c", SUM);
    cluster.network.intercept((_, to, { type }) =>
      to === "c" && ["append", "installSnapshot"].includes(type) ? "drop" : "deliver",
    );
    await cluster.until(() => metrics.value.leaderId === "a");
    expect(cluster.store("c").state.value).toBe(0);
  }

  it("waits until the member has caught up, also for a client", async () => {
    await replaceSlowly();
    const clientNeedsRead = () => needsRead({ minIndex: 0 } as QueryCall, cluster.store("c").served);
    const answer = sumOn("c");
    await cluster.clock.advance(200);
    expect(clientNeedsRead()).toBe(true);
    cluster.network.intercept(null);
    expect([await cluster.run(answer), clientNeedsRead()]).toEqual([1, false]);
  });

  it("is answered at once if the member has lost its leader", async () => {
    await replaceSlowly();
    cluster.network.isolate("c");
    await cluster.until(() => cluster.store("c").metrics.value.leaderId === null);
    expect(await cluster.run(sumOn("c"))).toBe(0);
  });

  it("is answered by a learner that is cut off, although it still names its leader", async () => {
    const { metrics } = await cluster.start("d", { ...SUM, node: { peers: undefined } });
    await cluster.run(cluster.store("a").node.changeMembership({ add: { d: { address: "d", autoPromote: false } } }));
    await cluster.clock.advance(500);
    cluster.network.isolate("d");
    await cluster.clock.advance(1);
    expect([metrics.value.leaderId, await cluster.run(sumOn("d"))]).toEqual(["a", 1]);
  });

  it("is answered in an outage by a permanent learner that has caught up, and has never read", async () => {
    await cluster.start("d", { ...SUM, node: { peers: undefined } });
    await cluster.run(cluster.store("a").node.changeMembership({ add: { d: { address: "d", autoPromote: false } } }));
    await cluster.clock.advance(500);
    for (const id of ["b", "c"]) await cluster.stop(id);
    await cluster.clock.advance(4_000);
    expect(needsRead({ minIndex: 0 } as QueryCall, cluster.store("d").served)).toBe(false);
    expect(await cluster.run(sumOn("d"))).toBe(1);
  });

  it("differs from a stale read, which does not wait", async () => {
    await replaceSlowly();
    expect(await cluster.run(cluster.store("c").read(STALE))).toBe(0);
  });

  it.each(["a founder", "a replaced member"])("needs no message on %s that has caught up", async (kind) => {
    if (kind !== "a founder") await cluster.replace("c", SUM);
    await cluster.clock.advance(200);
    cluster.network.intercept(() => "drop");
    expect(await cluster.run(sumOn("c"))).toBe(1);
  });
});
