import { ConfigError, type ReducerContext } from "rxraft";
import { TIMER_BYTES } from "../../../lib/store/context.js";
import { long } from "../../support/long.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";

type Action = readonly [type: "plan" | "charge" | "will", amount: number, name?: string];

function reducer(charges: readonly number[], [type, amount, name = ""]: Action, context: ReducerContext<Action>) {
  if (type === "plan") context.at(name, context.now + 60_000, ["charge", amount]);
  if (type === "will") context.whenGone(name, ["charge", amount]);
  return type === "charge" ? [...charges, amount] : charges;
}

const DOLLARS = { reducer, initial: [], context: true } as unknown as Program;
const inCents = (timers?: (action: Action, name: string) => unknown): Program => ({
  ...DOLLARS,
  version: 1,
  versionOf: () => 0,
  migrations: {
    1: { before: reducer, up: (all: number[]) => all.map((each) => 100 * each), ...(timers && { timers }) },
  },
});
const toCents = ([type, amount]: Action, name: string) => (name === "obsolete" ? null : [type, 100 * amount]);

async function withTimers(ids?: string[]): Promise<RolloutCluster> {
  const cluster = await RolloutCluster.started(DOLLARS, {}, ids);
  await cluster.dispatch(["charge", 1], ["plan", 5, "first"], ["plan", 6, "obsolete"], ["plan", 7, "last"]);
  return cluster;
}

const isMigrated = (cluster: RolloutCluster) => () => cluster.eventsOf("StateMigrated").length >= cluster.ids.length;

afterEach(() => jest.restoreAllMocks());

describe("the timers that wait during a migration", () => {
  it("are rewritten or dropped on all members, also in a replay", async () => {
    const cluster = await withTimers();
    await cluster.rollOut(inCents(toCents));
    await cluster.until(isMigrated(cluster));
    await cluster.rollOut(inCents(toCents), ["b"]);
    await cluster.settle(65_000);
    expect(cluster.states).toEqual(cluster.ids.map(() => [100, 500, 700]));
    expect(cluster.warnings).toEqual([]);
  });

  it("include wills, which stay wills", async () => {
    const cluster = await RolloutCluster.started(DOLLARS, {}, ["a"]);
    await cluster.dispatch(["will", 3, "gone"]);
    cluster.crash("a");
    await cluster.start("a", inCents(toCents));
    await cluster.until(isMigrated(cluster));
    expect(cluster.states).toEqual([[]]);
    await cluster.settle(15_000);
    expect(cluster.states).toEqual([[300]]);
  });

  it("fail a migration without `timers` as soon as the leader has it, and run once it has them", async () => {
    const cluster = await withTimers();
    await cluster.rollOut(inCents(), ["a"]);
    await cluster.lead("a");
    await cluster.settle();
    expect(cluster.eventsOf("MigrationFailed")).toMatchObject([
      { nodeId: "a", version: 1, message: expect.stringContaining("`timers: (action) => action`") },
    ]);
    await cluster.rollOut(inCents(), ["b", "c"]);
    await cluster.settle();
    expect(cluster.eventsOf("StateMigrated")).toEqual([]);
    await cluster.rollOut(inCents(toCents));
    await cluster.until(isMigrated(cluster));
    await cluster.settle(65_000);
    expect(cluster.states).toEqual(cluster.ids.map(() => [100, 500, 700]));
  });

  it("fail the migration if only a follower lacks `timers`, and let the members go back", async () => {
    const cluster = await withTimers();
    await cluster.rollOut(inCents(toCents), ["a", "b"]);
    await cluster.lead("a");
    await cluster.rollOut(inCents(), ["c"]);
    await cluster.settle();
    expect(cluster.eventsOf("MigrationFailed")).toMatchObject([
      { reason: "threw", message: expect.stringContaining("migrations.1.timers") },
    ]);
    await cluster.rollOut(DOLLARS);
    await cluster.settle(65_000);
    expect(cluster.states).toEqual(cluster.ids.map(() => [1, 5, 6, 7]));
  });

  it("need no `timers` once all have fired, and adding it later changes no replay", async () => {
    const cluster = await withTimers();
    await cluster.settle(65_000);
    await cluster.rollOut(inCents());
    await cluster.until(isMigrated(cluster));
    await cluster.rollOut(inCents(toCents), ["b"]);
    expect([cluster.states, cluster.warnings]).toEqual([cluster.ids.map(() => [100, 500, 600, 700]), []]);
  });

  it("cause no warning if `timers` keeps them", async () => {
    const cluster = await withTimers(["a"]);
    await cluster.rollOut(inCents((action) => action));
    await cluster.until(isMigrated(cluster));
    await cluster.settle(65_000);
    expect([cluster.states, cluster.warnings]).toEqual([[[100, 5, 6, 7]], []]);
  });

  it.each([
    ["returns undefined", () => undefined, "has returned undefined"],
    ["is async", async () => null, "returned a promise"],
    ["needs too much room", () => "x".repeat(5_000), "no room"],
  ])("fail the migration if `timers` %s", async (_, timers, text) => {
    const cluster = await withTimers(["a"]);
    jest.replaceProperty(TIMER_BYTES, "all", 10_000);
    await cluster.rollOut(inCents(timers));
    await cluster.settle();
    expect(cluster.eventsOf("MigrationFailed")).toMatchObject([
      { reason: "threw", message: expect.stringContaining("migrations.1.timers has failed") },
    ]);
    expect(cluster.warnings).toContainEqual(expect.stringContaining(text));
    expect(cluster.eventsOf("StateMigrated")).toEqual([]);
  });

  it("fail the migration if the members rewrite them differently", async () => {
    const cluster = await withTimers();
    await cluster.rollOut(inCents(toCents), ["a", "b"]);
    await cluster.rollOut(
      inCents((action) => action),
      ["c"],
    );
    await cluster.settle();
    expect(cluster.eventsOf("MigrationFailed")).toMatchObject([
      { reason: "differs", message: expect.stringContaining("timers") },
    ]);
  });

  it("need their function in a replay, and nothing but a function", async () => {
    const cluster = await withTimers(["a"]);
    await expect(cluster.start("a", inCents(7 as never))).rejects.toThrow(ConfigError);
    await cluster.rollOut(inCents(toCents));
    await cluster.until(isMigrated(cluster));
    await expect(cluster.start("a", inCents())).rejects.toThrow("migrations.1.timers");
  });
});

