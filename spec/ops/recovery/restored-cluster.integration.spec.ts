import type { MembershipChange } from "../../../lib/core/membership.js";
import { type NodeId, ProposalRejectedError } from "../../../lib/index.js";
import { Dice } from "../../../lib/testing/simulation/plan.js";
import { MemoryCluster, outcomeOf } from "../../support/memory-cluster.js";
import { restore } from "../../support/operator-mistakes.js";

let cluster: MemoryCluster;
afterEach(() => cluster.stop());

async function restoreAmong(ids: string, running = ""): Promise<void> {
  cluster = await MemoryCluster.started({ ids: [...ids] });
  await cluster.leader();
  for (const id of ids) if (id !== "a" && !running.includes(id)) cluster.crash(id);
  await restore(cluster, "a");
  await cluster.advance(3_000);
}

async function settled<T>(call: Promise<T>): Promise<T> {
  const outcome = outcomeOf(call);
  await cluster.until(() => outcome.state !== "pending");
  return call;
}

/** The members that the refusal names; null if the write is acknowledged. */
async function awaited(id = "a"): Promise<string | null> {
  try {
    await settled(cluster.node(id).propose("word"));
    return null;
  } catch (error) {
    expect(error).toBeInstanceOf(ProposalRejectedError);
    expect(String(error)).toMatch(/with empty directories.* `rxraft member remove`/);
    return /while (.*) could go on/.exec(String(error))?.[1] ?? "";
  }
}

async function joinEmpty(id: NodeId): Promise<void> {
  cluster.empty(id);
  await cluster.start(id);
  await cluster.advance(3_000);
}

async function restart(id: NodeId): Promise<void> {
  await settled(cluster.node(id).takeSnapshot());
  cluster.crash(id);
  await cluster.start(id);
  await cluster.advance(5_000);
}

function change(members: MembershipChange): Promise<unknown> {
  return settled(cluster.node("a").changeMembership(members));
}

describe("a restored cluster", () => {
  test.each([
    ["a", ""],
    ["ab", "b"],
    ["abc", "c"],
    ["abcd", "bc"],
    ["abcde", "be"],
  ])("of %s takes writes once '%s' have joined it", async (ids, joining) => {
    await restoreAmong(ids);
    let missing = [...ids.slice(1)];
    for (const id of joining) {
      expect(await awaited()).toBe(missing.join(", "));
      expect(await settled(cluster.node("a").read("all"))).toEqual([]);
      await joinEmpty(id);
      missing = missing.filter((each) => each !== id);
    }
    expect(await awaited()).toBeNull();
    expect(await settled(cluster.node("a").read("all"))).toEqual(["word"]);
    expect(cluster.node("a").metrics.value.membership.effective.nodes["a"]).toEqual({ address: "a:1" });
  });

  test("refuses writes beside the old members, and after they have stopped", async () => {
    await restoreAmong("abc", "bc");
    expect(await awaited()).toBe("b, c");
    for (const id of "bc") cluster.crash(id);
    await cluster.advance(30_000);
    expect(await awaited()).toBe("b, c");
  });

  test("takes writes once the missing members are removed, whoever was added", async () => {
    await restoreAmong("abc");
    for (const id of "xy") await cluster.join(id);
    await change({ add: { x: "x:1", y: "y:1" }, promote: ["x", "y"] });
    expect(await awaited()).toBe("b, c");
    await change({ remove: ["b"] });
    expect(await awaited("x")).toBe("c");
    await change({ remove: ["c"] });
    expect(await awaited("x")).toBeNull();
  });

  test("goes on waiting after a snapshot, a restart and a change of the leader", async () => {
    await restoreAmong("abcde");
    await joinEmpty("b");
    await restart("a");
    await restart("b");
    await settled(cluster.node("a").transferLeadership("b"));
    expect([await awaited("a"), await awaited("b")]).toEqual(["c, d, e", "c, d, e"]);
  });

  test("goes on waiting if a change replaces the members' settings, and counts a learner that joins", async () => {
    await restoreAmong("abc");
    await change({ voters: ["a"], learners: ["b", "c"], nodes: { a: "a:1", b: "b:1", c: "c:1" } });
    expect(await awaited()).toBe("b, c");
    await joinEmpty("b");
    expect(await awaited()).toBeNull();
    expect(cluster.node("a").metrics.value.membership.effective.voters).toEqual(["a"]);
  });

  test.each([
    ["removed and added again", { remove: ["b", "c"] }, { add: { b: "b:1", c: "c:1" } }],
    ["demoted", { demote: ["b"] }, { add: { x: "x:1", y: "y:1" } }],
  ])("never waits again for members that were %s", async (how, first, second) => {
    await restoreAmong("abc");
    if (how === "demoted") await joinEmpty("b");
    await change(first);
    if (how === "demoted") cluster.crash("b");
    await change(second);
    await restart("a");
    expect(await awaited()).toBeNull();
  });

  test.each([1, 2, 3, 4, 5, 6])("takes writes exactly once a majority has joined (seed %d)", async (seed) => {
    const dice = new Dice(seed, "operator");
    const ids = "abcde".slice(0, 3 + (seed % 3));
    await restoreAmong(ids);
    const [old, running] = [new Set(ids.slice(1)), new Set<NodeId>()];
    while (old.size > 0) {
      const id = dice.pick([...old]);
      const step = dice.pick(["toggle", "toggle", "restart", "join"]);
      if (step === "restart") await restart("a");
      else if (step === "join") {
        for (const each of running) cluster.crash(each); // the old leader could take the empty member back
        running.clear();
        old.delete(id);
        await joinEmpty(id);
      } else if (running.delete(id)) cluster.crash(id);
      else await cluster.start(id).then(() => running.add(id));
      await cluster.advance(3_000);
      expect(await awaited()).toBe(2 * old.size < ids.length ? null : [...old].join(", "));
    }
  });
});
