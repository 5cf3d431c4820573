import { RolloutCluster } from "../support/rollout-cluster.js";

afterEach(() => jest.restoreAllMocks());

test("a call on a node that waits for its peers blames them, and no format", async () => {
  const cluster = new RolloutCluster();
  const store = await cluster.start("a", { initial: 0, reducer: () => 0 });
  await expect(cluster.run(store.lock("job", { timeoutMs: 4_000 }))).rejects.toMatchObject({
    name: "TimeoutError",
    diagnosis: expect.stringMatching(/^no leader, .*No answer: b, c/),
  });
});
