import type { Committed } from "../../../lib/index.js";
import { ListMachine } from "../../support/list-machine.js";
import { long } from "../../support/long.js";
import { listen, type Member, ThreadedCluster } from "../../support/threaded-cluster.js";

const TIMEOUTS = { heartbeatIntervalMs: 500, electionTimeoutMinMs: 2_000, electionTimeoutMaxMs: 3_000 };

async function open(timeouts: object = TIMEOUTS) {
  const applyMs = new Map<string, number>();
  class Machine extends ListMachine {
    constructor(private readonly id: string) {
      super();
    }
    comparable = () => ({ data: this.words.length });
    override async apply(batch: readonly Committed<string>[]) {
      const ms = (applyMs.get(this.id) ?? 0) * batch.length;
      if (ms > 0) await new Promise<void>((resolve) => cluster.clock.schedule(ms, resolve));
      return super.apply(batch);
    }
  }
  const cluster = new ThreadedCluster({
    settings: (id) => ({ ...timeouts, maxApplyBytes: 100, stateMachine: new Machine(id) }),
  });
  const [leader, other, member] = await cluster.start();
  const events = cluster.members.map((each) => listen(each));
  async function pass(seconds: number, writes = 1) {
    for (let second = 0; second < seconds; second += 1) {
      const written = leader.node.proposeBatch(new Array<string>(writes).fill("x"), { timeoutMs: 600_000 });
      written.catch(() => undefined); // the tests are about the list
      await cluster.clock.advance(1_000);
    }
  }
  const listed = ({ node }: Member = leader) =>
    node.metrics.value.problems?.map((each) => `${each.code} ${each.subject}`);
  const reports = () => events.flat().filter((each) => each.type === "ProblemsReported" && each.code === "memberHung");
  await pass(5);
  return { cluster, leader, other, member, applyMs, pass, listed, reports };
}

test.each([
  ["takes writes", 1, 43],
  ["is idle", 0, 62],
])("a leader that %s lists a member whose application hangs, until that goes on", async (_, writes, seconds) => {
  const { member, pass, listed, reports } = await open({});
  member.application.freeze();
  await pass(seconds, writes);
  expect(listed()).toEqual([`memberHung ${member.node.id}`]);
  await pass(20, writes);
  member.application.thaw();
  await pass(2, writes);
  expect([listed(), reports().length]).toEqual([[], 2]);
});

test("the successor of a leader that hangs lists it", async () => {
  const { cluster, leader, other, member, listed } = await open();
  leader.application.freeze();
  await cluster.clock.advance(62_000);
  expect([other, member].flatMap((each) => listed(each))).toEqual([`memberHung ${leader.node.id}`]);
});

test("a hung member whose process then dies is only unreachable", async () => {
  const { cluster, member, pass, listed } = await open();
  member.application.freeze();
  await pass(45);
  cluster.network.isolate(member.node.id);
  await pass(6);
  expect(listed()).toEqual([`memberUnreachable ${member.node.id}`]);
});

test.each([0, 1])("a paused member raises nothing, even if it blocks for 15 s (%p writes a second)", async (writes) => {
  const { member, pass, reports, leader } = await open();
  member.node.pauseElections();
  await pass(60, writes);
  member.application.block(15_000);
  await pass(60, writes);
  expect([reports(), leader.node.metrics.value.comparison?.verdict]).toEqual([[], "equal"]);
});

long(test)("a member that applies for minutes, and misses every comparison meanwhile, raises nothing", async () => {
  const { leader, member, applyMs, pass, reports } = await open();
  applyMs.set(member.node.id, 100);
  await pass(90, 30);
  expect(member.node.metrics.value.unfitReason).toBe("lagging");
  expect(leader.node.metrics.value.comparison?.unchecked).toEqual({ [member.node.id]: "no answer" });
  await pass(260, 0);
  expect([reports(), leader.node.metrics.value.comparison?.verdict]).toEqual([[], "equal"]);
});
