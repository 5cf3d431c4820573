import type { NodeId } from "../../lib/index.js";
import { MemoryCluster, outcomeOf } from "../support/memory-cluster.js";

const OTHER_SERVICE = { b: "b:1", x: "x:1", y: "y:1" };

let cluster: MemoryCluster;
afterEach(() => cluster.stop());

/** Leaves the cluster a, b, c with the word "first", and b with an empty disk. */
async function emptyB(source = "the log"): Promise<void> {
  cluster = await MemoryCluster.started({ isFounded: false });
  await (await cluster.leader(["a"])).node.propose("first");
  if (source === "a snapshot") {
    const snapshot = outcomeOf(cluster.node("a").takeSnapshot());
    await cluster.until(() => snapshot.state === "resolved");
    cluster.node("a").compactLog(snapshot.value?.last.index ?? 0);
  }
  cluster.empty("b");
}

const wordsOf = (id: NodeId): string => cluster.run(id).machine.words.join(" ");

describe("an empty node with `peers`", () => {
  test.each(["the log", "a snapshot"])(
    "refuses %s of a stranger, says why, and founds its own cluster",
    async (source) => {
      await emptyB(source);
      await cluster.start("b", { peers: OTHER_SERVICE });
      await cluster.advance(10_000);
      expect(cluster.disk("b").image).toMatchObject({ lastLog: { index: 0 }, snapshot: null });
      expect(cluster.node("b").metrics.value.leaderId).toBeNull();
      expect(cluster.eventsOf("b", "FoundingDelayed").at(-1)?.message).toContain("at the same address: a; if such");

      for (const id of ["x", "y"]) await cluster.join(id, { peers: OTHER_SERVICE });
      await (await cluster.leader(["b", "x", "y"])).node.propose("other");
      await cluster.advance(300);
      expect(["a", "b", "x"].map(wordsOf)).toEqual(["first", "other", "other"]);
    },
  );

  test("holds its calls until it has joined, so that none reaches a stranger", async () => {
    const outcomes: unknown[] = [];
    for (const peers of [OTHER_SERVICE, { a: "a:1", b: "b:1" }]) {
      await emptyB();
      cluster.network.intercept((_from, to, { type }) => (to === "b" && type === "append" ? "drop" : "deliver"));
      const { node } = await cluster.start("b", { peers });
      await cluster.until(() => node.metrics.value.leaderId === "a");
      const calls = [outcomeOf(node.propose("second")), outcomeOf(node.read(""))];
      await cluster.advance(500);
      cluster.network.intercept(null);
      await cluster.advance(2000);
      outcomes.push([wordsOf("a"), ...calls.map(({ state, error }) => (error as Error | null)?.name ?? state)]);
      await cluster.stop();
    }
    expect(outcomes).toEqual([
      ["first", "NotLeaderError", "NotLeaderError"],
      ["first second", "resolved", "resolved"],
    ]);
  });

  test("joins a cluster whose first entry has other addresses, if a peer belongs to it", async () => {
    await emptyB();
    await cluster.start("b", { peers: { a: "moved:1", b: "b:1", c: "moved:2" } });
    await cluster.until(() => wordsOf("b") === "first");
    expect(JSON.stringify(cluster.events("b"))).not.toContain("Refused");
  });
});
