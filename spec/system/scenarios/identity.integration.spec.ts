import { channelOf } from "../../../lib/base/side-channels.js";
import type { MembershipChange } from "../../../lib/core/index.js";
import type { NodeId, PeerMessage } from "../../../lib/index.js";
import { MemoryTransport } from "../../../lib/node/transport/memory.js";
import { defined } from "../../support/defined.js";
import { MemoryCluster, type Outcome, outcomeOf } from "../../support/memory-cluster.js";
import { catchWarnings } from "../../support/warnings.js";

let cluster: MemoryCluster;
afterEach(() => cluster.stop());

/** Founds a cluster, which `a` leads, and commits the word "first" on every node. */
async function found(ids: readonly NodeId[] = ["a", "b", "c"]): Promise<void> {
  cluster = await MemoryCluster.started({ ids, isFounded: false });
  await (await cluster.leader(["a"])).node.propose("first");
  await cluster.advance(300);
}

async function change(at: NodeId, steps: MembershipChange, force = false): Promise<Outcome<unknown>> {
  const outcome = outcomeOf(cluster.node(at).changeMembership(steps, { force }));
  await cluster.until(() => outcome.state !== "pending");
  return outcome;
}

function votersOf(id: NodeId): string {
  const { voters, votersOutgoing } = cluster.node(id).metrics.value.membership.committed;
  return [...voters, ...votersOutgoing].join("");
}

function wordsOf(...ids: NodeId[]): string[] {
  return ids.map((id) => cluster.run(id).machine.words.join(" "));
}

/** The messages that a node sends in the next `ms`. */
async function sentBy(id: NodeId, ms: number): Promise<PeerMessage[]> {
  const sent: PeerMessage[] = [];
  cluster.network.intercept((from, _to, message) => {
    if (from === id) sent.push(message);
    return "deliver";
  });
  await cluster.advance(ms);
  cluster.network.intercept(null);
  return sent;
}

function saying(text: string): unknown {
  return { message: expect.stringContaining(text) as unknown };
}

describe("S80 a member that restarts with an empty disk", () => {
  test.each(["a", "b"])("%s becomes a voter again by itself, without a storm of messages", async (id) => {
    await found();
    cluster.empty(id);
    await cluster.start(id);
    expect((await sentBy(id, 5_000)).length).toBeLessThan(150); // 50 heartbeats are due
    const leader = await cluster.leader();
    expect(cluster.eventsOf(leader.id, "MemberLostData")).toMatchObject([saying(`${id} has lost its data`)]);
    expect(votersOf(id)).toBe("abc");

    cluster.crash(leader.id); // the next leader needs the vote of the emptied member
    await (await cluster.leader()).node.propose("second");
    await cluster.advance(300);
    expect(wordsOf(id)).toEqual(["first second"]);
  });

  test("forwards no call after it has forgotten its cluster, because another cluster could answer", async () => {
    await found();
    // The emptied member hears the leader's heartbeats, but gets no entries.
    cluster.network.intercept((_from, to, { type }) => (to === "b" && type === "append" ? "drop" : "deliver"));
    cluster.empty("b");
    await cluster.start("b");
    await cluster.until(() => cluster.node("b").metrics.value.leaderId === "a");
    const forwarded: PeerMessage[] = [];
    cluster.network.intercept((_from, to, message) => {
      if (message.type === "forwardRequest" && channelOf(message) !== "versions") forwarded.push(message);
      return to === "b" ? "drop" : "deliver";
    });
    await cluster.advance(5_000);
    const proposal = outcomeOf(cluster.node("b").propose("second"));
    await cluster.advance(100);
    expect(forwarded).toEqual([]);
    expect(proposal.error).toMatchObject({ name: "NotLeaderError" });
  });

  test("rejects a waiting read when it forgets its cluster", async () => {
    await found();
    cluster.network.intercept((_from, to, { type }) => (to === "b" && type === "append" ? "drop" : "deliver"));
    cluster.empty("b");
    await cluster.start("b");
    await cluster.until(() => cluster.node("b").metrics.value.leaderId === "a");
    const read = outcomeOf(cluster.node("b").read(""));
    await cluster.advance(100);
    expect(read.state).toBe("pending");
    cluster.network.isolate("b");
    await cluster.advance(5_000);
    expect(read.error).toMatchObject({ name: "NotLeaderError" });
  });

  test("acknowledges nothing", async () => {
    await found();
    cluster.crash("c");
    cluster.empty("b");
    await cluster.start("b");
    const proposal = outcomeOf(cluster.node("a").propose("second"));
    await cluster.advance(15_000);
    expect(proposal.state).toBe("rejected");
    expect(wordsOf("a", "b")).toEqual(["first", ""]);
  });

  test("grants no vote, so that a node without the last write can't win", async () => {
    await found();
    cluster.network.isolate("c");
    await cluster.node("a").propose("second");
    cluster.crash("a");
    cluster.empty("b");
    cluster.network.heal();
    await cluster.start("b");
    await cluster.advance(10_000);
    expect(cluster.eventsOf("b", "VoteGranted")).toEqual([]);
    expect(cluster.eventsOf("c", "MemberLostData")).toMatchObject([saying("Start the other voters")]);
    await cluster.start("a");
    await cluster.advance(5_000);
    expect(wordsOf("a", "b", "c")).toEqual(["first second", "first second", "first second"]);
  });

  test("does not count for the old majority of a joint configuration that removes it", async () => {
    await found();
    cluster.network.intercept((_from, _to, { type }) => (type === "append" ? "drop" : "deliver"));
    outcomeOf(cluster.node("a").changeMembership({ voters: ["a"] }));
    await cluster.until(() => cluster.node("a").metrics.value.membership.effective.votersOutgoing.length > 0);
    cluster.crash("c");
    cluster.empty("b");
    cluster.network.intercept(null);
    await cluster.start("b");
    await cluster.advance(10_000);
    expect([votersOf("a"), cluster.node("a").metrics.value.leaderId]).toEqual(["abc", null]);
    await cluster.start("c");
    await cluster.until(() => votersOf("a") === "a");
  });

  test("votes again when its old disk is back", async () => {
    await found(["a", "b"]);
    const disk = cluster.disk("b");
    cluster.empty("b");
    await cluster.start("b");
    await cluster.advance(5_000);
    cluster.crash("b");
    cluster.disks.set("b", disk);
    await cluster.start("b");
    await expect((await cluster.leader()).node.propose("second")).resolves.toMatchObject({ value: 2 });
  });

  test("stops with advice if its `peers` made it found a second cluster alone", async () => {
    await found();
    cluster.empty("c");
    await cluster.start("c", { peers: { c: "c:1" } });
    await cluster.advance(1_000);
    expect(String(cluster.run("c").ended)).toContain("move its data directory aside, and start it without `peers`");
  });
});

