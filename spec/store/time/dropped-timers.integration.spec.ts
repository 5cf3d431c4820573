import type { ReducerContext } from "../../../lib/index.js";
import { type Program, RolloutCluster } from "../../support/rollout-cluster.js";

const PROGRAM = {
  context: true,
  initial: 0,
  reducer(state: number, name: string, { at, whenGone, now }: ReducerContext<string>) {
    if (name === "fail") throw new Error("no such customer");
    if (name === "will") whenGone(name, "fail");
    else at(name, now + 100, "fail");
    return state + 1;
  },
} as Program;

afterEach(() => jest.restoreAllMocks());

async function afterDrops(...names: string[]): Promise<RolloutCluster> {
  const cluster = await RolloutCluster.started(PROGRAM, {}, ["a"]);
  for (const name of names) {
    await cluster.dispatch(name);
    await cluster.settle(1_000);
  }
  return cluster;
}

test("the first dropped timer is named at once, and the next ones are counted in one warning a minute", async () => {
  const cluster = await afterDrops("one", "two", "three");
  expect(cluster.warnings).toEqual([expect.stringMatching(/"one" was dropped at entry \d+.*no such customer/)]);
  await cluster.settle(130_000);
  expect(cluster.warnings.slice(1)).toEqual([expect.stringMatching(/^2 timers or wills were dropped, first "two"/)]);
  await cluster.dispatch("four");
  await cluster.settle(1_000);
  expect(cluster.warnings.slice(2)).toEqual([expect.stringMatching('"four" was dropped')]);
});

test("a stop reports the remaining drops, and the replay repeats none", async () => {
  const cluster = await afterDrops("one", "two");
  await cluster.stop("a");
  expect(cluster.warnings).toEqual([expect.stringMatching('"one"'), expect.stringMatching('"two"')]);
  const store = await cluster.start("a", PROGRAM);
  await cluster.settle();
  expect(cluster.warnings).toHaveLength(2);
  expect(store.metrics.value.problems).toEqual([]);
});

test("a dropped will is reported, but not by a member that catches up later", async () => {
  const cluster = await RolloutCluster.started(PROGRAM);
  await cluster.lead("a");
  await cluster.run(cluster.store("c").dispatch("will"));
  cluster.crash("c");
  await cluster.settle(30_000);
  await cluster.start("c", PROGRAM);
  await cluster.settle();
  expect(cluster.warnings).toEqual(Array(2).fill(expect.stringMatching('"will" was dropped')));
});
