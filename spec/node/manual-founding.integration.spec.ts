import { createRaftNode, type NodeId } from "../../lib/index.js";
import { MemoryCluster, type Outcome, outcomeOf } from "../support/memory-cluster.js";

let cluster: MemoryCluster;
afterEach(() => cluster.stop());

async function startManual(ids: readonly NodeId[] = ["a", "b", "c"]): Promise<void> {
  cluster = await MemoryCluster.started({ ids, isFounded: false, settings: { founding: "manual" } });
}

async function ended<T>(call: Promise<T>): Promise<Outcome<T>> {
  const outcome = outcomeOf(call);
  await cluster.until(() => outcome.state !== "pending");
  return outcome;
}

const foundings = (): unknown[] => cluster.ids.flatMap((id) => cluster.eventsOf(id, "ClusterBootstrapped"));

describe("without the option `founding`", () => {
  async function startAt(address: string, isInMemory: boolean, founding?: "auto"): Promise<void> {
    cluster = await MemoryCluster.started({
      ids: ["a", "b"],
      isFounded: false,
      settings: { peers: { a: "127.0.0.1:1", b: { address } }, ...(founding && { founding }) },
      createNode: (options) => createRaftNode({ ...options, storage: Object.assign(options.storage, { isInMemory }) }),
    });
  }

  test.each(["10.0.0.2:1", "b:1", "127.example.com:1", "[2001:db8::2]:1", "0.0.0.0:1"])(
    "empty disks with a peer at %s wait, and name both ways to bootstrap",
    async (address) => {
      await startAt(address, false);
      const ways = /`rxraft init` or call found\(\)/;
      for (const waitMs of [0, 20_000]) {
        await cluster.advance(waitMs);
        expect(String((await ended(cluster.node("b").propose("x"))).error)).toMatch(ways);
        expect(String((await ended(cluster.node("b").read(""))).error)).toMatch(ways);
      }
      expect(cluster.node("b").metrics.value.problems[0]?.nextStep).toMatch(ways);
      expect(foundings()).toEqual([]);
      expect((await ended(cluster.node("a").found())).value).toBe(true);
      await (await cluster.leader()).node.propose("x");
    },
  );

  test.each([
    ["127.0.0.2:1", false, undefined],
    ["LOCALHOST:2", false, undefined],
    ["[::1]:2", false, undefined],
    ["b", false, undefined],
    ["10.0.0.2:1", true, undefined],
    ["10.0.0.2:1", false, "auto"],
  ] as const)("a peer at %s, in memory: %s, with %s, needs no operator", async (address, isInMemory, founding) => {
    await startAt(address, isInMemory, founding);
    await cluster.advance(5_000);
    expect(foundings()).toHaveLength(1);
  });
});

describe("a manual founding", () => {
  test.each([[["a"]], [["a", "b", "c"]]])("of %j waits for found(), and says so", async (ids) => {
    await startManual(ids);
    await cluster.advance(20_000);
    expect(foundings()).toEqual([]);
    expect(cluster.eventsOf("a", "FoundingDelayed").at(-1)?.message).toContain("`rxraft init` or call found() on a");
    expect(String((await ended(cluster.node("a").propose("x"))).error)).toContain("rxraft init");

    expect((await ended(cluster.node("a").found())).value).toBe(true);
    expect(cluster.disk("a").image.lastLog.index).toBeGreaterThan(0);
    await (await cluster.leader()).node.propose("x");
    await cluster.advance(300);
    for (const id of ids) expect(await cluster.node(id).found()).toBe(false);
    expect(foundings()).toHaveLength(1);
  });

  test("is refused on a node that can't found, with the node that can", async () => {
    await startManual();
    await cluster.join("d");
    await expect(cluster.node("b").found()).rejects.toThrow(/"a", because only the peer whose id sorts first/);
    await expect(cluster.node("d").found()).rejects.toThrow("a node without `peers`");
  });

  test.each(["time limit", "signal", "restart"])("loses its permission with the call's %s", async (end) => {
    await startManual();
    cluster.crash("c");
    const aborter = new AbortController();
    const call = outcomeOf(cluster.node("a").found({ timeoutMs: 4000, signal: aborter.signal }));
    await cluster.advance(3990);
    expect(call.state).toBe("pending");
    if (end === "time limit") await cluster.advance(10);
    else if (end === "signal") aborter.abort(new Error("No answer: c is enough"));
    else await ended(cluster.node("a").stop()).then(() => cluster.restart("a"));
    await cluster.settle();
    expect(String(call.error)).toContain(end === "restart" ? "StoppedError" : "No answer: c");
    await cluster.start("c");
    await cluster.advance(20_000);
    expect(foundings()).toEqual([]);
  });

  test("founds nothing together with an automatic one", async () => {
    await startManual();
    await cluster.restart("c", { founding: "auto" });
    expect(String((await ended(cluster.node("a").found())).error)).toContain("Different `peers` or `founding`: c");
  });

  test("is refused if the mode is misspelt", async () => {
    await startManual();
    expect(() => cluster.create("a", { founding: "by hand" as never })).toThrow('"auto" or "manual"');
  });

  test.each([
    ["a", "bcde"],
    ["abc", "defg"],
  ])("keeps the emptied founders %s, cut off from %s, from acknowledging; they rejoin later", async (first, later) => {
    const [founders, others] = [first.split(""), later.split("")];
    await startManual(founders);
    await ended(cluster.node("a").found());
    await cluster.leader();
    for (const id of others) await cluster.join(id);
    const add = Object.fromEntries(others.map((id) => [id, `${id}:1`]));
    await ended(cluster.node("a").changeMembership({ add, promote: others }));
    await ended(cluster.node("a").propose("kept"));
    await cluster.advance(300);
    for (const id of founders) cluster.empty(id);
    cluster.network.partition(founders, others);
    for (const id of founders) await cluster.start(id);
    await cluster.advance(10_000);
    expect((await ended(cluster.node("a").propose("lost"))).error).toMatchObject({ name: "NotLeaderError" });

    cluster.network.heal();
    await cluster.until(() => founders.every((id) => cluster.run(id).machine.words.join() === "kept"));
    expect(foundings()).toEqual([]);
  });
});
