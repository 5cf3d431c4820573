import { MemoryCluster, outcomeOf } from "../../support/memory-cluster.js";

const settings = { heartbeatIntervalMs: 500, electionTimeoutMinMs: 3_000, electionTimeoutMaxMs: 4_000 };

/** A sole member whose every `apply` takes `pace.ms`. */
async function open(ms: number) {
  const cluster = await MemoryCluster.started({ ids: ["a"], settings });
  const { node, machine } = await cluster.leader();
  const pace = { ms };
  jest.spyOn(machine, "apply").mockImplementation(async (batch) => {
    await new Promise<void>((resolve) => cluster.clock.schedule(pace.ms, resolve));
    return batch.map(() => 0);
  });
  /** Returns for how many of these seconds the problem was listed. */
  async function write(seconds: number, timeoutMs = 5_000) {
    let listed = 0;
    for (let second = 0; second < seconds; second += 1) {
      outcomeOf(node.propose("x", { timeoutMs }));
      await cluster.advance(1_000);
      listed += Number(node.metrics.value.problems?.some(({ code }) => code === "applyStalled"));
    }
    return listed;
  }
  return { node, pace, write };
}

test.each([6_000, 20_000, 44_000])("calls of apply that take %p ms are listed while writes time out", async (ms) => {
  const { pace, write } = await open(ms);
  expect(await write(44)).toBe(0);
  await write(16);
  expect(await write(120)).toBe(120);
  pace.ms = 10;
  await write(50);
  expect(await write(30)).toBe(0);
});

test("they are not listed while all callers wait long enough, even if probes time out", async () => {
  const { node, write } = await open(20_000);
  for (let round = 0; round < 18; round += 1) {
    expect(await write(10, 60_000)).toBe(0);
    outcomeOf(node.read("all", { timeoutMs: 800 }));
  }
});
