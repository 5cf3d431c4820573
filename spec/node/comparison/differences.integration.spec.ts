import { describeEvent, DivergedError, severityOf } from "rxraft";
import { long } from "../../support/long.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";

interface Shop {
  readonly total: number;
  readonly users: Readonly<Record<string, { readonly cents: number; readonly seenAt?: string }>>;
}
interface Pay {
  readonly user: string;
  readonly cents: number;
}

const pay = (shop: Shop, { user, cents }: Pay, seenAt?: string): Shop => ({
  total: shop.total + 1,
  users: { ...shop.users, [user]: { cents, ...(seenAt !== undefined && { seenAt }) } },
});
const RIGHT: Program = { initial: { total: 0, users: {} }, reducer: (shop: Shop, action: Pay) => pay(shop, action) };
/** Wrong for one amount only. */
const wrongBy = (error: number): Program => ({
  ...RIGHT,
  reducer: (shop: Shop, action: Pay) =>
    pay(shop, { ...action, cents: action.cents + (action.cents === 13 ? error : 0) }),
});
const WRONG = wrongBy(1);
const stamping = (id: string): Program => ({ ...RIGHT, reducer: (shop: Shop, action: Pay) => pay(shop, action, id) });
const withOptions = (program: Program, node: object): Program => ({ ...program, node: { ...program.node, ...node } });
const lenient = (program: Program): Program => withOptions(program, { compare: { strict: false } });

const ANN = { user: "ann", cents: 5 };
const UNLUCKY = { user: "bob", cents: 13 };

afterEach(() => jest.restoreAllMocks());

describe("equal members", () => {
  it("say so in their metrics, without a warning", async () => {
    const cluster = await RolloutCluster.started(RIGHT);
    await cluster.dispatch(ANN, UNLUCKY);
    await cluster.settle();
    for (const id of cluster.ids) {
      const equalIndex = cluster.store(id).metrics.value.applied.index;
      expect(cluster.comparisonOf(id)).toMatchObject({ verdict: "equal", equalIndex, difference: null, unchecked: {} });
    }
    expect(cluster.warnings).toEqual([]);
  });

  it("write nothing for a check, and send only heartbeats after the last one", async () => {
    const cluster = await RolloutCluster.started(RIGHT);
    await cluster.dispatch(ANN);
    const { lastLog } = (await cluster.leader()).metrics.value;
    await cluster.settle();
    const stored = structuredClone([...cluster.disks.values()].map(({ image }) => image.commit));
    const sent = new Set<string>();
    cluster.network.intercept((_from, _to, { type }) => (sent.add(type), "deliver"));
    await cluster.settle(60_000);
    expect([...sent].sort()).toEqual(["heartbeat", "heartbeatReply"]);
    expect((await cluster.leader()).metrics.value.lastLog).toEqual(lastLog);
    expect([...cluster.disks.values()].map(({ image }) => image.commit)).toEqual(stored);
  });

  long(it)("are compared while actions go on", async () => {
    const cluster = await RolloutCluster.started(RIGHT);
    cluster.network.setFaults({ delayMs: [2, 2] });
    for (let n = 0; n < 500; n += 1) {
      for (const id of cluster.ids) void cluster.store(id).dispatch({ user: id, cents: n });
      await cluster.clock.advance(7);
    }
    expect(cluster.comparisonOf("a")?.verdict).toBe("equal");
    expect(cluster.comparisonOf("a")?.equalIndex).toBeGreaterThan(900);
    await cluster.settle();
  });

  it("count a member that lags, or restarts during a check, as unchecked, and raise no alarm", async () => {
    const cluster = await RolloutCluster.started(RIGHT);
    await cluster.lead("a");
    await cluster.settle();
    const { equalIndex } = cluster.comparisonOf("a") ?? {};
    cluster.network.intercept((_from, to, { type }) => (to === "c" && type === "append" ? "drop" : "deliver"));
    await cluster.dispatch(ANN);
    await cluster.settle();
    expect(cluster.comparisonOf("a")).toMatchObject({ verdict: "unchecked", equalIndex });
    expect(Object.keys(cluster.comparisonOf("b")?.unchecked ?? {})).toEqual(["c"]);

    let checks = 0;
    cluster.network.intercept(
      (_from, to, { type }) => ((checks += Number(to === "c" && type === "forwardRequest")), "deliver"),
    );
    await cluster.dispatch(UNLUCKY);
    await cluster.until(() => checks > 0);
    cluster.crash("c");
    await cluster.start("c", RIGHT);
    await cluster.settle();
    expect(cluster.ids.map((id) => cluster.comparisonOf(id)?.verdict)).toEqual(["equal", "equal", "equal"]);
    expect(cluster.eventsOf("StatesDiffer")).toEqual([]);
  });

  it("may differ at the paths of `ignore`, and only there", async () => {
    const ignoring = (id: string) => withOptions(stamping(id), { compare: { ignore: ["state.users.*.seenAt"] } });
    const cluster = await RolloutCluster.started(ignoring("a"), { b: ignoring("b"), c: ignoring("c") });
    await cluster.dispatch(ANN);
    await cluster.settle();
    expect(cluster.comparisonOf("a")?.verdict).toBe("equal");

    await cluster.start("c", { ...ignoring("c"), reducer: WRONG.reducer });
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    expect(cluster.comparisonOf("a")?.difference?.path).toBe("state.users.bob.cents");
  });

  it("leave out a member with `compare: false`", async () => {
    const cluster = await RolloutCluster.started(RIGHT, { c: withOptions(WRONG, { compare: false }) });
    await cluster.lead("c");
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    expect(cluster.comparisonOf("a")).toMatchObject({ verdict: "unchecked", unchecked: { c: "compare is false" } });
    expect(cluster.comparisonOf("c")).toBeNull();
  });
});

