import { ConfigError, DivergedError, OutdatedError, StoppedError, TimeoutError } from "../../lib/index.js";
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
