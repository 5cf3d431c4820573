import { CoreCluster, HEARTBEAT_MS } from "../../support/core-cluster.js";
import { defined } from "../../support/defined.js";

/** Three nodes with leader `a` and no messages in flight. */
function ledByA(options: ConstructorParameters<typeof CoreCluster>[0] = {}): CoreCluster {
  const cluster = new CoreCluster(options);
  cluster.elect("a");
  cluster.settle();
  return cluster;
}

describe("S22 the commit index in a heartbeat is at most the smaller of `matched` and the leader's commit index", () => {
  it("a heartbeat to a follower that is behind has the follower's matched index as its commit index", () => {
    const cluster = ledByA();
    cluster.isCut = (from, to) => from === "c" || to === "c";
    cluster.propose("a", "x", "y");
    cluster.settle();
    cluster.timeout("a");
    const { matched } = defined(cluster.status("a").peers["c"]);
    expect(cluster.status("a").committed.index).toBe(matched + 2);
    expect(cluster.sent("heartbeat", { to: "c" }).map(({ commit }) => commit)).toEqual([matched]);
    expect(cluster.sent("heartbeat", { to: "b" }).map(({ commit }) => commit)).toEqual([matched + 2]);
  });

  it("a heartbeat with a commit index past the follower's log is rejected, and commits nothing", () => {
    const cluster = ledByA();
    cluster.inject("a", "b", { type: "heartbeat", term: 2, round: 99, commit: 50 });
    expect(cluster.status("b").committed.index).toBe(2);
    expect(cluster.node("b").eventsOf("MessageRejected")).toHaveLength(1);
  });

  it("a follower commits no entry after the last one that the append has shown to match the leader's log", () => {
    const cluster = new CoreCluster({ logs: { b: [1, 1, 1] } });
    cluster.inject("a", "b", {
      type: "append",
      term: 2,
      round: 1,
      previous: { index: 1, term: 1 },
      commit: 3,
      entries: [],
    });
    expect(cluster.status("b").committed.index).toBe(1);
  });
});

describe("S23 the leader pauses sending when its window of messages in flight is full, and resumes after a loss", () => {
  it.each([
    { bound: "two messages", options: { maxInflightMessages: 2 }, sent: 2 },
    { bound: "the bytes of two entries", options: { maxInflightBytes: 40 }, sent: 2 },
    { bound: "fewer bytes than one entry has", options: { maxInflightBytes: 1 }, sent: 1 },
  ])("if the window is limited to $bound, sending pauses after $sent appends", ({ options, sent }) => {
    const cluster = ledByA({ options });
    for (const command of ["1", "2", "3", "4", "5"]) cluster.propose("a", command);
    expect(cluster.sent("append", { to: "b" })).toHaveLength(sent);
    expect(cluster.status("a").peers["b"]).toMatchObject({ inFlight: sent, state: "replicate" });
    cluster.take(); // all messages are lost
    cluster.propose("a", "6");
    expect(cluster.sent("append")).toEqual([]);
    cluster.runFor(5 * HEARTBEAT_MS);
    expect(cluster.status("b").committed).toEqual(cluster.status("a").lastLog);
    expect(cluster.status("a").peers["b"]).toMatchObject({ inFlight: 0, state: "replicate" });
  });

  it("the leader recovers from a lost acknowledgement within two heartbeats, and the follower appends no entry twice", () => {
    const cluster = ledByA();
    cluster.propose("a", "x");
    cluster.deliver({ to: "b" });
    cluster.persist("b");
    cluster.take();
    cluster.isCut = (from, to) => to === "c" || from === "c";
    cluster.runFor(2 * HEARTBEAT_MS);
    expect(cluster.status("a").committed).toEqual(cluster.status("a").lastLog);
    expect(
      cluster
        .node("b")
        .eventsOf("LatestLog")
        .filter(({ logId }) => logId.index === 3),
    ).toHaveLength(1);
  });

  it("after a lost connection, the leader returns to pipelining with the next heartbeat, even if no new connection is reported", () => {
    const cluster = ledByA();
    cluster.step("a", { type: "connection", peer: "b", up: false, error: "reset" });
    cluster.propose("a", "x");
    expect(cluster.sent("append", { to: "b" })).toEqual([]);
    expect(cluster.status("a").peers["b"]).toMatchObject({ state: "probe", inFlight: 0 });
    cluster.timeout("a");
    cluster.settle();
    expect(cluster.status("a").peers["b"]).toMatchObject({ state: "replicate", matched: 3, next: 4 });
  });
});

