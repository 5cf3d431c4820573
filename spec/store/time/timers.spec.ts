import { ActionRefusedError, type ReducerContext } from "../../../lib/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { HOUR_MS, type Script, scripted, started, timer } from "./support.js";
import { catchWarnings } from "../../support/warnings.js";

describe("a timer", () => {
  test("fires once, at its time, alike on all members, and for no user or client", async () => {
    const { cluster, connect, dispatch, notesOf } = await started();
    await dispatch(await connect({ grant: { user: "ann", allow: true } }), { note: "set", ...timer("ring", 5_000) });
    await cluster.clock.advance(4_900);
    expect(notesOf("a")).toHaveLength(1);
    await cluster.clock.advance(5_000);
    const [set, ...fired] = notesOf("a");
    expect(fired).toEqual([{ text: "ring", now: expect.any(Number), user: "", client: 0 }]);
    expect(defined(fired[0]).now - defined(set).now - 5_000).toBeGreaterThanOrEqual(0);
    expect(defined(fired[0]).now - defined(set).now - 5_000).toBeLessThan(5);
    expect([notesOf("b"), notesOf("c")]).toEqual([notesOf("a"), notesOf("a")]);
  });

  test("is replaced or cancelled by its name, but not by an action that is refused", async () => {
    const { cluster, dispatch, textsOf } = await started();
    const member = cluster.member("a");
    for (const name of ["kept", "replaced", "cancelled"]) await dispatch(member, timer(name, 1_000));
    await dispatch(member, { cancel: "cancelled", at: [["replaced", 2_000, { note: "the new one" }]] });
    const refused: Script = {
      cancel: "kept",
      at: [
        ["replaced", 0, {}],
        ["new", 0, { note: "new" }],
      ],
      refuse: "no",
    };
    await expect(dispatch(member, refused)).rejects.toThrow(ActionRefusedError);
    await cluster.clock.advance(3_000);
    expect(textsOf("b")).toEqual(["kept", "the new one"]);
  });

  test("fires once although the leader dies while it waits", async () => {
    const { cluster, dispatch, textsOf } = await started();
    const [leader, follower] = [await cluster.leader(), await cluster.follower()];
    await dispatch(leader, timer("ring", 1_000));
    await cluster.clock.advance(990);
    cluster.crash(leader.id);
    await cluster.clock.advance(5_000);
    await cluster.start(leader.id);
    await cluster.clock.advance(5_000);
    expect([textsOf(follower.id), textsOf(leader.id)]).toEqual([["ring"], ["ring"]]);
  });

  test.each(["the log", "a snapshot"])(
    "fires after an outage of all, from %s, by time and order of setting",
    async (source) => {
      const { cluster, dispatch, textsOf } = await started();
      const delays = { early: 10, e: 7_000, c: 6_000, a: 5_000, d: 6_000, b: 5_000, f: 7_000, late: 100_000 };
      const at = Object.entries(delays).map(([name, ms]) => [name, ms, { note: name }]);
      await dispatch(cluster.member("a"), { at });
      await cluster.clock.advance(2_000);
      if (source === "a snapshot")
        for (const id of cluster.ids) await cluster.run(cluster.member(id).store.node.takeSnapshot());
      for (const id of cluster.ids) cluster.crash(id);
      await cluster.clock.advance(60_000);
      for (const id of cluster.ids) await cluster.start(id);
      await cluster.clock.advance(5_000);
      for (const id of cluster.ids) expect(textsOf(id)).toEqual(["early", "a", "b", "c", "d", "e", "f"]);
    },
  );

  test("may cancel itself, or a timer that is due in the same entry", async () => {
    const { cluster, dispatch, textsOf } = await started();
    const at = [
      ["1", 100, { note: "1", cancel: "1" }],
      ["2", 100, { note: "2", cancel: "3" }],
      ["3", 100, { note: "3" }],
    ];
    await dispatch(cluster.member("a"), { at });
    await cluster.clock.advance(1_000);
    expect(textsOf("a")).toEqual(["1", "2"]);
  });

  test("that sets itself for `now` fires every 50 ms, and lets writes pass", async () => {
    const { cluster, dispatch, textsOf } = await started();
    await dispatch(cluster.member("a"), { note: "again", repeat: "chain" });
    await cluster.clock.advance(2_000);
    await dispatch(cluster.member("b"), { note: "write", cancel: "chain" });
    await cluster.clock.advance(1_000);
    expect(textsOf("a").at(-1)).toBe("write");
    expect(textsOf("a").length).toBeGreaterThanOrEqual(38);
    expect(textsOf("a").length).toBeLessThanOrEqual(44);
  });

  test("in 30 days neither fires early nor keeps the cluster busy", async () => {
    const { cluster, dispatch, textsOf, lastIndex } = await started();
    const leader = await cluster.leader();
    const delays: number[] = [];
    const schedule = leader.clock.schedule.bind(leader.clock);
    // Like `setTimeout`, which takes no longer delay.
    leader.clock.schedule = (ms, callback) => (delays.push(ms), schedule(Math.min(ms, 2 ** 31 - 1), callback));
    await dispatch(leader, timer("ring", 30 * 24 * HOUR_MS));
    const index = await lastIndex();
    await cluster.clock.advance(20_000);
    expect([await lastIndex(), delays.filter((ms) => ms > HOUR_MS).length]).toEqual([index, 1]);
    for (const id of cluster.ids) cluster.member(id).clock.wallOffsetMs = 30 * 24 * HOUR_MS - 25_000;
    await cluster.clock.advance(4_000);
    expect(textsOf("a")).toEqual([]);
    await cluster.clock.advance(1_500);
    expect(textsOf("a")).toEqual(["ring"]);
  });

  test("is not fired early by a leader whose clock is eight hours ahead", async () => {
    const { cluster, dispatch, textsOf } = await started();
    const leader = await cluster.leader();
    await dispatch(leader, timer("ring", 10_000));
    leader.clock.wallOffsetMs = 8 * HOUR_MS;
    expect(await cluster.until(() => textsOf(leader.id).length > 0)).toBeGreaterThan(9_950);
  });

  test("whose action is refused is dropped and counted, one that sets a will waits, and the others fire", async () => {
    using _warnings = catchWarnings(/RXRAFT_(LIKELY_BUG|TIMER_DROPPED)/);
    const { cluster, dispatch, textsOf, events } = await started();
    const bad = { ...timer("child", 0), refuse: "on purpose" };
    const at = [
      ["1", 100, bad],
      ["2", 100, { note: "2" }],
      ["3", 100, { whenGone: ["will", {}] }],
    ];
    await dispatch(cluster.member("a"), { at });
    await cluster.clock.advance(2_000);
    expect(textsOf("a")).toEqual(["2"]);
    const fired = { count: 2, failed: 1, failedNames: ["1"], error: "on purpose" };
    expect(events.filter(({ type }) => type === "TimersFired")).toMatchObject([fired, fired, fired]);
    expect(cluster.member("b").store.metrics.value.application).toMatchObject({
      timers: 1,
      timersFired: 2,
      timersFailed: 1,
    });
  });

  long(test)("that repeats lets a migration pass, and goes on under the new reducer", async () => {
    const { cluster, dispatch } = await started();
    await dispatch(cluster.member("a"), { note: "tick", repeat: "tick" });
    const upgrade = {
      version: 1,
      initial: 0,
      reducer: (count: number, action: Script, { now, at }: ReducerContext<Script>) => (
        at("tick", now, action),
        count + 1
      ),
      migrations: { 1: { before: scripted, up: () => 1_000, timers: (action: Script) => action } },
    };
    for (const id of cluster.ids) {
      cluster.crash(id);
      await cluster.start(id, upgrade as never);
      await cluster.clock.advance(1_000);
    }
    await cluster.clock.advance(5_000);
    for (const id of cluster.ids) expect(cluster.member(id).store.state.value).toBeGreaterThan(1_010);
  });

  test("is no action of `actions()`, and no command of `committed()`", async () => {
    const { cluster, dispatch, textsOf } = await started();
    const { store } = cluster.member("a");
    const [actions, types]: unknown[][] = [[], []];
    store.actions().subscribe(({ action }) => defined(actions).push(action));
    store.node.committed().subscribe(({ command }) => defined(types).push(command.type));
    await dispatch({ store }, timer("ring", 100));
    await cluster.clock.advance(1_000);
    expect([textsOf("a"), actions, types]).toEqual([["ring"], [timer("ring", 100)], ["openSession", "command"]]);
  });
});