describe("a trial that waits for a lost answer", () => {
  long(it)(
    "holds actions back, but takes no lock and fires no will, even behind a follower's full window",
    async () => {
      const cluster = await RolloutCluster.started(DOLLARS);
      const program = inCents((action) => action);
      await cluster.dispatch(["charge", 1]);
      await cluster.rollOut(program, ["a", "b"]);
      await cluster.lead("a");
      const holders = [cluster.store("a"), cluster.store("b")];
      const locks = await cluster.run(Promise.all(holders.map((store) => store.lock(store.node.id, { ttlMs: 2_000 }))));
      await cluster.run(Promise.all(holders.map((store) => store.dispatch(["will", 9, store.node.id]))));
      let hasBegun = false;
      let isSilent = true;
      cluster.network.intercept((_from, to, message) =>
        isSilent &&
        to === "c" &&
        message.type === "forwardRequest" &&
        Buffer.from(message.payload).includes("trial\x01")
          ? ((hasBegun = true), "drop")
          : "deliver",
      );
      await cluster.start("c", program);
      await cluster.until(() => hasBegun);
      const actions = [];
      for (let n = 0; n < 300; n += 1) {
        actions.push(cluster.store("b").dispatch(["charge", 0], { timeoutMs: 30_000 }));
        await cluster.clock.advance(1);
      }
      await cluster.settle(9_000);
      expect(cluster.states[0]).toEqual([100]);
      await cluster.run(Promise.all(actions));
      isSilent = false;
      await cluster.until(isMigrated(cluster), 200_000);
      expect(locks.map(({ held }) => held)).toEqual([true, true]);
      expect(cluster.eventsOf("ClientsGone")).toEqual([]);
    },
  );
});