describe("a difference", () => {
  it("is an error event and a warning on every member, once for each path, and has no values", async () => {
    const cluster = await RolloutCluster.started(RIGHT, { c: WRONG });
    await cluster.dispatch(ANN);
    await cluster.settle();
    const equalIndex = cluster.comparisonOf("a")?.equalIndex;
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    await cluster.dispatch(ANN);
    await cluster.settle();

    const events = cluster.eventsOf("StatesDiffer");
    const difference = { path: "state.users.bob.cents", groups: [["a", "b"], ["c"]] };
    expect(events.map(({ nodeId }) => nodeId).sort()).toEqual(["a", "b", "c"]);
    for (const event of events) {
      expect(event).toMatchObject({ ...difference, equalIndex, isReplay: false });
      expect(severityOf(event)).toBe("error");
      expect(describeEvent(event)).toContain("differ at state.users.bob.cents: a, b against c");
      expect(describeEvent(event)).not.toMatch(/13|14/);
    }
    expect(cluster.warnings).toHaveLength(3);
    expect(cluster.comparisonOf("c")).toMatchObject({ verdict: "differ", difference, outvoted: ["c"], equalIndex });
  });

  it("leaves every member fit and serving with strict: false", async () => {
    const cluster = await RolloutCluster.started(lenient(RIGHT), { c: lenient(WRONG) });
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    await cluster.run(cluster.store("c").dispatch(ANN));
    expect(cluster.eventsOf("NodeUnfit")).toEqual([]);
  });

  it("shows its values to a member that asks at once", async () => {
    const cluster = await RolloutCluster.started(RIGHT, { c: WRONG });
    await cluster.lead("a");
    await cluster.dispatch(UNLUCKY);
    const askedAt = cluster.clock.now();
    const { comparison, values } = await cluster.compareNow("b");
    expect(cluster.clock.now() - askedAt).toBeLessThan(100);
    expect(comparison).toMatchObject({ verdict: "differ", outvoted: ["c"] });
    expect(values).toEqual({ a: "13", c: "14" });
  });

  it("stands while the member is away, and ends when the member has been replaced", async () => {
    const cluster = await RolloutCluster.started(RIGHT, { c: WRONG });
    await cluster.lead("a");
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    await cluster.stop("c");
    await cluster.lead("b");
    await cluster.dispatch(ANN);
    await cluster.settle();
    expect(cluster.comparisonOf("b")).toMatchObject({ verdict: "differ", outvoted: ["c"] });

    await cluster.replace("c", WRONG); // a replay of the log would go wrong again
    await cluster.settle();
    expect(cluster.eventsOf("SnapshotInstalled").map(({ nodeId }) => nodeId)).toEqual(["c"]);
    expect(cluster.comparisonOf("c")).toMatchObject({ verdict: "equal", difference: null, outvoted: [] });
    expect(cluster.store("b").metrics.value.compacted.index).toBe(0);
  });

  it.each([
    ["all are up", []],
    ["another member is away", ["d"]],
  ])("is not reported again by the member that was replaced, while %s", async (_name, away) => {
    const cluster = await RolloutCluster.started(RIGHT, { c: WRONG }, ["a", "b", "c", "d", "e"]);
    await cluster.lead("a");
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    expect(cluster.eventsOf("StatesDiffer")).toHaveLength(5);
    for (const id of away) await cluster.stop(id);
    await cluster.replace("c", RIGHT);
    await cluster.settle();
    expect(cluster.eventsOf("StatesDiffer")).toHaveLength(5);
    expect(cluster.warnings).toHaveLength(5);
  });

  it("ends when the member restarts with the right code", async () => {
    const cluster = await RolloutCluster.started(RIGHT, { c: WRONG });
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    await cluster.start("c", RIGHT);
    await cluster.settle();
    expect(cluster.comparisonOf("a")).toMatchObject({ verdict: "equal", outvoted: [], changedReplays: [] });
  });

  it("makes an outvoted leader hand over, so that another member sends the snapshot", async () => {
    const ids = ["a", "b", "c", "d", "e"];
    const cluster = await RolloutCluster.started(RIGHT, { a: WRONG }, ids);
    await cluster.lead("a");
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    await cluster.stop("e");
    await cluster.dispatch(ANN, ANN);
    cluster.store("a").node.compactLog((await cluster.run(cluster.store("a").node.takeSnapshot())).last.index);
    for (const id of ["b", "c", "d"]) {
      await cluster.run(cluster.store(id).read());
      cluster.store(id).node.compactLog((await cluster.run(cluster.store(id).node.takeSnapshot())).last.index);
    }
    await cluster.start("e", RIGHT);
    await cluster.settle();
    expect(cluster.eventsOf("SnapshotReceived").map(({ from }) => from)).not.toContain("a");
    expect(cluster.eventsOf("SnapshotInstalled").map(({ nodeId }) => nodeId)).toEqual(["e"]);
    expect(cluster.store("e").state.value).toEqual(cluster.store("b").state.value);
  });
});