test("S80 a member whose disk has lost its newest entries is reported, and gets them again", async () => {
  await found();
  const { index } = await cluster.node("a").propose("second");
  await cluster.advance(300);
  cluster.crash("b");
  const write = { id: 0, hardState: null, truncateAfter: index - 1, entries: [] };
  cluster.disk("b").image.apply({ type: "append", write });
  cluster.disk("b").image.commit = null; // with its commit index, b would notice the loss itself
  await cluster.start("b");
  expect((await sentBy("b", 1_000)).length).toBeLessThan(20);
  expect(cluster.eventsOf("a", "MemberLostData")).toMatchObject([saying("its disk ignores fsync")]);
  expect(wordsOf("b")).toEqual(["first second"]);
});

test("S81 two emptied members found no second cluster, with or without the third", async () => {
  await found();
  cluster.crash("c");
  for (const id of ["a", "b"]) cluster.empty(id);
  for (const id of ["a", "b"]) await cluster.start(id);
  await cluster.advance(10_000);
  await cluster.start("c");
  await cluster.advance(10_000);
  expect(cluster.eventsOf("a", "FoundingDelayed")).toMatchObject([
    saying("No answer: c"),
    saying("an existing cluster lists it as a member"),
  ]);
  const advice = saying("rxraft recover --lost-majority");
  expect(cluster.eventsOf("c", "MemberLostData")).toMatchObject([advice, advice]);
  expect(cluster.ids.flatMap((id) => cluster.eventsOf(id, "NewLeader", "ClusterBootstrapped"))).toEqual([]);
});

