import { HEARTBEAT_MS, MAX_TIMEOUT_MS, MIN_TIMEOUT_MS, type CoreCluster } from "../../support/core-cluster.js";
import { change, elect, heal, isolate, ledByA, membership } from "../../support/core-membership.js";
import { deliverSnapshots } from "../../support/core-snapshots.js";

let nextId = 1;

/** True if a lease read is answered at once, without a round of heartbeats. */
function isServed(cluster: CoreCluster, id = "a"): boolean {
  const number = nextId++;
  cluster.step(id, { type: "read", id: number, lease: true });
  return cluster.node(id).reads.some((read) => read.id === number && read.refusal === null);
}

/** A cluster whose leader `a` got a lease `sinceMs` ago and has been isolated since. */
function leased(sinceMs = 0, drift = 0.2): CoreCluster {
  const cluster = ledByA("abc", "", { options: { leaseDriftMargin: drift } });
  cluster.runFor(HEARTBEAT_MS);
  cluster.settle();
  cluster.isCut = () => true;
  cluster.take();
  cluster.now += sinceMs;
  return cluster;
}

describe("S53 a leader serves no lease read once its lease may have expired, even if the TimeoutNow of a transfer is delayed", () => {
  // thesis §6.4.1
  it.each([
    [0, 100],
    [0.2, 80],
    [0.5, 50],
  ])(
    "with a drift margin of %d, the lease lasts %d ms if the shortest election timeout is 100 ms",
    (drift, lastsMs) => {
      const cluster = leased(0, drift);
      const since = cluster.status("a").leadership?.lastQuorumAckAt ?? NaN;
      cluster.now = since + lastsMs - 1;
      expect(isServed(cluster)).toBe(true);
      cluster.now = since + lastsMs;
      expect(isServed(cluster)).toBe(false);
      expect(cluster.node("a").eventsOf("LeaseChanged").at(-1)).toMatchObject({ valid: false });
    },
  );

  it("the lease starts when the leader sends the heartbeats, not when the replies arrive", () => {
    const cluster = ledByA("abc", "", { options: { leaseDriftMargin: 0 } });
    cluster.runFor(HEARTBEAT_MS);
    cluster.runFor(HEARTBEAT_MS);
    const begun = cluster.now;
    cluster.timeout("a");
    const [heartbeat] = cluster.take({ to: "b", type: "heartbeat" });
    const roundBegan = cluster.now;
    expect(roundBegan).toBeGreaterThan(begun);
    cluster.now += 60;
    cluster.isCut = () => true;
    if (heartbeat !== undefined) cluster.inject("a", "b", heartbeat.message);
    heal(cluster);
    cluster.deliver({ from: "b", to: "a" });
    cluster.isCut = () => true;
    expect(cluster.status("a").leadership?.lastQuorumAckAt).toBe(roundBegan);
    cluster.now = roundBegan + MIN_TIMEOUT_MS - 1;
    expect(isServed(cluster)).toBe(true);
    cluster.now += 1;
    expect(isServed(cluster)).toBe(false);
  });

  it("after TimeoutNow, no lease read is answered at once in this term, even if later rounds are answered", () => {
    const cluster = ledByA("abc");
    expect(isServed(cluster)).toBe(true);
    cluster.step("a", { type: "transfer", id: 1, to: "b", timeoutMs: 20 * MAX_TIMEOUT_MS });
    const delayed = cluster.take({ type: "timeoutNow" });
    expect(delayed).toHaveLength(1);
    expect(isServed(cluster)).toBe(false);
    cluster.runFor(10 * MAX_TIMEOUT_MS);
    expect(cluster.node("a").transferOutcomes).toEqual([]);
    expect([cluster.leader, cluster.status("a").leadership?.leaseValid, isServed(cluster)]).toEqual([
      "a",
      false,
      false,
    ]);
    // The delayed TimeoutNow makes b the leader, although b and c have just heard from a. Node a is isolated and still
    // believes that it leads. It must serve no read, because b has committed new entries.
    isolate(cluster, "a");
    for (const { message } of delayed) cluster.inject("a", "b", message);
    cluster.settle();
    cluster.propose("b", "new");
    cluster.settle();
    expect([cluster.status("b").role, cluster.status("a").role, isServed(cluster)]).toEqual([
      "leader",
      "leader",
      false,
    ]);
  });

  it("after TimeoutNow, a lease read is answered once a round of heartbeats has confirmed the leadership", () => {
    const cluster = ledByA("abc");
    cluster.step("a", { type: "transfer", id: 1, to: "b", timeoutMs: 50 });
    cluster.take({ type: "timeoutNow" });
    cluster.step("a", { type: "read", id: 999, lease: true });
    cluster.settle();
    expect(cluster.node("a").reads.at(-1)).toMatchObject({ id: 999, refusal: null });
  });

  it("the lease is valid until TimeoutNow is sent, and again in a later term", () => {
    const cluster = ledByA("abc");
    cluster.isCut = (from, to) => from === "b" || to === "b";
    cluster.propose("a", "x");
    cluster.step("a", { type: "transfer", id: 1, to: "b", timeoutMs: 50 });
    cluster.settle();
    expect(isServed(cluster)).toBe(true);
    heal(cluster);
    cluster.runFor(2 * HEARTBEAT_MS);
    expect(cluster.leader).toBe("b");
    cluster.step("b", { type: "transfer", id: 2, to: "a", timeoutMs: 50 });
    cluster.runFor(2 * HEARTBEAT_MS);
    expect([cluster.leader, isServed(cluster)]).toEqual(["a", true]);
  });

  it("the refusal of a heartbeat from the leader's previous term confirms no round of its current term", () => {
    const cluster = ledByA("abc");
    cluster.step("a", { type: "read", id: 998, lease: false });
    cluster.take();
    const { term, round } = cluster.node("a").core;
    cluster.inject("a", "b", { type: "heartbeat", term: term - 1, round, commit: 0 });
    expect(cluster.deliver({ type: "appendRejected" })).toBe(1);
    expect(cluster.node("a").reads).toEqual([]);
  });

  it("a follower that acknowledged the lease doesn't campaign, even if the application asks it to", () => {
    const cluster = ledByA("abc");
    cluster.isCut = (from, to, type) =>
      (from + to).includes("c") && ((from + to).includes("a") || type === "preVoteRequest");
    cluster.runFor(3 * MAX_TIMEOUT_MS); // c hears from no leader and would vote for b; b renews the lease of a
    expect(cluster.status("a").leadership).toMatchObject({ leaseValid: true });
    isolate(cluster, "a");
    cluster.step("b", { type: "campaign" });
    cluster.settle();
    expect(cluster.node("b").eventsOf("VoteRejected").at(-1)).toMatchObject({
      to: "b",
      preVote: true,
      reason: "leaderAlive",
    });
    expect([isServed(cluster), cluster.status("b").role]).toEqual([true, "follower"]);
    cluster.runFor(MIN_TIMEOUT_MS);
    expect(isServed(cluster)).toBe(false);
    cluster.step("b", { type: "campaign" });
    cluster.settle();
    expect(cluster.leader).toBe("b");
  });

  it("a sole voter that restarts waits if its log names other voters, because one of them may have a lease", () => {
    const cluster = ledByA("ab");
    elect(cluster, "b");
    cluster.runFor(HEARTBEAT_MS);
    cluster.isCut = (from, _to, type) => from === "a" && type === "appendReply";
    change(cluster, "b", { remove: ["b"] });
    cluster.settle();
    cluster.isCut = () => false;
    cluster.runFor(2 * HEARTBEAT_MS);
    expect(membership(cluster, "a")).toBe("a");
    cluster.restart("a");
    expect(cluster.status("a").role).not.toBe("leader");
    cluster.settle();
    expect(cluster.status("a").role).toBe("follower");
    cluster.runFor(3 * MAX_TIMEOUT_MS);
    expect(cluster.leader).toBe("a");
  });

  it("a server that was always the sole voter leads at once", () => {
    const cluster = ledByA("a");
    cluster.restart("a");
    cluster.settle();
    expect(cluster.leader).toBe("a");
  });

  it("a leader that removed itself serves no lease read once it has told its successor to campaign", () => {
    const cluster = ledByA("abc");
    change(cluster, "a", { remove: ["a"] });
    let told = false;
    for (let i = 0; i < 50 && !told; i += 1) {
      cluster.deliver();
      for (const id of "abc") cluster.persist(id);
      told = cluster.sent("timeoutNow").length > 0;
    }
    expect([told, isServed(cluster), cluster.status("a").role]).toEqual([true, false, "learner"]);
  });
});

