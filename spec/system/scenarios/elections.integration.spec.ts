import type { VoteRequest } from "../../../lib/core/messages.js";
import { CoreCluster, HEARTBEAT_MS, MAX_TIMEOUT_MS, MIN_TIMEOUT_MS, NO_IDENTITY } from "../../support/core-cluster.js";

/** A vote request from a candidate with a newer log than every other server. */
function voteRequest(term: number, fields: Partial<VoteRequest> = {}): VoteRequest {
  return { type: "voteRequest", term, lastLog: { index: 99, term: term - 1 }, transfer: false, ...fields };
}

function isolate(cluster: CoreCluster, ...ids: string[]): void {
  cluster.isCut = (from, to) => ids.includes(from) !== ids.includes(to);
}

describe("S1 three nodes elect exactly one leader; a single node elects itself and applies nothing before its entry is durable", () => {
  // §5.2
  test.each(Array.from({ length: 20 }, (_, seed) => seed))("three nodes elect one leader, seed %i", (seed) => {
    const cluster = new CoreCluster({ options: { seed } });
    cluster.runFor(20 * MAX_TIMEOUT_MS);
    const leader = cluster.leader;
    expect(leader).not.toBeNull();
    for (const id of ["a", "b", "c"])
      expect(cluster.status(id)).toMatchObject({ leaderId: leader, role: id === leader ? "leader" : "follower" });
  });

  it("a single node campaigns at once, and waits for its disk at every step", () => {
    const cluster = new CoreCluster({ ids: ["a"] });
    const node = cluster.node("a");
    expect(node.status).toMatchObject({ role: "candidate", term: 2, persistedTerm: 1 });
    cluster.persist("a");
    expect(node.status).toMatchObject({ role: "leader", committed: { index: 0 } });
    cluster.propose("a", "x");
    expect(node.applying).toBeNull();
    cluster.persist("a", 1); // the no-op
    expect(node.status.committed).toEqual({ index: 2, term: 2 });
    expect(node.applying).toMatchObject({ from: 1, to: 2 });
    cluster.persist("a");
    expect(node.status.committed).toEqual({ index: 3, term: 2 });
  });
});

describe("S2 a candidate with a stale log never wins, and only durable entries count", () => {
  // §5.4.1
  it.each([
    { why: "a shorter log of the same term", stale: [1], others: [1, 1] },
    { why: "a longer log of an older term", stale: [1, 1, 1], others: [1, 2] },
  ])("a candidate loses with $why", ({ stale, others }) => {
    const cluster = new CoreCluster({ logs: { a: stale, b: others, c: others }, terms: { a: 2, b: 2, c: 2 } });
    cluster.timeout("a");
    cluster.settle();
    expect(cluster.status("a")).toMatchObject({ role: "follower", term: 2 });
    cluster.inject("a", "b", voteRequest(3, { lastLog: cluster.status("a").lastLog }));
    cluster.persist("b");
    expect(cluster.sent("voteReply", { from: "b" })).toEqual([
      { type: "voteReply", term: 3, granted: false, ...NO_IDENTITY },
    ]);
    cluster.runFor(10 * MAX_TIMEOUT_MS);
    expect(cluster.leader).not.toBeNull();
    expect(cluster.node("a").eventsOf("LeadershipAcquired")).toEqual([]);
  });

  it("an entry that is not durable doesn't help a candidate, and doesn't make a voter refuse", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    cluster.slowDisks.add("b").add("c");
    cluster.propose("a", "x");
    cluster.settle();
    const durable = cluster.status("b").persisted;
    expect(cluster.status("b").lastLog.index).toBe(durable.index + 1);
    cluster.now += MIN_TIMEOUT_MS;
    cluster.inject("b", "c", { type: "preVoteRequest", term: 3, lastLog: durable });
    expect(cluster.sent("preVoteReply", { from: "c" })).toEqual([
      { type: "preVoteReply", term: 3, granted: true, ...NO_IDENTITY },
    ]);
    cluster.take();
    cluster.timeout("b");
    expect(cluster.sent("preVoteRequest", { to: "c" })).toEqual([
      { type: "preVoteRequest", term: 3, lastLog: durable, ...NO_IDENTITY },
    ]);
    cluster.inject("b", "c", voteRequest(3, { lastLog: durable, transfer: true }));
    cluster.persist("c");
    expect(cluster.sent("voteReply", { from: "c" })).toEqual([
      { type: "voteReply", term: 3, granted: true, ...NO_IDENTITY },
    ]);
  });

  it("a candidate requests votes, and counts its own vote, only once its own vote is durable", () => {
    const cluster = new CoreCluster();
    cluster.timeout("a");
    cluster.deliver();
    cluster.deliver({ from: "b", type: "preVoteReply" });
    expect(cluster.status("a")).toMatchObject({ role: "candidate", term: 2 });
    expect(cluster.sent("voteRequest")).toEqual([]);
    cluster.inject("b", "a", { type: "voteReply", term: 2, granted: true });
    expect(cluster.status("a").role).toBe("candidate");
    cluster.persist("a");
    expect(cluster.sent("voteRequest")).toHaveLength(2);
    expect(cluster.status("a").role).toBe("leader");
  });
});

