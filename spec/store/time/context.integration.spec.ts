import { firstValueFrom, take, toArray } from "rxjs";
import { ActionRefusedError, ConfigError, type ReducerContext, TimeoutError } from "../../../lib/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";
import { StoreCluster } from "../../support/store-cluster.js";
import { HOUR_MS, started, timer } from "./support.js";
import { catchWarnings } from "../../support/warnings.js";
import { bugWith } from "../../support/bugs.js";

describe("the context of a reducer", () => {
  test("is passed only with `context: true`, so that `Math.max` stays a reducer", async () => {
    await using cluster = await openTestStores({ reducer: Math.max, initial: 0 });
    await cluster.member("a").dispatch(7);
    expect(await cluster.member("b").read()).toBe(7);
    await expect(openTestStores({ reducer: Math.max, initial: 0, context: 1 as never })).rejects.toThrow(ConfigError);
  });

  test("names the user and the client, and no user for a role or a member", async () => {
    const { cluster, connect, dispatch, notesOf } = await started();
    const [ann, other] = [await connect({ grant: { user: 7, allow: true } }), await connect()];
    for (const sender of [ann, other, cluster.member("a"), ann]) await dispatch(sender, { note: "" });
    await cluster.clock.advance(200);
    expect(notesOf("b").map(({ user }) => user)).toEqual(["7", "", "", "7"]);
    const clients = notesOf("b").map(({ client }) => client);
    expect([new Set(clients).size, clients[3], Math.min(...clients) > 0]).toEqual([3, clients[0], true]);
  });

  test("has random numbers that differ from each other, but not between members or in a replay", async () => {
    const reducer = (drawn: number[], count: number, { random }: ReducerContext) => [
      ...drawn,
      ...Array.from({ length: count }, random),
    ];
    await using cluster = await openTestStores({
      reducer,
      initial: [],
      context: true,
      node: { compare: { strict: true } },
    });
    for (const id of ["a", "b", "a"]) await cluster.member(id).dispatch(1_000);
    const drawn = await cluster.member("c").read();
    expect(await (await cluster.restart("a")).read()).toEqual(drawn);
    expect(new Set(drawn).size).toBe(3_000);
    const tenths = Array.from({ length: 10 }, (_, i) => drawn.filter((each) => Math.floor(10 * each) === i).length);
    expect([tenths.reduce((a, b) => a + b), Math.min(...tenths) > 200]).toEqual([3_000, true]);
  });

  test("reaches the `before` of a migration, also in a replay", async () => {
    const before = (times: number[], _: null, { now }: ReducerContext) => [...times, now];
    await using cluster = await openTestStores({ reducer: before, initial: [], context: true });
    await cluster.member("a").dispatch(null);
    const times = await cluster.member("a").read();
    const upgraded = await cluster.restart("a", {
      context: true,
      reducer: (state: { times: number[] }) => state,
      initial: { times: [] },
      version: 1,
      migrations: { 1: { before, up: (old: number[]) => ({ times: old }) } },
    });
    expect([await upgraded.read(), defined(times[0]) > 1e12]).toEqual([{ times }, true]);
  });

  test("gives an action from before the option the time 0, and the user of its session", async () => {
    const cluster = await StoreCluster.started();
    const { store } = await cluster.connect({ hasState: false, grant: { user: "ann", allow: true } });
    await cluster.run(store.dispatch("old"));
    await cluster.clock.advance(500);
    const seen: unknown[] = [];
    const reducer = (words: string[], word: string, { now, user }: ReducerContext) => {
      seen.push([now, user]);
      return [...words, word];
    };
    cluster.crash("a");
    await cluster.start("a", { reducer, context: true } as never);
    await cluster.until(() => seen.length > 0);
    expect(seen).toEqual([[0, "ann"]]);
  });

  test("refuses its functions once the reducer has returned", async () => {
    let kept: ReducerContext | undefined;
    await using cluster = await openTestStores({
      reducer: (n: number, _: null, all) => ((kept = all), n),
      initial: 0,
      context: true,
    });
    await cluster.member("a").dispatch(null);
    expect(() => kept?.at("late", 0, null)).toThrow("at() works only while the reducer runs");
  });

  test.each<[string, (context: ReducerContext) => void]>([
    ["needs a time in ms", ({ at }) => at("name", new Date() as never, 1)],
    ["needs a time in ms", ({ at }) => at("name", NaN, 1)],
    ["needs a text as the name", ({ whenGone }) => whenGone(7 as never, 1)],
    ["needs a text as the name", ({ cancel }) => cancel(undefined as never)],
    ["needs an action", ({ at }) => at("name", 0, undefined)],
    ["Map", ({ at }) => at("name", 0, new Map())],
  ])("refuses an action whose call %s", async (message, call) => {
    using _warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    await using cluster = await openTestStores({
      reducer: (n: number, _: null, all) => (call(all), n),
      initial: 0,
      context: true,
    });
    const dispatching = cluster.member("a").dispatch(null);
    await expect(dispatching).rejects.toThrow(ActionRefusedError);
    await expect(dispatching).rejects.toMatchObject(bugWith(message));
  });
});