describe("S24 a slow follower whose next entries were compacted gets a snapshot, never an append with a guessed previous term", () => {
  // §7
  function behindCompaction(options: { logCacheBytes?: number } = {}): CoreCluster {
    const cluster = ledByA({ options });
    cluster.isCut = (from, to) => from === "c" || to === "c";
    for (const command of ["1", "2", "3", "4", "5"]) cluster.propose("a", command);
    cluster.settle();
    return cluster;
  }

  it("during the transfer of the snapshot, the leader sends the follower heartbeats, but no appends", () => {
    const cluster = behindCompaction();
    cluster.step("a", ...cluster.node("a").compact(6));
    cluster.isCut = () => false;
    cluster.runFor(3 * HEARTBEAT_MS);
    expect(cluster.node("a").snapshotSends).toEqual(["c"]);
    expect(cluster.status("a").peers["c"]).toMatchObject({ state: "snapshot", matched: 2 });
    cluster.propose("a", "x");
    cluster.timeout("a");
    expect(cluster.sent("append", { to: "c" })).toEqual([]);
    expect(cluster.sent("heartbeat", { to: "c" })).toHaveLength(1);
  });

  it("the leader repeats a failed transfer once the peer answers again, and sends appends after a successful transfer", () => {
    const cluster = behindCompaction();
    const leader = cluster.node("a");
    cluster.step("a", ...leader.compact(6));
    cluster.isCut = () => false;
    cluster.runFor(2 * HEARTBEAT_MS);
    cluster.step("a", { type: "snapshotSendEnded", peer: "c", outcome: "failed", ms: 5 });
    expect(leader.snapshotSends).toEqual(["c"]);
    cluster.runFor(2 * HEARTBEAT_MS);
    expect(leader.snapshotSends).toEqual(["c", "c"]);
    const snapshot = defined(leader.disk.snapshot);
    cluster.inject("a", "c", {
      type: "installSnapshot",
      term: 2,
      round: 1,
      snapshot,
      attempt: 1,
      offset: 0,
      data: new Uint8Array(100),
      checksum: 0,
      done: true,
    });
    cluster.step("c", ...cluster.node("c").install(defined(cluster.node("c").snapshotChunks[0]).chunk));
    cluster.settle();
    expect(cluster.status("a").peers["c"]).toMatchObject({ state: "replicate", matched: 7 });
    cluster.propose("a", "x");
    cluster.settle();
    expect(cluster.status("c")).toMatchObject({ committed: { index: 8 }, compacted: { index: 7 } });
  });

  it("if entries are compacted while they are read from storage, the leader sends a snapshot", () => {
    const cluster = behindCompaction({ logCacheBytes: 0 });
    const leader = cluster.node("a");
    cluster.isCut = () => false;
    for (let i = 0; leader.logReads.length === 0; i += 1) {
      cluster.timeout("a");
      cluster.deliver();
      cluster.deliver();
      if (i > 10) throw new Error("the leader reads nothing");
    }
    cluster.step("a", ...leader.compact(6));
    cluster.settle();
    expect(leader.snapshotSends).toEqual(["c"]);
    expect(cluster.sent("append", { to: "c" })).toEqual([]);
  });

  it("entries that are no longer in memory are read from storage", () => {
    const cluster = behindCompaction({ logCacheBytes: 0 });
    cluster.isCut = () => false;
    cluster.runFor(3 * HEARTBEAT_MS);
    expect(cluster.status("c")).toMatchObject({ committed: { index: 7 }, lastLog: cluster.status("a").lastLog });
    expect(cluster.node("c").disk.read(1, 9)).toEqual(cluster.node("a").disk.read(1, 9));
  });
});

