import { isTrial, MessageCodec } from "../../../lib/node/comparison/messages.js";
import { channelOf } from "../../../lib/base/side-channels.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";

const HEAD_BYTES = 9;
const reducer = (sum: number, add: number) => sum + add;
const NEXT = {
  reducer,
  initial: 10,
  version: 1,
  migrations: { 1: { before: reducer, up: (sum: number) => 10 * sum } },
};

afterEach(() => jest.restoreAllMocks());

test.each(["check", "answer"])("a lost %s in the trial of a migration holds writes up only briefly", async (type) => {
  const cluster = await RolloutCluster.started({ reducer, initial: 1 });
  await cluster.dispatch(1);
  await cluster.settle();
  const codec = new MessageCodec();
  let [hasBegun, isLost] = [false, false];
  cluster.network.intercept((_from, _to, request) => {
    if (isLost || request.type !== "forwardRequest" || channelOf(request) !== "comparison") return "deliver";
    const message = codec.decode(request.payload.subarray(HEAD_BYTES));
    hasBegun ||= message !== null && isTrial(message);
    isLost = hasBegun && message?.type === type;
    return isLost ? "drop" : "deliver";
  });
  await cluster.rollOut(NEXT);
  await cluster.until(() => isLost);
  const leader = await cluster.leader();
  await cluster.run(leader.dispatch(1, { timeoutMs: 1_000 }));
  expect([leader.state.value, cluster.warnings]).toEqual([21, []]);
});

test("a check that is sent again on a slow network doesn't move on with the renewals of locks", async () => {
  const node = { electionTimeoutMinMs: 4_000, electionTimeoutMaxMs: 6_000 };
  const cluster = await RolloutCluster.started({ reducer, initial: 1, node });
  await cluster.dispatch(1);
  await cluster.rollOut({ ...NEXT, node }, ["a", "b"]);
  await cluster.lead("a");
  for (const id of ["a", "b"]) {
    await cluster.run(cluster.store(id).lock(id, { ttlMs: 4_000 }));
    await cluster.clock.advance(650);
  }
  await cluster.stop("c");
  cluster.network.setFaults({ delayMs: [550, 550] });
  await cluster.start("c", { ...NEXT, node });
  await cluster.clock.advance(20_000);
  expect([cluster.states, cluster.eventsOf("MigrationFailed")]).toEqual([[20, 20, 20], []]);
});

describe("a comparison", () => {
  /** Drops those answers of c whose number `isLost` accepts. */
  async function losing(pages: number, isLost: (answer: number) => boolean) {
    const comparable = (sum: number, from: unknown = 1) => ({
      data: sum,
      ...(from !== pages && { next: Number(from) + 1 }),
    });
    const cluster = await RolloutCluster.started({ reducer, initial: 1, comparable });
    await cluster.lead("a");
    await cluster.settle();
    const codec = new MessageCodec();
    let answers = 0;
    cluster.network.intercept((from, _to, request) => {
      if (from !== "c" || request.type !== "forwardRequest" || channelOf(request) !== "comparison") return "deliver";
      const isAnswer = codec.decode(request.payload.subarray(HEAD_BYTES))?.type === "answer";
      return isAnswer && isLost((answers += 1)) ? "drop" : "deliver";
    });
    return cluster;
  }

  it("gets through many pages although a member misses some in every pass", async () => {
    const cluster = await losing(10, (answer) => answer % 4 === 0);
    expect((await cluster.compareNow("a")).comparison.verdict).toBe("equal");
  });

  it("repeats no page for a member that has stopped answering heartbeats", async () => {
    const cluster = await losing(10, (answer) => {
      if (answer === 3) cluster.network.intercept((from) => (from === "c" ? "drop" : "deliver"));
      return false;
    });
    const startedAt = cluster.clock.now();
    expect((await cluster.compareNow("a")).comparison.unchecked).toHaveProperty("c");
    expect(cluster.clock.now() - startedAt).toBeLessThan(10_000);
  });

  it("is repeated in an idle cluster for a member that has missed it", async () => {
    const cluster = await losing(1, (answer) => answer === 1);
    expect((await cluster.compareNow("a")).comparison.unchecked).toHaveProperty("c");
    await cluster.settle();
    expect(cluster.comparisonOf("a")?.verdict).toBe("equal");
  });
});