describe("the timers", () => {
  test("of a burst take few entries, which begin small", async () => {
    const { cluster, dispatch, textsOf, events } = await started();
    await dispatch(cluster.member("a"), {
      at: Array.from({ length: 3_000 }, (_, i) => [`${i}`, 1_000, { note: `${i}` }]),
    });
    await cluster.clock.advance(1_100);
    expect(textsOf("a")).toEqual(Array.from({ length: 3_000 }, (_, i) => `${i}`));
    const counts = events.flatMap((event) =>
      event.type === "TimersFired" && event.nodeId === "a" ? [event.count] : [],
    );
    expect(counts).toEqual([4, 16, 64, 256, 1_000, 1_000, 660]);
  });

  test("of a slow reducer come in entries that take about 20 ms", async () => {
    let block = (): void => undefined;
    const reducer: typeof scripted = (...all) => (all[2].client === 0 && block(), scripted(...all));
    const { cluster, dispatch, textsOf, events } = await started({ reducer });
    await dispatch(cluster.member("a"), { at: Array.from({ length: 200 }, (_, i) => [`${i}`, 1_000, { note: "" }]) });
    block = () => cluster.clock.block(1);
    await cluster.until(() => textsOf("a").length === 200);
    expect(Math.max(...events.map((event) => (event.type === "TimersFired" ? event.count : 0)))).toBe(20);
  });

  long(test)("have a share for each user, which their own timers take too", async () => {
    using warnings = catchWarnings(/RXRAFT_LIKELY_BUG/);
    const { cluster, connect, dispatch } = await started();
    const [ann, bob] = [
      await connect({ grant: { user: "ann", allow: true } }),
      await connect({ grant: { user: "bob", allow: true } }),
    ];
    const large = (name: string): Script => ({ at: [[name, HOUR_MS, { cancel: "x".repeat(1_000_000) }]] });
    for (let i = 0; i < 16; i += 1) await dispatch(ann, large(`${i}`));
    await expect(dispatch(ann, large("more"))).rejects.toThrow(/timers and wills of one user/);
    await dispatch(ann, large("0"));
    await dispatch(bob, large("of bob"));
    const twice = { at: [["x", HOUR_MS, { cancel: "x".repeat(500_000) }]], repeat: "itself" };
    await dispatch(ann, { at: [["parent", 0, twice]] });
    await cluster.until(() => warnings.length === cluster.ids.length);
    expect(warnings[0]).toMatch(/"parent" waits[^]*of one user/);
  });

  test("count in the comparison of the members", async () => {
    const reducerOf =
      (ms: number) =>
      (n: number, _: null, { at, now }: ReducerContext) => (at("x", now + ms, null), n);
    await using cluster = await openTestStores({ reducer: reducerOf(HOUR_MS), initial: 0, context: true });
    const warnings = jest.spyOn(process, "emitWarning").mockImplementation(() => undefined);
    await cluster.restart("c", { context: true, reducer: reducerOf(HOUR_MS + 1) });
    await cluster.member("a").dispatch(null);
    await cluster.advance(5_000);
    expect(cluster.member("a").metrics.value.comparison?.difference).toMatchObject({
      path: "timers",
      groups: [["a", "b"], ["c"]],
    });
    expect(String(warnings.mock.calls[0]?.[0])).toContain("differ at timers after the action");
    warnings.mockRestore();
  });
});
