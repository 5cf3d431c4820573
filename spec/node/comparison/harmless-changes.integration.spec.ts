import { DivergedError, type ReducerContext } from "rxraft";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { seedsUpTo } from "../../support/kept-seeds.js";
import { longButFirst } from "../../support/long.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";

interface Shop {
  readonly orders: Readonly<Record<string, object>>;
  readonly cents: number;
}

const JSON_CODEC = {
  encode: (value: unknown) => Buffer.from(JSON.stringify(value)),
  decode: (bytes: Uint8Array) => JSON.parse(Buffer.from(bytes).toString()) as unknown,
};

/** Every call gives another way to write the same release. Only `limit` changes what it does. */
function release(dice: Dice, { version = 0, limit = 1000, hasCodec = false, ignores = false }): Program {
  const [isReversed, isPadded] = [dice.chance(0.5), dice.chance(0.5)];
  const seenBy = ignores ? { seenBy: dice.whole(1, 1e9) } : {};
  const written = <T extends object>(fields: T): T => {
    const entries = [...Object.entries(fields), ...(isPadded ? [["note", undefined]] : [])];
    return Object.fromEntries(isReversed ? entries.reverse() : entries) as T;
  };
  const reducer = (shop: Shop, { cents }: { cents: number }, { now, at, whenGone }: ReducerContext): Shop => {
    if (cents > limit) throw new Error("too much");
    const id = `o${shop.cents}`;
    if (cents > 0) at(id, now + 20_000, written({ cents: 0, order: written({ id, size: cents }) }));
    if (cents > 0) whenGone("gone", written({ cents: 0, id }));
    return written({ orders: { ...shop.orders, [id]: written({ id, cents, ...seenBy }) }, cents: shop.cents + cents });
  };
  const stateCodec = hasCodec ? JSON_CODEC : undefined;
  const migration = { before: reducer, up: written, timers: written, ...(stateCodec && { stateCodec }) };
  return {
    initial: { orders: {}, cents: 0 },
    context: true,
    reducer: reducer as Program["reducer"],
    version,
    versionOf: () => 0,
    migrations: Object.fromEntries(seedsUpTo(version).map((each) => [each, migration])),
    ...(stateCodec && { stateCodec }),
    node: { compare: { ignore: ignores ? ["state.orders.*.seenBy"] : [] } },
  };
}

/** Restarts, crashes, snapshots and replaces members at random, between deposits. Returns their sum. */
async function disturb(cluster: RolloutCluster, dice: Dice, next: () => Program): Promise<number> {
  let sum = 0;
  for (let step = 0; step < 12; step += 1) {
    const [id, cents] = [dice.pick(cluster.ids), dice.whole(1, 1000)];
    await cluster.run(cluster.store(id).dispatch({ cents }, { timeoutMs: 60_000 }));
    sum += cents;
    await cluster.settle(dice.pick([0, 200, 1_500]));
    const ids = dice.pick([[id], [id], cluster.ids]);
    const kind = dice.pick(["stop", "crash", "crash", "snapshot", "replace"] as const);
    if (kind === "snapshot") await cluster.run(cluster.store(id).node.takeSnapshot());
    else if (kind === "replace" && cluster.ids.length > 2) await cluster.replace(id, next());
    else {
      for (const each of ids) await cluster[kind === "stop" ? "stop" : "crash"](each);
      for (const each of ids) await cluster.start(each, next());
    }
  }
  await cluster.settle();
  return sum;
}

const sumsIn = (cluster: RolloutCluster) =>
  Promise.all(cluster.running.map(async (store) => ((await store.read({ timeoutMs: 60_000 })) as Shop).cents));

afterEach(() => jest.restoreAllMocks());

longButFirst(it.each)(seedsUpTo(40))("harmless edits stop no member, whatever happens to it: seed %i", async (seed) => {
  const dice = new Dice(seed, "harmless edits");
  const options = { version: 0, hasCodec: dice.chance(0.4), ignores: dice.chance(0.4) };
  const cluster = await RolloutCluster.started(release(dice, options), {}, dice.pick([["a"], ["a", "b", "c"]]));
  const sum = await disturb(cluster, dice, () => {
    const isRolledOut = cluster.running.every(({ served }) => served.version === options.version);
    if (isRolledOut && cluster.running.length === cluster.ids.length && dice.chance(0.5)) options.version += 1;
    return release(dice, options);
  });
  expect(await cluster.run(sumsIn(cluster))).toEqual(cluster.ids.map(() => sum));
  const verdicts = cluster.eventsOf("ComparisonChanged").map(({ comparison }) => comparison.verdict);
  expect([verdicts.includes("equal"), verdicts.includes("differ")]).toEqual([true, false]);
});

