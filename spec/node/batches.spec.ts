import { ofType } from "../../lib/index.js";
import { defined } from "../support/defined.js";
import { MemoryCluster, type NodeRun, outcomeOf } from "../support/memory-cluster.js";

let cluster: MemoryCluster;
let leader: NodeRun;

beforeEach(async () => {
  cluster = await MemoryCluster.started();
  leader = await cluster.leader();
});
afterEach(() => cluster.stop());

test.each(["leader", "follower"])(
  "commands that are proposed in one go on a %s each get their own index",
  async (role) => {
    const { node } = role === "leader" ? leader : defined(cluster.others(leader)[0]);
    const outcomes = Array.from({ length: 50 }, (_, i) => outcomeOf(node.propose(`word ${i}`)));
    await cluster.advance(50);
    const first = leader.node.metrics.value.lastLog.index - 49;
    expect(outcomes).toMatchObject(outcomes.map((_, i) => ({ state: "resolved", value: { index: first + i } })));
  },
);

test("a later call does not overtake the commands before it", async () => {
  const types: string[] = [];
  leader.node.events.pipe(ofType("ProposalsAccepted", "RoleChanged")).subscribe(({ type }) => types.push(type));
  outcomeOf(leader.node.propose("before"));
  leader.node.stepDown();
  await cluster.advance(1);
  expect(types).toEqual(["ProposalsAccepted", "RoleChanged"]);
});

test("a command's time limit runs from its call, even if the caller goes on to block the thread", async () => {
  const late = outcomeOf(leader.node.propose("late", { timeoutMs: 100 }));
  const now = cluster.clock.now();
  const clock = jest.spyOn(cluster.clock, "now").mockReturnValue(now + 100);
  const fresh = outcomeOf(leader.node.propose("fresh", { timeoutMs: 100 }));
  clock.mockRestore();
  await cluster.advance(50);
  expect([late, fresh]).toMatchObject([{ error: { name: "TimeoutError" } }, { state: "resolved" }]);
});
