import { type Job, onSchedule, whileHolding, whileLeader } from "../../../lib/index.js";
import type { JobOptions } from "../../../lib/store/jobs/job-settings.js";
import { type AnyStore, RolloutCluster } from "../../support/rollout-cluster.js";

type Work = () => Promise<unknown>;

const KINDS = {
  whileLeader: (store, work, options) => whileLeader(store, work, { name: "mail", ...options }),
  whileHolding: (store, work, options) => whileHolding(store, "mail", work, options),
  onSchedule: (store, work, options) => onSchedule(store, "* * * * * *", work, { name: "mail", ...options }),
} satisfies Record<string, (store: AnyStore, work: Work, options: JobOptions) => Job>;
const ALL = ["whileLeader", "whileHolding", "onSchedule"] as const;

afterEach(() => jest.restoreAllMocks());

async function failing(kind: keyof typeof KINDS) {
  const cluster = await RolloutCluster.started({ initial: 0, reducer: () => 0 });
  await cluster.lead("a");
  const work = jest.fn<Promise<unknown>, []>().mockRejectedValue(new Error("no route"));
  const job = KINDS[kind](cluster.store("a"), work, { clock: cluster.clock, onError: () => undefined });
  const problems = () => cluster.store("a").metrics.value.problems;
  await cluster.until(() => work.mock.calls.length === 2);
  expect(problems()).toEqual([]);
  await cluster.settle(3_000);
  expect(problems()).toMatchObject([{ code: "jobFailing", subject: "mail" }]);
  return { cluster, work, job, problems };
}

describe("the problem of a job that has failed three times", () => {
  it.each(ALL)("ends when a run of %s succeeds", async (kind) => {
    const { cluster, work, problems } = await failing(kind);
    work.mockResolvedValue(null);
    await cluster.settle();
    expect(problems()).toEqual([]);
  });

  it.each(ALL)("ends when %s is stopped", async (kind) => {
    const { cluster, job, problems } = await failing(kind);
    await cluster.run(job.stop());
    expect(problems()).toEqual([]);
  });

  it.each(["whileLeader", "onSchedule"] as const)("ends when %s moves", async (kind) => {
    const { cluster, problems } = await failing(kind);
    await cluster.lead("b");
    await cluster.settle(1_000);
    expect(problems()).toEqual([]);
  });

  it.each(["whileLeader", "onSchedule"] as const)("begins although %s moves after each failure", async (kind) => {
    const cluster = await RolloutCluster.started({ initial: 0, reducer: () => 0 });
    const work = jest.fn<Promise<unknown>, []>().mockRejectedValue(new Error("no route"));
    await cluster.lead("b");
    KINDS[kind](cluster.store("a"), work, { clock: cluster.clock, onError: () => undefined, retryDelayMs: 20_000 });
    for (const runs of [1, 2, 3]) {
      await cluster.lead("b");
      await cluster.lead("a");
      await cluster.until(() => work.mock.calls.length === runs);
      await cluster.settle(100);
      expect(cluster.store("a").metrics.value.problems).toHaveLength(runs === 3 ? 1 : 0);
    }
  });

  it("lasts until all failing jobs of its name are stopped", async () => {
    const { cluster, work, job, problems } = await failing("whileLeader");
    const namesake = KINDS.whileLeader(cluster.store("a"), work, { clock: cluster.clock, onError: () => undefined });
    await cluster.settle();
    const listed = problems();
    await cluster.run(job.stop());
    expect(problems()).toBe(listed);
    await cluster.run(namesake.stop());
    expect(problems()).toEqual([]);
  });

  it("ends when a run has lasted a minute", async () => {
    const { cluster, work, problems } = await failing("whileLeader");
    work.mockReturnValue(new Promise(() => undefined));
    await cluster.settle(55_000);
    expect(problems()).toHaveLength(1);
    await cluster.settle(15_000);
    expect(problems()).toEqual([]);
  });
});

it("a slot that is given up raises the problem at once, and the next success ends it", async () => {
  const cluster = await RolloutCluster.started({ initial: 0, reducer: () => 0 });
  const store = await cluster.leader();
  const work = jest.fn<Promise<unknown>, []>().mockRejectedValueOnce(new Error("no route")).mockResolvedValue(null);
  const options = { name: "report", maxAttempts: 1, clock: cluster.clock, onError: () => undefined };
  onSchedule(store, "*/10 * * * * *", work, options);
  await cluster.until(() => work.mock.calls.length === 1);
  await cluster.settle(1_000);
  expect(store.metrics.value.problems).toMatchObject([{ code: "jobFailing", subject: "report" }]);
  await cluster.settle(10_000);
  expect([work.mock.calls.length, store.metrics.value.problems]).toEqual([2, []]);
});