describe("by default", () => {
  it("an outvoted member is unfit, hands over and refuses calls, also after a restart, until it is equal", async () => {
    const cluster = await RolloutCluster.started(RIGHT, { c: WRONG });
    await cluster.lead("c");
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    expect((await cluster.leader()).node.id).not.toBe("c");
    const expectRefusals = async () => {
      const store = cluster.store("c");
      expect(store.metrics.value.unfitReason).toBe("outvoted");
      await expect(cluster.run(store.dispatch(ANN))).rejects.toThrow(DivergedError);
      await expect(cluster.run(store.read({ consistency: "stale" }))).rejects.toThrow("a majority has another state");
      expect(() => store.state.value as unknown).toThrow(DivergedError);
    };
    await expectRefusals();
    await cluster.dispatch(ANN);
    await cluster.until(() => (cluster.states[2] as Shop).total === 2);

    cluster.network.partition(["c"], ["a", "b"]);
    await cluster.start("c", WRONG);
    await expectRefusals();

    cluster.network.heal();
    await cluster.start("c", RIGHT);
    await cluster.until(() => cluster.store("c").metrics.value.unfitReason === null);
    await cluster.run(cluster.store("c").dispatch(ANN));
  });

  it("all report and all serve if all three differ", async () => {
    const cluster = await RolloutCluster.started(RIGHT, { b: wrongBy(1), c: wrongBy(2) });
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    expect(cluster.eventsOf("StatesDiffer").map(({ groups }) => groups.length)).toEqual([3, 3, 3]);
    for (const id of cluster.ids) await cluster.run(cluster.store(id).dispatch(ANN));
    expect(cluster.eventsOf("NodeUnfit")).toEqual([]);
  });

  it("a changed replay refuses the start, until the code is put back", async () => {
    const cluster = await RolloutCluster.started(RIGHT);
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    await expect(cluster.start("c", WRONG)).rejects.toThrow(DivergedError);
    await expect(cluster.start("c", WRONG)).rejects.toThrow("has led to another state");
    await cluster.start("c", RIGHT);
    expect(cluster.states[2]).toEqual(cluster.states[0]);
  });
});