describe("S3 term and vote are durable together before any reply leaves, so that no crash allows two votes in one term", () => {
  // §5.1, §5.2, figure 2
  it("the reply to a vote request waits for the single write of term and vote", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", voteRequest(2));
    expect(cluster.wire).toEqual([]);
    expect(cluster.node("b").writes).toMatchObject([{ hardState: { term: 2, votedFor: "a" } }]);
    cluster.persist("b");
    expect(cluster.sent("voteReply", { to: "a" })).toEqual([
      { type: "voteReply", term: 2, granted: true, ...NO_IDENTITY },
    ]);
  });

  it("after a restart, a voter still knows every vote that it sent; a vote that the crash lost was never sent", () => {
    for (const isDurable of [true, false]) {
      const cluster = new CoreCluster();
      cluster.inject("a", "b", voteRequest(2));
      if (isDurable) cluster.persist("b");
      expect(cluster.take({ type: "voteReply" })).toHaveLength(isDurable ? 1 : 0);
      cluster.restart("b");
      cluster.inject("c", "b", voteRequest(2, { transfer: true }));
      cluster.persist("b");
      expect(cluster.sent("voteReply", { to: "c" })).toEqual([
        { type: "voteReply", term: 2, granted: !isDurable, ...NO_IDENTITY },
      ]);
    }
  });

  it("a vote is not sent if a later term arrives in the same turn or before the write ends", () => {
    const cluster = new CoreCluster();
    cluster.step(
      "b",
      { type: "message", from: "a", message: voteRequest(2) },
      { type: "message", from: "c", message: voteRequest(3) },
    );
    cluster.inject("a", "b", voteRequest(4));
    cluster.persist("b");
    expect(cluster.wire).toEqual([
      { from: "b", to: "a", message: { type: "voteReply", term: 4, granted: true, ...NO_IDENTITY } },
    ]);
  });

  it("an append of a new term is acknowledged only once that term is durable", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "b", {
      type: "append",
      term: 2,
      round: 1,
      previous: { index: 1, term: 1 },
      commit: 0,
      entries: [],
    });
    cluster.inject("a", "b", { type: "heartbeat", term: 2, round: 2, commit: 0 });
    expect(cluster.wire).toEqual([]);
    cluster.persist("b");
    expect(cluster.wire.map(({ message }) => message)).toMatchObject([{ type: "appendReply", round: 2 }]);
  });
});

describe("S4 pre-vote: a partitioned node that returns doesn't raise the cluster's term", () => {
  // thesis §9.6
  it("a partitioned node keeps its term, and rejoins without an election", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    isolate(cluster, "c");
    cluster.runFor(20 * MAX_TIMEOUT_MS);
    expect(cluster.status("c")).toMatchObject({ term: 2, role: "preCandidate" });
    cluster.isCut = () => false;
    cluster.runFor(5 * MAX_TIMEOUT_MS);
    for (const id of ["a", "b", "c"]) expect(cluster.status(id)).toMatchObject({ term: 2, leaderId: "a" });
  });

  it("servers that voted for the lost leader can still grant each other a pre-vote", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    expect([cluster.status("b").persistedVote, cluster.status("c").persistedVote]).toEqual(["a", "a"]);
    isolate(cluster, "a");
    cluster.elect("b");
    expect(cluster.status("b").term).toBe(3);
  });

  it("replies to an earlier round of pre-votes or votes don't count in the next round", () => {
    const cluster = new CoreCluster({ ids: ["a", "b", "c", "d", "e"] });
    cluster.elect("a");
    const grant = { type: "preVoteReply", term: 3, granted: true } as const;
    cluster.timeout("b");
    expect(cluster.status("b")).toMatchObject({ role: "preCandidate", leaderId: null });
    cluster.inject("c", "b", grant);
    cluster.timeout("b");
    cluster.inject("d", "b", grant);
    expect(cluster.status("b").role).toBe("preCandidate");
    cluster.inject("c", "b", { ...grant, term: 2 }); // an answer to the campaign for term 2
    expect(cluster.status("b").role).toBe("preCandidate");
    cluster.inject("c", "b", grant);
    expect(cluster.status("b").role).toBe("candidate");
    cluster.persist("b");
    for (const id of ["c", "d"]) cluster.inject(id, "b", { type: "voteReply", term: 2, granted: true });
    expect(cluster.status("b")).toMatchObject({ role: "candidate", term: 3 });
  });
});

