import { MembershipChangeError, NotLeaderError, TransferError } from "../../../lib/base/errors.js";
import type { Codec } from "../../../lib/base/ports.js";
import { waitFor } from "../../../lib/index.js";
import { Authority } from "../../support/certificates.js";
import { long } from "../../support/long.js";
import { freeAddresses, IsolatedNodes } from "./fixture.js";

describe("three nodes in threads of their own", () => {
  // The tests run at the same time, because each waits 5 s for the founding of its cluster.
  const all: IsolatedNodes[] = [];
  function newNodes(): IsolatedNodes {
    const nodes = new IsolatedNodes();
    all.push(nodes);
    return nodes;
  }
  afterAll(() => Promise.all(all.map((nodes) => nodes.dispose())));

  it.concurrent("replicate, forward commands of followers, and answer reads on every node", async () => {
    const nodes = newNodes();
    const [leader, follower, other] = await nodes.three();
    expect((await leader.node.propose("one")).value).toBe(1);
    const forwarded = await follower.node.propose("two");
    expect(forwarded.value).toBe(2);
    expect((await other.node.proposeBatch(["three", "four"])).map(({ value }) => value).sort()).toEqual([3, 4]);
    for (const { node } of [leader, follower, other])
      expect([...(await node.read("all"))].sort()).toEqual(["four", "one", "three", "two"]);
    expect(follower.machine.words).toEqual(leader.machine.words);
  });

  long(it.concurrent)("don't forward a command that can't be decoded", async () => {
    const nodes = newNodes();
    const picky: Codec<string> = {
      encode: (text) => new TextEncoder().encode(text),
      decode: (bytes) => {
        const text = new TextDecoder().decode(bytes);
        if (text === "poison") throw new Error("that is poison");
        return text;
      },
    };
    const [leader, follower] = await nodes.three({ commandCodec: picky });
    await expect(follower.node.propose("poison")).rejects.toThrow("that is poison");
    expect((await follower.node.propose("fine")).value).toBe(1);
    expect(await leader.node.read("all")).toEqual(["fine"]);
  });

  long(it.concurrent)(
    "change their membership and transfer leadership, with the same errors as other nodes",
    async () => {
      const nodes = newNodes();
      const [leader, follower, other] = await nodes.three();
      await expect(follower.node.changeMembership({ remove: ["x"] })).rejects.toThrow("x is not a member"); // forwarded
      await expect(leader.node.changeMembership({ remove: ["x"] })).rejects.toMatchObject({
        name: "MembershipChangeError",
        outcome: "refused",
      });
      await expect(leader.node.changeMembership({ remove: ["x"] })).rejects.toBeInstanceOf(MembershipChangeError);
      await expect(leader.node.transferLeadership("x")).rejects.toBeInstanceOf(TransferError);

      const [address] = await freeAddresses(1);
      const joining = nodes.make("d", address ?? "");
      await joining.node.start();
      await expect(joining.node.changeMembership({ remove: ["c"] })).rejects.toBeInstanceOf(NotLeaderError);
      const { configuration } = await leader.node.changeMembership({ add: { d: address ?? "" } });
      expect(configuration.learners).toEqual(["d"]);
      const { index } = await leader.node.propose("one");
      await waitFor(joining.node, ({ applied }) => applied.index >= index);
      expect(joining.machine.words).toEqual(["one"]);

      expect(await leader.node.transferLeadership(follower.node.id)).toBe(follower.node.id);
      await waitFor(follower.node, ({ leadership }) => leadership?.established === true);
      await waitFor(other.node, ({ leaderId }) => leaderId === follower.node.id);
      expect((await other.node.propose("two")).value).toBe(2);
    },
  );

  long(it.concurrent)("send a large snapshot to a node that needs compacted entries", async () => {
    const nodes = newNodes();
    const [leader, follower] = await nodes.three();
    const words = Array.from({ length: 30 }, (_, at) => `${at} ${"z".repeat(100_000)}`);
    await leader.node.proposeBatch(words);
    const { last } = await leader.node.takeSnapshot();
    leader.node.compactLog(last.index);
    await waitFor(leader.node, ({ compacted }) => compacted.index === last.index);
    const [address] = await freeAddresses(1);
    const joining = nodes.make("d", address ?? "");
    await joining.node.start();
    await leader.node.changeMembership({ add: { d: address ?? "" } });
    await waitFor(joining.node, ({ applied }) => applied.index >= last.index);
    expect(joining.machine.words).toEqual(words);
    expect(joining.events.map(({ type }) => type)).toContain("SnapshotInstalled");
    expect((await follower.node.propose("more")).value).toBe(31);
  });

  it.concurrent("use renewed certificates without a restart, also after a failed read", async () => {
    const nodes = newNodes();
    const authority = new Authority("the cluster");
    const [a = "", b = ""] = await freeAddresses(2);
    const old = new Authority("an old authority").node("rxraft", "a");
    const tls = jest.fn(() => old);
    const { node } = nodes.make("a", a, { peers: { a }, tls });
    const learner = nodes.make("b", b, { tls: authority.node("rxraft", "b") }).node;
    await Promise.all([node.start(), learner.start()]);
    node.campaign();
    await waitFor(node, ({ leadership }) => leadership?.established === true);
    await node.changeMembership({ add: { b } });
    await waitFor(node, ({ unreachable }) => "b" in unreachable);
    tls.mockReturnValue(authority.node("rxraft", "a")).mockImplementationOnce(() => {
      throw new Error("EMFILE: too many open files");
    });
    expect(await waitFor(learner, ({ leaderId }) => leaderId !== null)).toMatchObject({ leaderId: "a" });
  });

  long(it.concurrent)("transfer leadership when the leader stops", async () => {
    const nodes = newNodes();
    const [leader, follower, other] = await nodes.three();
    await leader.node.stop();
    expect(leader.events).toContainEqual(
      expect.objectContaining({ type: "LeadershipTransferEnded", outcome: "transferred" }),
    );
    const led = await Promise.any(
      [follower, other].map(({ node }) => waitFor(node, ({ leadership }) => leadership?.established === true)),
    );
    expect(led.leaderId).not.toBe(leader.node.id);
  });
});
