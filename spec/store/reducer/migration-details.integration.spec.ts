import { Table } from "rxraft";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";

type Money = Readonly<Record<string, number>>;
type Payment = readonly [user: string, dollars: number];

const before = ({ dollars }: { dollars: Money }, [user, n]: Payment) => ({ dollars: { ...dollars, [user]: n } });
const reducer = ({ cents }: { cents: Money }, [user, n]: Payment) => ({ cents: { ...cents, [user]: 100 * n } });
const up = ({ dollars }: { dollars?: Money }) => ({
  cents: Object.fromEntries(Object.entries(dollars ?? {}).map(([user, n]) => [user, 100 * n])),
});
const OLD: Program = { initial: { dollars: { bank: 1 } }, reducer: before };
const LATER: Program = { initial: { cents: {} }, reducer, version: 1, versionOf: () => 0 };
const migrating = (more: object = {}, options: object = {}): Program => ({
  ...LATER,
  ...options,
  migrations: { 1: { before, up, ...more } },
});
const ANN: Payment = ["ann", 5];
const CENTS = { cents: { bank: 100, ann: 500 } };

const codecOf = <S>(toJson: (state: S) => unknown, fromJson: (json: never) => S) => ({
  encode: (state: S) => new TextEncoder().encode(JSON.stringify(toJson(state))),
  decode: (bytes: Uint8Array) => fromJson(JSON.parse(new TextDecoder().decode(bytes)) as never),
});
const onlyField = (name: string) =>
  codecOf<Record<string, unknown>>(
    (state) => state[name],
    (json) => ({ [name]: json }),
  );

async function withAnn(program = OLD, ids?: string[]): Promise<RolloutCluster> {
  const cluster = await RolloutCluster.started(program, {}, ids);
  await cluster.dispatch(ANN);
  await cluster.settle();
  return cluster;
}

afterEach(() => jest.restoreAllMocks());

describe("a migration in a cluster whose log lacks `initial`", () => {
  it("refuses the start without the old `initial`, and has changed nothing", async () => {
    const cluster = await RolloutCluster.withEarlierLog(OLD, [ANN]);
    for (const id of cluster.ids) await expect(cluster.start(id, migrating())).rejects.toThrow("migrations.1.initial");
    for (const id of cluster.ids) await cluster.start(id, migrating({ initial: OLD.initial }));
    await cluster.settle();
    expect(cluster.states).toEqual([CENTS, CENTS, CENTS]);
    expect([cluster.eventsOf("StateMigrated").length, cluster.warnings]).toEqual([3, []]);
  });

  it("waits for a member that has learned the log only after its start, and says why", async () => {
    const cluster = await RolloutCluster.withEarlierLog(OLD, [ANN]);
    await cluster.start("a", migrating({ initial: OLD.initial }));
    await cluster.start("b", migrating({ initial: OLD.initial }));
    cluster.disks.delete("c");
    await cluster.start("c", migrating());
    await cluster.settle();
    expect(cluster.eventsOf("StateMigrated")).toEqual([]);
    expect(cluster.comparisonOf("a")?.unchecked["c"]).toContain("migrations.1.initial");
    await expect(cluster.run(cluster.store("c").read())).rejects.toThrow("migrations.1.initial");
    await expect(cluster.run(cluster.store("c").node.takeSnapshot())).rejects.toThrow("migrations.1.initial");
    await expect(cluster.run(cluster.store("c").dispatch(ANN))).rejects.toThrow("migrations.1.initial");
  });

  it("needs no old `initial` as soon as `upgrade` has resolved", async () => {
    const cluster = await RolloutCluster.withEarlierLog(OLD, [ANN], ["a"]);
    await cluster.run((await cluster.start("a", OLD)).node.upgrade());
    await cluster.start("a", migrating());
    await cluster.settle();
    expect([cluster.states, cluster.warnings]).toEqual([[CENTS], []]);
  });
});