describe("S81 all founders of a cluster that has grown lose their disks", () => {
  async function growAndEmpty(founders: readonly NodeId[], added: readonly NodeId[]): Promise<void> {
    await found(founders);
    for (const id of added) {
      await cluster.join(id);
      await change("a", { add: { [id]: id }, promote: [id] });
    }
    await cluster.advance(300);
    for (const id of founders) cluster.empty(id);
    for (const id of founders) await cluster.start(id);
    await cluster.advance(20_000);
  }

  test("a minority rejoins", async () => {
    await growAndEmpty(["a", "b"], ["c", "d", "e"]);
    expect([votersOf("a"), ...wordsOf("a", "b")]).toEqual(["abcde", "first", "first"]);
  });

  test("a majority founds no second cluster", async () => {
    await growAndEmpty(["a", "b", "c"], ["d", "e"]);
    expect(cluster.eventsOf("a", "FoundingDelayed", "ClusterBootstrapped")).toMatchObject([saying("--lost-majority")]);
  });

  test("a single founder stops, although the other member can't lead", async () => {
    await growAndEmpty(["a"], ["b"]);
    expect(String(cluster.run("a").ended)).toContain("bootstrapped a second cluster");
  });
});

describe("S82 edited `peers`", () => {
  test("are reported with the way to add members, and this way works", async () => {
    using warnings = catchWarnings(/RXRAFT_PEERS_DIFFER/);
    await found(["a"]);
    const peers = { a: "a:1", b: "b:1", c: "c:1" };
    await cluster.restart("a", { peers });
    for (const id of ["b", "c"]) await cluster.join(id, { peers });
    await cluster.advance(5_000);
    expect(warnings).toHaveLength(2);
    expect(cluster.eventsOf("a", "PeersIgnored")).toMatchObject([saying("Not in the cluster: b, c; to add a member")]);
    expect(cluster.eventsOf("b", "FoundingDelayed", "RemovedFromCluster")).toMatchObject([saying("rxraft member add")]);
    await expect(cluster.node("b").propose("lost")).rejects.toMatchObject({ name: "NotLeaderError" });

    await change("a", { add: { b: "b:1", c: "c:1" } });
    await cluster.until(() => votersOf("c") === "abc");
    expect(wordsOf("b", "c")).toEqual(["first", "first"]);
  });

  test("are reported for other addresses and for missing members; unchanged `peers` are not", async () => {
    await found();
    await cluster.restart("b", { peers: { a: "new:1", b: "b:1" } });
    await cluster.restart("c");
    const [report] = cluster.eventsOf("b", "PeersIgnored");
    expect(report?.message).toMatch(/Not in `peers`: c;.* a is stored at a:1;.*rxraft recover --addresses/);
    expect(cluster.eventsOf("c", "PeersIgnored")).toEqual([]);
  });

  test("found nothing while the founders have different lists", async () => {
    cluster = new MemoryCluster({ isFounded: false });
    await cluster.start("a", { peers: { a: "a:1", b: "b:1" } });
    for (const id of ["b", "c"]) await cluster.start(id);
    await cluster.advance(5_000);
    expect(cluster.eventsOf("a", "FoundingDelayed")).toMatchObject([saying("give all peers the same list")]);
    expect(cluster.ids.flatMap((id) => cluster.eventsOf(id, "ClusterBootstrapped"))).toEqual([]);
  });
});

test.each([[["x"]], [["x", "y"]]])("S83 a server of the cluster %j is added: both sides refuse", async (ids) => {
  await found();
  for (const id of ids) await cluster.join(id, { peers: Object.fromEntries(ids.map((each) => [each, each])) });
  await (await cluster.leader(["x"])).node.propose("other");
  const { error } = await change("a", { add: { x: "x" }, promote: ["x"] });
  expect(String(error)).toContain("belongs to no other cluster");
  for (const id of ["a", "x"]) {
    expect(cluster.eventsOf(id, "MessageRejected").map(({ reason }) => reason)).toEqual([
      expect.stringContaining("different clusters"),
    ]);
    expect(cluster.eventsOf(id, "LeadershipLost")).toEqual([]);
  }
  expect([votersOf("a"), ...wordsOf("a", "x")]).toEqual(["abc", "first", "other"]);
});

test("S84 an emptied server does not elect a server that returns with an old configuration", async () => {
  await found();
  cluster.crash("c");
  await change("a", { remove: ["c"] });
  await cluster.node("a").propose("second");
  await change("a", { remove: ["b"] });
  cluster.empty("b");
  cluster.network.isolate("a");
  await cluster.start("b", { peers: undefined as never });
  await cluster.start("c");
  await cluster.advance(10_000);
  expect(cluster.eventsOf("c", "ElectionStarted")).toEqual([]);

  cluster.network.heal();
  await change("a", { add: { b: "b:1" }, promote: ["b"] });
  await cluster.advance(3_000);
  expect(wordsOf("a", "b")).toEqual(["first second", "first second"]);
  expect(cluster.eventsOf("c", "RemovedFromCluster")).toHaveLength(1);
});