longButFirst(it.each)(seedsUpTo(40))("an edit never serves another past, and can be undone: seed %i", async (seed) => {
  const dice = new Dice(seed, "edits");
  const options = { hasCodec: dice.chance(0.4), ignores: dice.chance(0.4) };
  const ids = ["a", "b", "c", "d", "e"].slice(0, dice.whole(1, 5));
  const cluster = await RolloutCluster.started(release(dice, options), {}, ids);
  const sum = (await disturb(cluster, dice, () => release(dice, options))) + 900;
  await cluster.dispatch({ cents: 900 });
  await cluster.settle();

  const edited = ids.filter((_, at) => at === 0 || dice.chance(0.6));
  for (const id of edited) await cluster[dice.pick(["stop", "crash"] as const)](id);
  const outcomes: unknown[] = [];
  const note = (error: unknown) => void outcomes.push(error instanceof DivergedError ? "refused" : error);
  for (const id of edited) {
    const store = await cluster.start(id, release(dice, { ...options, limit: 899 })).catch(note);
    await store?.read({ consistency: "stale" }).then((shop: Shop) => outcomes.push(shop.cents), note);
  }
  // Only a sole member that has stopped cleanly goes on, with the state that it had.
  expect(outcomes).toEqual(edited.map(() => (ids.length === 1 && outcomes[0] === sum ? sum : "refused")));

  for (const id of edited) await cluster.start(id, release(dice, options));
  expect(await cluster.run(sumsIn(cluster))).toEqual(ids.map(() => sum));
});

describe("a path that only some members ignore", () => {
  it("stops none of them during the rollout", async () => {
    const dice = new Dice(1, "ignore");
    const cluster = await RolloutCluster.started(release(dice, {}));
    await cluster.start("c", release(dice, { ignores: true }));
    await cluster.lead("a");
    await cluster.dispatch({ cents: 5 });
    await cluster.settle();
    expect(cluster.comparisonOf("a")?.outvoted).toEqual([]);
    expect(await cluster.run(sumsIn(cluster))).toEqual([5, 5, 5]);
  });

  it("doesn't hide a difference at a later path", async () => {
    const adding = (factor: number, ignore: string[]): Program => ({
      initial: { cache: 0, sum: 0 },
      reducer: ({ sum }: { sum: number }, { cents }: { cents: number }) => ({
        cache: factor,
        sum: sum + factor * cents,
      }),
      node: { compare: { ignore } },
    });
    const cluster = await RolloutCluster.started(adding(1, []), { c: adding(2, ["state.cache"]) });
    await cluster.lead("a");
    await cluster.dispatch({ cents: 5 });
    await cluster.settle();
    await expect(cluster.run(cluster.store("c").read())).rejects.toThrow(DivergedError);
  });
});

describe("the action of a timer", () => {
  const setting = (action: unknown): Program => ({
    initial: 0,
    context: true,
    reducer: ((_state: number, _action: unknown, { now, at }: ReducerContext) => (
      at("t", now + 1e6, action),
      1
    )) as never,
  });

  it("is compared by its values", async () => {
    const cluster = await RolloutCluster.started(setting({ cents: 1 }), { c: setting({ cents: 2 }) });
    await cluster.dispatch(null);
    await cluster.settle();
    expect(cluster.comparisonOf("c")).toMatchObject({ difference: { path: "timers" }, outvoted: ["c"] });
    await expect(cluster.run(cluster.store("c").read())).rejects.toThrow(DivergedError);
  });

  it("may be anything that can be encoded", async () => {
    const odd = [null, NaN, -0, "\ud800", new Date(5), Buffer.of(1), new Set([1])];
    for (const action of odd) {
      const cluster = await RolloutCluster.started(setting(action), {}, ["a"]);
      await cluster.dispatch(null);
      expect(cluster.states).toEqual([1]);
    }
  });
});
