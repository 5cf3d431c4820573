import {
  MemoryNetwork,
  MemoryStorage,
  type NodeOptions,
  openReplicated,
  type ReplicatedNode,
} from "../../lib/index.js";
import { defined } from "../support/defined.js";
import { ManualClock } from "../support/manual-clock.js";
import { MemoryCluster, outcomeOf } from "../support/memory-cluster.js";

describe("a replicated store without a leader", () => {
  let clock: ManualClock;
  let network: MemoryNetwork;
  beforeEach(() => {
    clock = new ManualClock();
    network = new MemoryNetwork({ clock });
  });

  const open = (
    id: string,
    settings: Pick<NodeOptions<never, never>, "maxPendingReads"> = {},
    onCreated: (node: ReplicatedNode<number, number>) => void = () => undefined,
  ) =>
    openReplicated({
      node: {
        id,
        peers: { a: "", b: "", c: "" },
        storage: new MemoryStorage(),
        transport: network.transport(),
        seed: id.charCodeAt(0),
        clock,
        ...settings,
      },
      reducer: (sum: number, by: number) => sum + by,
      initial: 7,
      onCreated,
    });

  /** Lets 10 s pass. Returns the result of each call, or its error as text. */
  const resultsOf = async (...calls: Promise<unknown>[]): Promise<unknown[]> => {
    const results = Promise.all(calls.map((call) => call.catch(String)));
    await clock.advance(10_000);
    return results;
  };

  it("a read right after opening waits for a leader", async () => {
    const stores = await Promise.all([open("a"), open("b"), open("c")]);
    expect(await resultsOf(...stores.flatMap((store) => [store.read(), store.node.read()]))).toEqual([
      7, 7, 7, 7, 7, 7,
    ]);
  });

  it("a read outlasts the loss of the leader", async () => {
    const [a, b] = await Promise.all([open("a"), open("b"), open("c")]);
    await resultsOf(a.dispatch(1));
    expect(b.node.metrics.value.leaderId).toBe("a");
    const read = b.read();
    network.isolate("a");
    expect(await resultsOf(read)).toEqual([8]);
  });

  it("waiting reads are bounded, and end with their signal or the store", async () => {
    const store = await open("a", { maxPendingReads: 2 });
    const controller = new AbortController();
    const reads = [outcomeOf(store.read({ signal: controller.signal })), outcomeOf(store.read())];
    await clock.advance(100);
    reads.push(outcomeOf(store.read()));
    await clock.advance(100);
    controller.abort("enough");
    await resultsOf(store.stop());
    expect(reads).toMatchObject([
      { error: "enough" },
      { error: { code: "RAFT_STOPPED" } },
      { error: { code: "RAFT_OVERLOADED" } },
    ]);
  });

  it("a timeout names the missing founder", async () => {
    const [a] = await Promise.all([open("a"), open("b")]);
    expect(await resultsOf(a.dispatch(1, { timeoutMs: 2999.9 }), a.read({ timeoutMs: 3000 }))).toEqual([
      expect.stringMatching(/dispatch did not finish within 3000 ms: no leader.*bootstraps a cluster.*No answer: c;/),
      expect.stringMatching(/read did not finish within 3000 ms: no leader.*bootstraps a cluster.*No answer: c;/),
    ]);
  });

  it("a timeout names the unreachable voters, on the leader and on a follower", async () => {
    const [a, b] = await Promise.all([open("a"), open("b"), open("c")]);
    await resultsOf(a.dispatch(1), b.dispatch(1));
    network.isolate("a");
    network.isolate("b");
    await clock.settle();
    expect(
      await resultsOf(a.dispatch(1, { timeoutMs: 50 }), a.read({ timeoutMs: 50 }), b.dispatch(1, { timeoutMs: 3000 })),
    ).toEqual([
      expect.stringMatching(/Indeterminate.*this node is the leader, but b and c are unreachable/),
      expect.stringMatching(/within 50 ms: this node is the leader, but b and c are unreachable/),
      expect.stringMatching(/within 3000 ms: no leader is known; a and c are unreachable/),
    ]);
  });

  it("onCreated gets the node before its first event", async () => {
    const types: string[] = [];
    await open("a", {}, (node) => node.events.subscribe(({ type }) => types.push(type)));
    expect(types[0]).toBe("NodeStarted");
  });
});

describe("calls through a follower", () => {
  let cluster: MemoryCluster;
  afterEach(() => cluster.stop());

  const start = async (settings = {}) => {
    cluster = await MemoryCluster.started({ settings });
    const leader = await cluster.leader();
    const [follower, other] = cluster.others(leader);
    return { leader, follower: defined(follower).node, other: defined(other) };
  };

  it("the caller's time limit counts, not the leader's requestTimeoutMs", async () => {
    const { follower } = await start({ requestTimeoutMs: 10 });
    cluster.network.setFaults({ delayMs: [30, 30] });
    const calls = [
      outcomeOf(follower.read("", { timeoutMs: 1000 })),
      outcomeOf(follower.propose("x", { timeoutMs: 1000 })),
    ];
    await cluster.advance(1000);
    expect(calls).toMatchObject([{ state: "resolved" }, { state: "resolved" }]);
  });

  it("changeMembership and transferLeadership are forwarded, with their results and their errors", async () => {
    const { follower, other } = await start();
    const outcomes = [];
    for (const call of [
      () => follower.changeMembership({ remove: ["nobody"] }),
      () => follower.transferLeadership("nobody"),
      () => follower.changeMembership({ demote: [other.id] }),
      () => follower.transferLeadership(follower.id),
    ]) {
      outcomes.push(outcomeOf<unknown>(call()));
      await cluster.advance(1000);
    }
    expect(outcomes).toMatchObject([
      { error: { code: "RAFT_MEMBERSHIP_CHANGE", outcome: "refused" } },
      { error: { code: "RAFT_TRANSFER", outcome: "refused" } },
      { value: { configuration: { learners: [other.id] } } },
      { value: follower.id },
    ]);
  });

  it("the outcome of a forwarded change is unknown if the leader fails before its answer", async () => {
    const { leader, follower, other } = await start();
    const change = outcomeOf(follower.changeMembership({ demote: [other.id] }));
    cluster.crash(leader.id);
    await cluster.advance(1000);
    expect(change.error).toMatchObject({ code: "RAFT_MEMBERSHIP_CHANGE", outcome: "indeterminate" });
  });
});
