import { channelOf } from "../../../lib/base/side-channels.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";

const CALM = { heartbeatIntervalMs: 400, electionTimeoutMinMs: 1_500, electionTimeoutMaxMs: 2_500 };
const SUM = { initial: 0, reducer: (sum: number, add: number) => sum + add, node: CALM };
const PAGED = {
  ...SUM,
  comparable: (data: number, from: unknown = 1) => ({ data, ...(from !== 30 && { next: Number(from) + 1 }) }),
};

const problemsIn = ({ running }: RolloutCluster) => running.flatMap(({ metrics }) => defined(metrics.value.problems));

function fail(): never {
  throw new Error("a bug");
}

afterEach(() => jest.restoreAllMocks());

test("states that differ without a majority name no outvoted member", async () => {
  const cluster = await RolloutCluster.started(SUM, { b: { ...SUM, reducer: () => 7 } }, ["a", "b"]);
  await cluster.dispatch(1);
  await cluster.settle();
  expect(problemsIn(cluster)[0]?.message).toBe("The members' states differ.");
});

test.each([
  ["a", []],
  ["ab", ["statesUnchecked", "statesUnchecked"]],
])("the members %s with a state that can't be compared have the problems %j", async (ids, codes) => {
  const cluster = await RolloutCluster.started({ ...SUM, comparable: fail }, {}, [...ids]);
  for (const add of [1, 2, 3]) await cluster.dispatch(add).then(() => cluster.settle());
  await cluster.settle(600_000);
  expect(problemsIn(cluster).map(({ code }) => code)).toEqual(codes);
});

long(test)("states are unchecked while the leader changes in every pass", async () => {
  const cluster = await RolloutCluster.started(PAGED, {}, ["a", "b"]);
  for (const id of "ab".repeat(125)) await cluster.lead(id).then(() => cluster.settle(2_500));
  expect(problemsIn(cluster)).toMatchObject([{ code: "statesUnchecked" }, { code: "statesUnchecked" }]);
  await cluster.settle();
  expect(problemsIn(cluster)).toEqual([]);
});

test.each(["a", "b"])("an idle cluster stops comparing, although %s has opted out and c takes no part", async (id) => {
  const cluster = await RolloutCluster.started(PAGED, { [id]: { ...PAGED, node: { ...CALM, compare: false } } });
  await cluster.lead("a");
  let messages = 0;
  cluster.network.intercept((from, to, request) => {
    if (request.type !== "forwardRequest" || channelOf(request) !== "comparison") return "deliver";
    if (from === "c" || to === "c") return "drop";
    messages += 1;
    return "deliver";
  });
  await cluster.compareNow("a");
  await cluster.settle(90_000);
  expect(messages).toBeGreaterThan(0);
  messages = 0;
  await cluster.settle(90_000);
  expect(messages).toBe(0);
});

test("an `up` that throws is a problem of the first member that has it", async () => {
  const cluster = await RolloutCluster.started(SUM);
  await cluster.dispatch(1);
  await cluster.settle();
  const up = (sum: number) => (sum > 1 ? fail() : sum);
  const store = await cluster.start("b", { ...SUM, version: 1, migrations: { 1: { before: SUM.reducer, up } } });
  expect(store.state.value).toBe(1);
  await cluster.run(cluster.store("a").dispatch(1));
  await cluster.settle();
  expect(store.state.value).toBe(1);
  await cluster.settle();
  expect(problemsIn(cluster)).toMatchObject([{ code: "migrationFailed", subject: "b" }]);
  await cluster.start("b", SUM);
  await cluster.settle();
  expect(problemsIn(cluster)).toEqual([]);
});