describe("S54 if the leader reaches no quorum of voters, no snapshot, learner or removed voter renews its lease", () => {
  it("the snapshot chunks that one of four followers acknowledges don't renew the lease", () => {
    const cluster = ledByA("abcde");
    cluster.isCut = (from, to) => from === "b" || to === "b";
    cluster.propose("a", ...Array.from({ length: 20 }, () => "x"));
    cluster.runFor(HEARTBEAT_MS);
    cluster.step("a", ...cluster.node("a").compact(20));
    isolate(cluster, "ab");
    const since = cluster.status("a").leadership?.lastQuorumAckAt;
    for (let i = 0; i < 9; i += 1) {
      cluster.runFor(MIN_TIMEOUT_MS / 10);
      deliverSnapshots(cluster);
      expect(cluster.status("a").leadership?.lastQuorumAckAt).toBe(since);
    }
    expect(cluster.status("b").snapshot.index).toBeGreaterThanOrEqual(20);
    cluster.runFor(MIN_TIMEOUT_MS / 5);
    expect(cluster.status("a").role).not.toBe("leader");
  });

  it("the replies of a learner and of a removed voter don't renew the lease", () => {
    const cluster = ledByA("abc", "d");
    change(cluster, "a", { add: { d: { address: "d:1", autoPromote: false } } });
    cluster.settle();
    change(cluster, "a", { remove: ["c"] });
    cluster.settle();
    expect(membership(cluster, "a")).toBe("ab+d");
    cluster.isCut = (from, to) => from === "b" || to === "b";
    const since = cluster.status("a").leadership?.lastQuorumAckAt;
    cluster.runFor(HEARTBEAT_MS);
    const round = cluster.node("a").core.round;
    cluster.inject("c", "a", { type: "heartbeatReply", term: 2, round, willing: true, promiseMs: 100 });
    expect(cluster.status("a").peers["d"]?.lastContactAt).toBeGreaterThan(since ?? 0);
    expect(cluster.status("a").leadership?.lastQuorumAckAt).toBe(since);
    cluster.runFor(MAX_TIMEOUT_MS);
    expect(cluster.status("a").role).not.toBe("leader");
  });
});