describe("S25 entries commit without waiting for the leader's slow disk; the leader counts itself only once its entry is durable", () => {
  // thesis §10.2.1
  it("two followers with the entry are a majority of three nodes", () => {
    const cluster = ledByA();
    cluster.slowDisks.add("a");
    cluster.propose("a", "x");
    cluster.settle();
    expect(cluster.status("a")).toMatchObject({
      persisted: { index: 2 },
      committed: { index: 3 },
      applied: { index: 3 },
    });
  });

  it("one follower and a leader whose entry is not durable are not a majority", () => {
    const cluster = ledByA();
    cluster.slowDisks.add("a");
    cluster.isCut = (from, to) => from === "c" || to === "c";
    cluster.propose("a", "x");
    cluster.settle();
    expect(cluster.status("a")).toMatchObject({ peers: { b: { matched: 3 } }, committed: { index: 2 } });
    cluster.persist("a");
    expect(cluster.status("a").committed.index).toBe(3);
  });

  it("a follower acknowledges an entry only once the entry is durable", () => {
    const cluster = ledByA();
    cluster.slowDisks.add("b").add("c");
    cluster.propose("a", "x");
    cluster.settle();
    cluster.propose("a", "y");
    cluster.settle();
    expect(cluster.status("b")).toMatchObject({ lastLog: { index: 4 }, persisted: { index: 2 } });
    expect(cluster.status("a").peers["b"]?.matched).toBe(2);
    cluster.persist("b", 1);
    expect(cluster.sent("appendReply")).toMatchObject([{ matched: 3 }]);
  });
});

describe("S26 at the limit of uncommitted bytes, proposals are refused, and accepted again after a commit", () => {
  it("the limit counts the entries that this leader has appended and not committed", () => {
    const cluster = ledByA({ options: { maxUncommittedBytes: 100 } });
    const { proposals } = cluster.node("a");
    cluster.propose("a", "x", "y", "z", "w"); // 33 bytes each
    expect(proposals.at(-1)).toEqual({ term: 2, firstIndex: 3, accepted: 3, refusal: "overloaded" });
    cluster.propose("a", "v");
    expect(proposals.at(-1)).toMatchObject({ accepted: 0, refusal: "overloaded" });
    cluster.settle();
    cluster.propose("a", "v");
    expect(proposals.at(-1)).toEqual({ term: 2, firstIndex: 6, accepted: 1, refusal: null });
    cluster.settle();
    cluster.propose("a", "x".repeat(1000), "y");
    expect(proposals.at(-1)).toEqual({ term: 2, firstIndex: 7, accepted: 1, refusal: "overloaded" });
    cluster.settle();
    expect(cluster.status("b").committed.index).toBe(7);
  });

  it("a follower refuses proposals and names the leader", () => {
    const cluster = ledByA();
    cluster.propose("b", "x");
    expect(cluster.node("b").proposals).toMatchObject([{ accepted: 0, refusal: "notLeader" }]);
    expect(cluster.node("b").eventsOf("ProposalRejected")).toMatchObject([
      { count: 1, reason: "notLeader", leaderHint: "a" },
    ]);
  });
});

describe("S27 a follower learns a new commit index with the next heartbeat at the latest", () => {
  it("normally, the leader sends the new commit index at once", () => {
    const cluster = ledByA();
    cluster.propose("a", "x");
    cluster.settle();
    for (const id of ["b", "c"]) expect(cluster.status(id).committed.index).toBe(3);
  });

  it("if the message with the new commit index is lost, the next heartbeat repeats the commit index", () => {
    const cluster = ledByA();
    cluster.propose("a", "x");
    cluster.deliver({ type: "append" });
    for (const id of ["a", "b", "c"]) cluster.persist(id);
    cluster.deliver({ type: "appendReply" });
    cluster.take();
    expect([cluster.status("a").committed.index, cluster.status("b").committed.index]).toEqual([3, 2]);
    cluster.timeout("a");
    cluster.deliver({ type: "heartbeat" });
    for (const id of ["b", "c"]) expect(cluster.status(id).committed.index).toBe(3);
  });
});
