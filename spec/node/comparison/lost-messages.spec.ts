import { isTrial, MessageCodec } from "../../../lib/node/comparison/messages.js";
import { isAboutComparison } from "../../../lib/node/engine/comparison/link.js";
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
    if (isLost || request.type !== "forwardRequest" || !isAboutComparison(request)) return "deliver";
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
