import { RolloutCluster } from "../support/rollout-cluster.js";

afterEach(() => jest.restoreAllMocks());

test("a call on a node that waits for its peers blames them, and neither a format nor `initial`", async () => {
  const cluster = new RolloutCluster();
  const store = await cluster.start("a", { initial: 0, reducer: () => 0 });
  await expect(cluster.run(store.lock("job", { timeoutMs: 4_000 }))).rejects.toMatchObject({
    name: "TimeoutError",
    diagnosis: expect.stringMatching(/^no leader, .*No answer: b, c/),
  });
  const migrations = { 1: { before: () => 0, up: () => 0 } };
  const migrating = await cluster.start("a", { initial: 0, reducer: () => 0, version: 1, migrations });
  await expect(cluster.run(migrating.dispatch(1, { timeoutMs: 4_000 }))).rejects.toMatchObject({
    name: "TimeoutError",
    diagnosis: expect.stringMatching(/^no leader, /),
  });
});

test("a call without a leader blames no migration", async () => {
  const program = { initial: 0, reducer: () => 1 };
  const cluster = await RolloutCluster.started(program);
  await cluster.dispatch(1);
  await cluster.settle();
  const migrations = { 1: { before: program.reducer, up: () => 2 } };
  const store = await cluster.start("a", { ...program, version: 1, versionOf: (action: number) => action, migrations });
  await cluster.run(store.dispatch(0));
  for (const id of "bc") await cluster.stop(id);
  await cluster.settle();
  await expect(cluster.run(store.dispatch(1, { timeoutMs: 4_000 }))).rejects.toMatchObject({
    name: "TimeoutError",
    diagnosis: expect.stringMatching(/^no leader is known/),
  });
});