test.each([
  ["before", 2_000],
  ["after", 0],
])("S85 a late reply of a former incarnation arrives %s the new one answers", async (_, startAfterMs) => {
  await found();
  cluster.network.intercept((from) => (from === "c" ? { delayMs: 1_000 } : "deliver"));
  await cluster.node("a").propose("second");
  await cluster.advance(10);
  cluster.network.intercept(null);
  cluster.empty("c");
  await change("a", { remove: ["c"] });
  await change("a", { add: { c: "c:1" } });
  await cluster.advance(startAfterMs);
  await cluster.start("c");
  await cluster.advance(3_000);
  expect([votersOf("a"), ...wordsOf("c")]).toEqual(["abc", "first second"]);
  expect(new Set((await sentBy("a", 1_000)).map(({ type }) => type))).toEqual(new Set(["heartbeat"]));
});

/** Crashes a node, and returns a function that sends any message in its name. */
async function impersonate(id: NodeId): Promise<(to: NodeId, message: PeerMessage) => void> {
  cluster.crash(id);
  const transport = cluster.network.transport();
  await transport.start({ clusterId: "rxraft", nodeId: id });
  transport.setPeers(new Map(cluster.ids.map((each) => [each, ""])));
  const { history } = defined(cluster.node("a").metrics.value.membership.committed.identity);
  return (to, message) => transport.send(to, { ...message, history });
}

test("S86 a follower stops when a leader contradicts its committed entries", async () => {
  await found();
  const send = await impersonate("c");
  send("b", { type: "append", term: 9, round: 1, previous: { index: 3, term: 8 }, commit: 0, entries: [] });
  await cluster.advance(10);
  expect(String(cluster.run("b").ended)).toContain("keep all data directories");
});

test("S89 a removed server can't write, change the members, or replace the leader", async () => {
  await found();
  await change("a", { remove: ["c"] });
  await cluster.advance(300);
  const { term, lastLog } = cluster.node("a").metrics.value;
  const send = await impersonate("c");
  const request = {
    type: "changeMembership",
    change: { add: { c: "c:1" } },
    expected: null,
    force: true,
    timeoutMs: 99,
  };
  const calls = { propose: Uint8Array.of(0xa1, 0x78), admin: Buffer.from(JSON.stringify(request)) };
  for (const [id, operation] of (["propose", "admin"] as const).entries())
    send("a", { type: "forwardRequest", id, operation, payload: calls[operation], timeoutMs: 1_000 });
  for (const to of ["a", "b"]) {
    send(to, { type: "heartbeat", term, round: 1, commit: 0 });
    send(to, { type: "append", term: term + 50, round: 1, previous: lastLog, commit: 0, entries: [] });
    send(to, { type: "voteRequest", term: term + 50, lastLog, transfer: true });
    send(to, { type: "voteReply", term: term + 50, granted: false });
  }
  await cluster.advance(1_000);
  for (const id of ["a", "b"]) {
    expect(cluster.node(id).metrics.value).toMatchObject({ term, leaderId: "a", lastLog });
    expect(cluster.eventsOf(id, "MessageRejected")).toMatchObject([{ from: "c" }]);
  }
});