describe("`now`", () => {
  test.each([8, -8])("stays right if one clock is %d hours ahead, whether or not it is the leader's", async (hours) => {
    const { cluster, dispatch, notesOf, events } = await started();
    const wrong = await cluster.leader();
    const errors: number[] = [];
    const dispatchOnAll = async (): Promise<void> => {
      for (const id of cluster.ids) {
        await cluster.clock.advance(1_500);
        const sentAt = cluster.clock.wallTime();
        await dispatch(cluster.member(id), { note: id });
        errors.push(Math.abs(defined(notesOf(id).at(-1)).now - sentAt));
      }
    };
    wrong.clock.wallOffsetMs = hours * HOUR_MS;
    await dispatchOnAll();
    await cluster.run(wrong.store.node.transferLeadership());
    await dispatchOnAll();
    expect(Math.max(...errors)).toBeLessThan(20);
    wrong.clock.wallOffsetMs = 0;
    await cluster.clock.advance(1_500);
    expect(events.filter(({ type }) => type === "ClockDiffers")).toMatchObject([
      { nodeId: wrong.id, aheadMs: hours * HOUR_MS },
      { nodeId: wrong.id, aheadMs: 0 },
    ]);
  });

  test.each([8, -8])("stays right if one clock is %d hours ahead while the leader dies", async (hours) => {
    const { cluster, dispatch, notesOf } = await started();
    const [leader, wrong] = [await cluster.leader(), await cluster.follower()];
    wrong.clock.wallOffsetMs = hours * HOUR_MS;
    await cluster.clock.advance(2_000);
    cluster.crash(leader.id);
    await cluster.clock.advance(30_000);
    const sentAt = cluster.clock.wallTime();
    await dispatch(wrong, { note: "" });
    expect(Math.abs(defined(notesOf(wrong.id)[0]).now - sentAt)).toBeLessThan(20);
  });

  test.each([0, 300, 600, 900])("is right soon after all machines wake up, %d ms into a poll", async (phaseMs) => {
    const { cluster, dispatch, notesOf } = await started();
    const follower = await cluster.follower();
    await dispatch(follower, { note: "before" });
    await cluster.clock.advance(phaseMs);
    for (const id of cluster.ids) cluster.member(id).clock.wallOffsetMs = HOUR_MS; // timers have stood still
    await cluster.clock.advance(200);
    const sentAt = follower.clock.wallTime();
    await dispatch(follower, { note: "after" });
    expect(Math.abs(defined(notesOf(follower.id)[1]).now - sentAt)).toBeLessThan(20);
  });

  test("never falls, and runs at half speed until the clocks have caught up", async () => {
    const { cluster, dispatch, notesOf } = await started();
    const setClocks = async (ms: number): Promise<void> => {
      for (const id of cluster.ids) cluster.member(id).clock.wallOffsetMs = ms;
      await cluster.clock.advance(2_500);
    };
    const aheadMs = async (): Promise<number> => {
      const sentAt = cluster.clock.wallTime();
      await dispatch(cluster.member("a"), { note: "" });
      return defined(notesOf("a").at(-1)).now - sentAt;
    };
    await setClocks(20_000);
    expect(await aheadMs()).toBeCloseTo(20_000, -2);
    await setClocks(0);
    const first = await aheadMs();
    await cluster.clock.advance(10_000);
    expect([first > 17_000, Math.round((first - (await aheadMs())) / 100)]).toEqual([true, 50]);
    await cluster.clock.advance(30_000);
    expect(await aheadMs()).toBeCloseTo(0, -2);
  });

  test.each(["follower", "leader"])("fires no timer early that a restarted %s sets at half speed", async (role) => {
    const { cluster, dispatch, textsOf } = await started();
    const setClocks = async (ms: number): Promise<void> => {
      for (const id of cluster.ids) cluster.member(id).clock.wallOffsetMs = ms;
      await cluster.clock.advance(2_500);
    };
    await setClocks(HOUR_MS);
    await dispatch(cluster.member("a"), timer("far", HOUR_MS));
    await setClocks(0);
    await cluster.clock.advance(20_000);
    const { id } = await cluster.follower();
    cluster.crash(id);
    const member = await cluster.start(id);
    await cluster.run(member.store.read());
    if (role === "leader") await cluster.run((await cluster.leader()).store.node.transferLeadership(id));
    await dispatch(member, timer("near", 4_000));
    await cluster.clock.advance(7_500);
    expect(textsOf(id)).toEqual([]);
    await cluster.clock.advance(1_000);
    expect(textsOf(id)).toEqual(["near"]);
  });

  test("is stamped on a proposal that had to wait for it, and hidden from `committed()`", async () => {
    const { cluster, notesOf } = await started();
    const { id } = await cluster.follower();
    cluster.crash(id);
    const { node } = (await cluster.start(id)).store;
    const command = { type: "plain", command: { note: "early" } };
    const { index } = await cluster.run(node.propose(command as never));
    expect(cluster.clock.wallTime() - defined(notesOf(id)[0]).now).toBeLessThan(20);
    const entries = await cluster.run(firstValueFrom(node.committed({ from: index }).pipe(take(1), toArray())));
    expect(entries.map((entry) => entry.command)).toEqual([command]);
  });

  test("makes a dispatch say why it has timed out, if the time is not known", async () => {
    const { cluster } = await started();
    for (const id of cluster.ids) cluster.crash(id);
    const { store } = await cluster.start("a");
    const dispatching = cluster.run(store.dispatch({} as never, { timeoutMs: 2_000 }));
    await expect(dispatching).rejects.toThrow(TimeoutError);
    await expect(dispatching).rejects.toThrow("no leader");
  });

  test("travels in no new kind of message, and in none at all without `context`", async () => {
    const kindsIn = async (cluster: StoreCluster): Promise<string[]> => {
      const kinds = new Set<string>();
      await cluster.clock.advance(5_000);
      cluster.network.intercept((_from, _to, message) => {
        if (message.type.startsWith("forward"))
          kinds.add(`${message.type} ${"operation" in message && message.operation}`);
        return "deliver";
      });
      await cluster.clock.advance(5_000);
      return [...kinds];
    };
    expect(await kindsIn((await started()).cluster)).toEqual(["forwardRequest admin"]);
    expect(await kindsIn(await StoreCluster.started())).toEqual([]);
  });
});