describe("a replay that gives another state, with strict: false,", () => {
  const compare = { strict: false };
  const EDITED = withOptions(WRONG, { compare });
  const single = async () => {
    const cluster = await RolloutCluster.started(RIGHT, {}, ["a"]);
    await cluster.dispatch(UNLUCKY);
    return cluster;
  };

  it("warns on a single node at each start, even without a subscriber, until the code is put back", async () => {
    const cluster = await single();
    await cluster.start("a", withOptions(EDITED, { compare, reporter: undefined }));
    expect(cluster.warnings).toEqual([expect.stringContaining("has led to another state")]);
    expect(cluster.warnings[0]).toContain("Going back to the old code loses the actions");
    await cluster.settle();
    expect(cluster.comparisonOf("a")).toMatchObject({ verdict: "differ", changedReplays: ["a"] });

    await cluster.start("a", EDITED);
    await cluster.settle();
    expect(cluster.eventsOf("StatesDiffer")).toMatchObject([{ isReplay: true, groups: [["a"]], path: "state" }]);
    await cluster.start("a", RIGHT);
    await cluster.settle();
    expect(cluster.warnings).toHaveLength(2);
    expect(cluster.comparisonOf("a")?.verdict).toBe("equal");
  });

  it("is not refused later, but the old code is, once an action has built on it", async () => {
    const cluster = await single();
    await cluster.start("a", EDITED);
    await cluster.settle();
    await cluster.start("a", WRONG);
    await cluster.dispatch(ANN);
    await cluster.settle();
    cluster.crash("a");
    await expect(cluster.start("a", RIGHT)).rejects.toThrow(DivergedError);
    expect((await cluster.start("a", WRONG)).state.value).toMatchObject({ total: 2, users: { bob: { cents: 14 } } });
  });

  it("is noticed after a crash, too", async () => {
    const cluster = await single();
    await cluster.settle(1_500);
    cluster.crash("a");
    await cluster.start("a", EDITED);
    expect(cluster.warnings).toHaveLength(1);
  });

  it("is accepted once a snapshot covers it", async () => {
    const cluster = await single();
    const store = await cluster.start("a", EDITED);
    await cluster.run(store.node.takeSnapshot());
    await cluster.settle();
    expect(cluster.comparisonOf("a")?.verdict).toBe("equal");
    await cluster.start("a", EDITED);
    expect(cluster.warnings).toHaveLength(1);
  });

  it("is not judged after a change of `ignore`", async () => {
    const cluster = await single();
    await cluster.start("a", withOptions(RIGHT, { compare: { ignore: ["state.total"] } }));
    await cluster.settle();
    expect(cluster.warnings).toEqual([]);
  });

  it("has no vote, so halfway through the deployment of an edited reducer the old member is not outvoted", async () => {
    const cluster = await RolloutCluster.started(RIGHT);
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    await cluster.rollOut(EDITED, ["a", "b"]);
    await cluster.settle();
    expect(cluster.comparisonOf("c")).toMatchObject({ verdict: "differ", outvoted: [], changedReplays: ["a", "b"] });
    await cluster.run(cluster.store("c").dispatch(ANN));
  });
});

describe("a state with a stateCodec", () => {
  const text = {
    encode: (value: unknown) => Buffer.from(JSON.stringify(value)),
    decode: (bytes: Uint8Array) => JSON.parse(Buffer.from(bytes).toString()) as unknown,
  };
  const ofMap = (error: number): Program => ({
    initial: new Map<string, number>(),
    reducer: (map: Map<string, number>, { user, cents }: Pay) => new Map(map).set(user, cents + error),
    stateCodec: {
      encode: (map: Map<string, number>) => text.encode([...map]),
      decode: (bytes) => new Map(text.decode(bytes) as []),
    },
  });

  it("is compared as its codec brings it back", async () => {
    const cluster = await RolloutCluster.started({ ...RIGHT, stateCodec: text }, { c: { ...WRONG, stateCodec: text } });
    await cluster.dispatch(UNLUCKY);
    await cluster.settle();
    expect(cluster.comparisonOf("a")?.difference?.path).toBe("state.users.bob.cents");
  });

  it("is unchecked if that is no plain data, unless the store has `comparable`", async () => {
    const cluster = await RolloutCluster.started(ofMap(0), { c: ofMap(1) });
    await cluster.dispatch(ANN);
    await cluster.settle();
    expect(cluster.comparisonOf("a")?.unchecked["c"]).toBe(
      "its state is not plain data; give the store the option `comparable`",
    );

    const comparable = (map: Map<string, number>) => ({ data: Object.fromEntries(map) });
    for (const [id, error] of [
      ["a", 0],
      ["b", 0],
      ["c", 1],
    ] as const)
      await cluster.rollOut({ ...ofMap(error), comparable }, [id]);
    await cluster.settle();
    expect(cluster.comparisonOf("a")?.difference?.path).toBe("state.ann");
  });

  it("is encoded for a check only once if it is too large", async () => {
    const encode = jest.fn(text.encode);
    const growing: Program = { initial: "", reducer: (state: string, length: number) => state + "x".repeat(length) };
    const cluster = await RolloutCluster.started({ ...growing, stateCodec: { ...text, encode } }, {}, ["a"]);
    await cluster.dispatch(5 << 20);
    await cluster.settle();
    encode.mockClear();
    await cluster.dispatch(1);
    await cluster.settle();
    expect(encode).not.toHaveBeenCalled();
    expect(cluster.comparisonOf("a")?.unchecked["a"]).toContain("more than 4194304 bytes");
  });
});

describe("the option `compare`", () => {
  it.each([
    [{ strict: "yes" }, "compare.strict"],
    [{ ignore: "state.a" }, "compare.ignore is"],
    [
      { ignore: ["users.*.seenAt"] },
      'compare.ignore[0] is "users.*.seenAt"; allowed: a path such as state.users.*.seenAt',
    ],
    [{ stirct: true }, "strict"],
    ["strict", "false, or an object"],
  ])("refuses %j", async (compare, message) => {
    await expect(new RolloutCluster().start("a", withOptions(RIGHT, { compare }))).rejects.toThrow(message);
  });
});