describe("S5 a pre-vote request of a lower term gets a rejection with the current term", () => {
  // Without the rejection, the election would deadlock. Only the server with the newest log can win, but its term is
  // older, and no reply would tell it the newer term.
  it("the server with the newest log but an older term learns the term from the rejection, and wins", () => {
    const cluster = new CoreCluster({ logs: { a: [1, 1], b: [1] }, terms: { a: 1, b: 5 } });
    isolate(cluster, "c");
    cluster.timeout("a");
    cluster.deliver();
    expect(cluster.sent("preVoteReply", { from: "b" })).toEqual([
      { type: "preVoteReply", term: 5, granted: false, ...NO_IDENTITY },
    ]);
    cluster.runFor(10 * MAX_TIMEOUT_MS);
    expect(cluster.leader).toBe("a");
  });
});

describe("S6 a leader without a quorum steps down within one election timeout, and refuses lease reads from then on", () => {
  // thesis §6.2, §6.4.1
  it("the lease ends first, then the leadership, each at the exact millisecond", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    cluster.runFor(HEARTBEAT_MS);
    const node = cluster.node("a");
    const since = node.status.leadership?.lastQuorumAckAt ?? 0;
    isolate(cluster, "a");
    const readAt = (now: number): void => {
      cluster.now = now;
      cluster.step("a", { type: "read", id: now - since, lease: true });
    };
    readAt(since + 0.9 * MIN_TIMEOUT_MS - 1);
    expect(node.reads).toMatchObject([{ id: 89, refusal: null }]);
    readAt(since + 0.9 * MIN_TIMEOUT_MS);
    expect(node.reads).toHaveLength(1);
    expect(node.status.leadership).toMatchObject({ leaseValid: false });
    cluster.now = since + MIN_TIMEOUT_MS - 1;
    cluster.tick("a");
    expect(node.status.role).toBe("leader");
    readAt(since + MIN_TIMEOUT_MS);
    expect(node.status).toMatchObject({ role: "follower", leaderId: null });
    expect(node.eventsOf("LeadershipLost")).toMatchObject([{ reason: "quorumLost" }]);
    expect(node.reads.slice(1)).toMatchObject([
      { id: 90, refusal: "leadershipLost" },
      { id: 100, refusal: "notLeader" },
    ]);
  });
});

describe("S7 a follower that hears from a live leader refuses votes, except for a leadership transfer", () => {
  // thesis §4.2.3
  it.each([
    { transfer: false, afterMs: MIN_TIMEOUT_MS - 1, granted: false },
    { transfer: true, afterMs: 0, granted: true },
    { transfer: false, afterMs: MIN_TIMEOUT_MS, granted: true },
  ])(
    "a vote request with transfer $transfer, $afterMs ms after the last heartbeat, is answered with granted $granted",
    ({ transfer, afterMs, granted }) => {
      const cluster = new CoreCluster();
      cluster.elect("a");
      cluster.now += afterMs;
      cluster.inject("c", "b", voteRequest(3, { transfer }));
      cluster.persist("b");
      expect(cluster.sent("voteReply", { from: "b" })).toEqual([
        { type: "voteReply", term: granted ? 3 : 2, granted, ...NO_IDENTITY },
      ]);
      expect(cluster.status("b").term).toBe(granted ? 3 : 2);
    },
  );

  it("a follower that learns a later term still honours the lease that it acknowledged", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    expect(cluster.status("a").leadership).toMatchObject({ leaseValid: true });
    cluster.inject("c", "b", { type: "preVoteReply", term: 3, granted: false }); // a late reply to an old request
    cluster.inject("c", "b", voteRequest(3));
    cluster.persist("b");
    expect(cluster.sent("voteReply", { from: "b" })).toEqual([
      { type: "voteReply", term: 3, granted: false, ...NO_IDENTITY },
    ]);
    cluster.now += MIN_TIMEOUT_MS;
    cluster.inject("c", "b", voteRequest(3));
    cluster.persist("b");
    expect(cluster.sent("voteReply", { from: "b" })).toContainEqual({
      type: "voteReply",
      term: 3,
      granted: true,
      ...NO_IDENTITY,
    });
  });

  it("a restarted follower refuses votes until a lease that it acknowledged before the restart must have expired", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    cluster.restart("b");
    cluster.now += MIN_TIMEOUT_MS - 1;
    cluster.inject("c", "b", voteRequest(3));
    cluster.now += 1;
    cluster.inject("c", "b", voteRequest(3));
    cluster.persist("b");
    expect(cluster.sent("voteReply", { from: "b" }).map(({ granted }) => granted)).toEqual([false, true]);
  });
});
