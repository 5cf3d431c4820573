import type { PeerMessage } from "../../../../lib/index.js";
import { defined } from "../../../support/defined.js";
import { MemoryCluster, type NodeRun } from "../../../support/memory-cluster.js";

const HOP_MS = 5;

function isRead(message: PeerMessage): boolean {
  return message.type === "forwardRequest" && message.operation === "readIndex";
}

describe("a follower's linearizable read", () => {
  let cluster: MemoryCluster;
  afterEach(() => cluster.stop());

  /** Returns a follower that has the command "x", but does not know yet that it is committed. */
  async function followerAmong(voters: string): Promise<NodeRun> {
    cluster = await MemoryCluster.started({ ids: [...voters], settings: { commitNoticeDelayMs: 50 } });
    const leader = await cluster.leader();
    await cluster.advance(300);
    await leader.node.propose("x");
    await cluster.settle();
    cluster.network.setFaults({ delayMs: [HOP_MS, HOP_MS] });
    const follower = defined(cluster.others(leader)[0]);
    expect(follower.machine.words).toEqual([]);
    return follower;
  }

  /** Reads, and returns the time of the answer. */
  async function answeredAt({ node }: NodeRun): Promise<number> {
    const read = node.read("").then((words) => ({ words, at: cluster.clock.now() }));
    await cluster.advance(1_000);
    const { words, at } = await read;
    expect(words).toEqual(["x"]);
    return at;
  }

  async function hopsOf(follower: NodeRun): Promise<number> {
    const startedAt = cluster.clock.now();
    return ((await answeredAt(follower)) - startedAt) / HOP_MS;
  }

  it.each([
    [2, "ab"],
    [2, "abc"],
    [4, "abcd"],
    [4, "abcde"],
  ])("takes %i hops among the voters %s", async (hops, voters) => {
    expect(await hopsOf(await followerAmong(voters))).toBeCloseTo(hops);
  });

  it("takes four hops on a learner", async () => {
    const follower = await followerAmong("abc");
    const { node } = await cluster.leader();
    await Promise.all([node.changeMembership({ demote: [follower.id] }), cluster.advance(500)]);
    expect(await hopsOf(follower)).toBeCloseTo(4);
  });

  it("takes four hops if its request has no payload, like that of an earlier release", async () => {
    const follower = await followerAmong("abc");
    cluster.network.intercept((_from, _to, message) => {
      if (isRead(message)) Object.assign(message, { payload: new Uint8Array() });
      return "deliver";
    });
    expect(await hopsOf(follower)).toBeCloseTo(4);
  });

  it("takes two hops after it is sent again", async () => {
    const follower = await followerAmong("abc");
    const sentAt: number[] = [];
    cluster.network.intercept((_from, _to, message) =>
      isRead(message) && sentAt.push(cluster.clock.now()) === 1 ? "drop" : "deliver",
    );
    expect((await answeredAt(follower)) - defined(sentAt[1])).toBeCloseTo(2 * HOP_MS);
  });
});