describe("a migration with a stateCodec", () => {
  const next = { stateCodec: onlyField("cents") };

  it("is refused without the old codec, which alone knows the old fields", async () => {
    const cluster = await withAnn({ ...OLD, stateCodec: onlyField("dollars") });
    await cluster.run(cluster.store("c").node.takeSnapshot());
    await expect(cluster.start("a", migrating({}, next))).rejects.toThrow("the `stateCodec` of the version before");
    await cluster.rollOut(migrating({ stateCodec: onlyField("dollars") }, next));
    await cluster.settle();
    expect([cluster.states, cluster.warnings]).toEqual([[CENTS, CENTS, CENTS], []]);
  });

  it("may begin to use one", async () => {
    const cluster = await withAnn();
    await cluster.rollOut(migrating({ stateCodec: null }, next));
    await cluster.settle();
    expect(cluster.states).toEqual([CENTS, CENTS, CENTS]);
    expect(cluster.states.map(Object.isFrozen)).toEqual([false, false, false]);
  });

  it("may drop it, as from a Map that is changed in place to a Table", async () => {
    const set = (map: Map<string, number>, [user, n]: Payment) => map.set(user, n);
    const stateCodec = codecOf<Map<string, number>>(
      (map) => [...map],
      (pairs) => new Map(pairs),
    );
    const cluster = await RolloutCluster.started({ initial: new Map(), reducer: set, stateCodec }, {}, ["a"]);
    await cluster.dispatch(ANN);
    const program: Program = {
      ...LATER,
      initial: new Table(),
      reducer: (table: Table<number>, [user, n]: Payment) => table.with(user, n),
      migrations: { 1: { before: set, stateCodec, up: (map: Map<string, number>) => new Table(map) } },
    };
    for (const user of ["bob", "cy"]) {
      await cluster.start("a", program);
      await cluster.dispatch([user, 1]);
      await cluster.settle();
    }
    expect((cluster.states[0] as Table<number>).range()).toEqual([5, 1, 1]);
    const ofTheMap = expect.stringContaining("its state is not plain data") as string;
    expect([cluster.comparisonOf("a")?.verdict, cluster.warnings]).toEqual(["equal", [ofTheMap]]);
  });
});

describe("after a migration", () => {
  it("a replay runs `up` once if it has the old `result`, and otherwise asks for that", async () => {
    const cluster = await withAnn(OLD, ["a"]);
    await cluster.run(Promise.all(Array.from({ length: 1_000 }, () => cluster.store("a").dispatch(ANN))));
    const counted = jest.fn(up);
    await cluster.start("a", migrating({}, { result: () => 1 }));
    await cluster.settle();
    expect(cluster.warnings).toEqual([expect.stringContaining("give the migration their `result`")]);
    await cluster.start("a", migrating({ up: counted, result: () => 0 }, { result: () => 1 }));
    expect(counted).toHaveBeenCalledTimes(1);
  });

  it("the agreed version says at once that no node can go back", async () => {
    const cluster = await withAnn();
    await cluster.rollOut(migrating());
    await cluster.until(() => cluster.eventsOf("StateMigrated").length === 3);
    await cluster.settle(500);
    expect(cluster.store("a").metrics.value.versions?.agreed.machine).toBe(1);
  });

  it("the program may delete it behind snapshots, and a replaced member then gets a snapshot", async () => {
    const cluster = await withAnn();
    await cluster.rollOut(migrating());
    await cluster.settle();
    for (const id of cluster.ids) await cluster.run(cluster.store(id).node.takeSnapshot());
    await cluster.rollOut(LATER);
    await cluster.lead("a");
    await cluster.replace("c", LATER);
    await cluster.settle();
    expect(cluster.states).toEqual([CENTS, CENTS, CENTS]);
  });
});

describe("a wrong `up`", () => {
  it("is reported once if it leaves `state` old while old members remain", async () => {
    const cluster = await withAnn();
    const picky = (old: { dollars: Money }) =>
      old.dollars["bob"] === undefined ? up(old) : (JSON.parse("{") as unknown);
    await cluster.rollOut(migrating({ up: picky }), ["c"]);
    cluster.store("c").state.subscribe();
    await cluster.dispatch(["bob", 1], ["cy", 1]);
    await cluster.settle();
    expect(cluster.states[2]).toEqual(CENTS);
    expect(cluster.eventsOf("MigrationFailed")).toMatchObject([{ nodeId: "c", reason: "threw" }]);
    expect(cluster.warnings).toEqual([
      expect.stringMatching(/up seems to have a bug[^]*SyntaxError/),
      expect.stringContaining("c shows an old `state`"),
    ]);
  });

  it("can be corrected without an alarm, also with `comparable` and `strict`", async () => {
    const options = { comparable: (data: unknown) => ({ data }), node: { compare: { strict: true } } };
    const cluster = await withAnn({ ...OLD, ...options });
    await cluster.rollOut(migrating({ up: () => ({ cents: {} }) }, options), ["a", "b"]);
    await cluster.settle();
    await cluster.rollOut(migrating({}, options));
    await cluster.settle();
    expect([cluster.states, cluster.warnings]).toEqual([[CENTS, CENTS, CENTS], []]);
  });

  it("is tried again after restarts, also with a fixed runId", async () => {
    const cluster = await withAnn();
    for (const id of cluster.ids) await cluster.rollOut(migrating({ up: () => id }, { node: { runId: id } }), [id]);
    await cluster.settle();
    for (const id of cluster.ids) await cluster.rollOut(migrating({}, { node: { runId: id } }), [id]);
    await cluster.settle();
    expect(cluster.eventsOf("StateMigrated")).toHaveLength(3);
  });
});
