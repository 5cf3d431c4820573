import { onSchedule, pipeTransitions, whileHolding, whileLeader } from "../../../lib/index.js";
import { outcomeOf } from "../../support/memory-cluster.js";
import { StoreCluster } from "../../support/store-cluster.js";

describe("the jobs of a node that waits to be added", () => {
  async function waiting() {
    const cluster = await StoreCluster.started();
    const { store, clock } = await cluster.start("d", { node: { peers: undefined } });
    const [errors, runs] = [[] as unknown[], new Set<string>()];
    const options = { clock, onError: (error: unknown) => errors.push(error) };
    const run = (name: string) => () => void runs.add(name);
    const jobs = [
      whileHolding(store, "job", run("job"), options),
      onSchedule(store, "* * * * * *", run("schedule"), { ...options, name: "schedule", anywhere: true }),
      pipeTransitions(store, "pipe", run("pipe"), options),
      whileLeader(store, run("leader's job"), options),
      onSchedule(store, "* * * * *", run("leader's schedule"), options),
    ];
    await cluster.clock.advance(35_000);
    expect(store.metrics.value.problems).toMatchObject([{ code: "noCluster" }]);
    return { cluster, store, errors, runs, jobs };
  }

  it("report no error, and run once the node is a member", async () => {
    const { cluster, errors, runs } = await waiting();
    const { node } = (await cluster.leader()).store;
    await Promise.all([node.changeMembership({ add: { d: "d:1" } }), cluster.clock.advance(5_000)]);
    expect([errors, [...runs].sort()]).toEqual([[], ["job", "pipe", "schedule"]]);
  });

  it.each(["the jobs", "the store"])("end at once when %s stop", async (what) => {
    const { cluster, store, errors, jobs } = await waiting();
    const first = what === "the store" ? store.stop() : Promise.resolve();
    const stopped = outcomeOf(first.then(() => Promise.all(jobs.map((job) => job.stop()))));
    await cluster.clock.advance(100);
    expect([stopped.state, errors]).toEqual(["resolved", []]);
  });
});

test("the job of a member that has lost its leader still reports that it gets no lock", async () => {
  const cluster = await StoreCluster.started();
  const { store, clock, id } = await cluster.leader();
  for (const other of cluster.ids) if (other !== id) cluster.crash(other);
  const errors: unknown[] = [];
  whileHolding(store, "job", () => undefined, { clock, onError: (error) => errors.push(error) });
  await cluster.clock.advance(15_000);
  expect(errors).toMatchObject([{ name: "TimeoutError" }]);
});