describe("S90 a change that could leave the cluster without a majority", () => {
  test.each<[MembershipChange, string]>([
    [{ remove: ["b"] }, "c is down"],
    [{ demote: ["b"] }, "c is down"],
    [{ remove: ["a"] }, "c is down"],
    [{ setAddress: { b: "mistyped:1" } }, "b gets an untested address"],
    [{ add: { d: "mistyped:1" }, promote: ["d"] }, "no answer from d"],
  ])("%j does not begin just after c has crashed", async (steps, reason) => {
    await found();
    cluster.crash("c");
    expect(String((await change("a", steps)).error)).toContain(reason);
    expect(votersOf("a")).toBe("abc");
    await expect(cluster.node("b").propose("second")).resolves.toMatchObject({ value: 2 });
  });

  test("does not count a voter with a wrong address that answers on its own connection", async () => {
    await found();
    const { transport } = cluster.run("a").options;
    if (!(transport instanceof MemoryTransport)) throw new Error("the cluster uses another transport");
    transport.connectionChanged({ peer: "c", up: false, error: "ECONNREFUSED" });
    expect(String((await change("a", { setAddress: { b: "new:1" } })).error)).toContain("c is down");
  });

  test("waits for the missing voter", async () => {
    await found();
    cluster.crash("c");
    const outcome = outcomeOf(cluster.node("a").changeMembership({ remove: ["b"] }));
    await cluster.advance(2_000);
    await cluster.start("c");
    await cluster.advance(1_000);
    expect([outcome.state, votersOf("a")]).toEqual(["resolved", "ac"]);
  });

  test("never begins if its caller gives up while it waits", async () => {
    await found();
    cluster.crash("c");
    const caller = new AbortController();
    const outcome = outcomeOf(cluster.node("a").changeMembership({ remove: ["b"] }, { signal: caller.signal }));
    await cluster.advance(1_000);
    caller.abort();
    await cluster.start("c");
    await cluster.advance(3_000);
    expect([outcome.state, votersOf("a")]).toEqual(["rejected", "abc"]);
  });

  test("does not happen by half when a new voter starts too late", async () => {
    await found();
    const { error } = await change("a", { add: { d: "d" }, promote: ["d"], remove: ["b"] });
    expect(String(error)).toContain("the new servers stay learners");
    await cluster.join("d");
    await cluster.advance(3_000);
    expect([votersOf("a"), ...wordsOf("d")]).toEqual(["abc", "first"]);
  });

  test("begins with `force`, and ends when the missing voter is back", async () => {
    await found();
    cluster.crash("c");
    expect((await change("b", { remove: ["b"] }, true)).error).toMatchObject({ outcome: "indeterminate" });
    await cluster.start("c");
    await cluster.advance(5_000);
    expect(votersOf("a")).toBe("ac");
  });
});

describe("S95 a removed server reports its removal and becomes quiet", () => {
  async function expectRemoved(id: NodeId): Promise<void> {
    await cluster.advance(3_000);
    expect(cluster.eventsOf(id, "RemovedFromCluster")).toMatchObject([saying("stop this node")]);
    expect(await sentBy(id, 10_000)).toEqual([]);
    expect(cluster.node(id).metrics.value).toMatchObject({ role: "learner", leaderId: null });
    await expect(cluster.node(id).propose("lost")).rejects.toThrow("the cluster has removed this node");
  }

  test.each(["a", "c"])("%s, which may be added again", async (id) => {
    await found();
    await change("a", { remove: [id] });
    await expectRemoved(id);
    await change("b", { add: { [id]: `${id}:1` }, promote: [id] });
    await cluster.advance(300);
    await expect(cluster.node(id).propose("second")).resolves.toMatchObject({ value: 2 });
  });

  test("a learner that was down at the time", async () => {
    await found();
    await change("a", { demote: ["c"] });
    cluster.crash("c");
    await change("a", { remove: ["c"] });
    await cluster.start("c");
    await expectRemoved("c");
  });
});

describe("S96 administrative calls on any node", () => {
  test("changes in a row wait for each other, and for automatic promotions", async () => {
    await found();
    cluster.network.setFaults({ delayMs: [1, 20] });
    for (const id of ["d", "e", "f", "g"]) await cluster.join(id);
    const outcomes = [await change("a", { add: { d: "d" } }), await change("b", { add: { e: "e" } })];
    outcomes.push(outcomeOf(cluster.node("b").changeMembership({ add: { f: "f" } })));
    outcomes.push(outcomeOf(cluster.node("c").changeMembership({ add: { g: "g" } })));
    await cluster.until(() => votersOf("a") === "abcdefg");
    expect(outcomes.map(({ state }) => state)).toEqual(["resolved", "resolved", "resolved", "resolved"]);
  });

  test.each([
    ["the leader", "a", ["b", "c"]],
    ["itself", "b", ["a", "c"]],
  ])("a follower removes %s, and gets the answer", async (_, id, voters) => {
    await found();
    cluster.network.setFaults({ delayMs: [1, 20] });
    expect((await change("b", { remove: [id] })).value).toMatchObject({ configuration: { voters } });
  });

  test.each(["b", "c"])("the follower b transfers leadership to %s", async (to) => {
    await found();
    cluster.network.setFaults({ delayMs: [1, 20] });
    const outcome = outcomeOf(cluster.node("b").transferLeadership(to));
    await cluster.advance(1_000);
    expect([outcome.value, cluster.node("a").metrics.value.leaderId]).toEqual([to, to]);
  });

  test("a change whose answer is lost is indeterminate", async () => {
    await found();
    cluster.network.intercept((_from, _to, { type }) => (type === "forwardReply" ? "drop" : "deliver"));
    expect((await change("b", { demote: ["c"] })).error).toMatchObject({ outcome: "indeterminate" });
    expect(votersOf("a")).toBe("ab");
  });
});
