import { HEARTBEAT_MS, MAX_TIMEOUT_MS, type CoreCluster, NO_IDENTITY } from "../../support/core-cluster.js";
import {
  answers,
  change,
  elect,
  forceChange,
  heal,
  isolate,
  ledByA,
  members,
  membership,
} from "../../support/core-membership.js";
import { long } from "../../support/long.js";

function transfer(cluster: CoreCluster, to: string | null, timeoutMs = 100): void {
  cluster.step("a", { type: "transfer", id: 1, to, timeoutMs });
}

/** Returns the outcomes of all transfers that `a` was asked for. Expects that its events report the same outcomes. */
function outcome(cluster: CoreCluster): (string | null)[][] {
  const node = cluster.node("a");
  const outcomes = node.transferOutcomes.map(({ outcome: what, to, reason }) => [what, to, reason]);
  const isRefusal = ([what]: (string | null)[]): boolean => what === "refused";
  expect(node.eventsOf("LeadershipTransferEnded").map(({ outcome: what, to, reason }) => [what, to, reason])).toEqual(
    outcomes.filter((each) => !isRefusal(each)),
  );
  expect(node.eventsOf("TransferRejected").map(({ to, reason }) => ["refused", to, reason])).toEqual(
    outcomes.filter(isRefusal),
  );
  return outcomes;
}

function refusal(cluster: CoreCluster): string | null {
  cluster.propose("a", "x");
  return cluster.node("a").proposals.at(-1)?.refusal ?? null;
}

describe("S15 a voter with a higher priority takes leadership when its log allows it, never with a shorter log", () => {
  /** `a` leads, and has just begun to replicate the priorities. */
  const prefer = (priorities: Readonly<Record<string, number>>, learners = ""): CoreCluster => {
    const cluster = ledByA("abc", "", { configuration: members("abc", learners) });
    const nodes = Object.fromEntries(
      Object.entries(priorities).map(([id, priority]) => [id, { address: `${id}:1`, priority }]),
    );
    change(cluster, "a", { voters: ["a", "b", "c"], learners: [...learners], nodes });
    return cluster;
  };

  it("the leader hands over to the voter with the highest priority", () => {
    const cluster = prefer({ b: 1, c: 5 });
    cluster.runFor(5 * MAX_TIMEOUT_MS);
    expect(cluster.leader).toBe("c");
    expect(cluster.status("c").term).toBe(3);
    expect(cluster.node("a").eventsOf("LeadershipTransferStarted")).toMatchObject([{ to: "c" }]);
    cluster.runFor(50 * MAX_TIMEOUT_MS);
    expect([cluster.leader, cluster.status("c").term]).toEqual(["c", 3]);
  });

  it("a voter with a shorter log is told to campaign only once it has every entry", () => {
    const cluster = prefer({ b: 1, c: 5 });
    cluster.isCut = (_from, to, type) => to === "c" && type === "append";
    for (let i = 0; i < 100; i += 1) {
      cluster.propose("a", `x${i}`);
      cluster.runFor(HEARTBEAT_MS);
    }
    expect(cluster.node("c").eventsOf("ElectionStarted")).toEqual([]);
    expect(cluster.leader).toBe("b"); // the voter with the next highest priority leads meanwhile
    heal(cluster);
    cluster.runFor(60 * MAX_TIMEOUT_MS);
    expect(cluster.leader).toBe("c");
    expect(cluster.status("c").applied).toEqual(cluster.status("b").applied);
  });

  it("the leader hands over even under steady load", () => {
    const cluster = prefer({ b: 1, c: 5 });
    for (let i = 0; i < 100 && cluster.leader === "a"; i += 1) {
      cluster.propose("a", `x${i}`);
      cluster.deliver();
      cluster.propose("a", `y${i}`);
      cluster.runFor(HEARTBEAT_MS);
    }
    expect(cluster.leader).toBe("c");
  });

  it("a voter with paused elections gets no transfer, and takes leadership soon after its elections resume", () => {
    const cluster = prefer({ c: 5 });
    cluster.step("c", { type: "pauseElections", paused: true });
    cluster.runFor(HEARTBEAT_MS); // c reports that its elections are paused
    for (let i = 0; i < 200; i += 1) {
      expect(refusal(cluster)).toBeNull();
      cluster.runFor(HEARTBEAT_MS);
      expect(cluster.status("a").leadership).toMatchObject({ leaseValid: true });
    }
    expect(cluster.node("a").eventsOf("LeadershipTransferStarted")).toEqual([]);
    cluster.step("c", { type: "pauseElections", paused: false });
    cluster.runFor(2 * MAX_TIMEOUT_MS);
    expect(cluster.leader).toBe("c");
  });

  it("a voter that stepped down on request gets no transfer for two election timeouts", () => {
    const cluster = prefer({ a: 5 });
    cluster.settle();
    cluster.step("a", { type: "stepDown" });
    const steppedDownAt = cluster.now;
    elect(cluster, "b");
    while (cluster.now < steppedDownAt + 2 * MAX_TIMEOUT_MS) {
      expect(cluster.leader).toBe("b");
      cluster.runFor(HEARTBEAT_MS / 2);
    }
    cluster.runFor(3 * MAX_TIMEOUT_MS);
    expect(cluster.leader).toBe("a");
  });

  long(it)("if a voter never takes over, the leader repeats the transfer at growing intervals", () => {
    const cluster = prefer({ c: 5 });
    cluster.isCut = (_from, _to, type) => type === "timeoutNow";
    cluster.runFor(1000 * MAX_TIMEOUT_MS);
    const started = cluster.node("a").eventsOf("LeadershipTransferStarted").length;
    // The transfers started after 0, 10, 30, 70, 150, 310, 630 and 950 election timeouts.
    expect([started, cluster.node("a").eventsOf("LeadershipTransferEnded").length]).toEqual([8, 8]);
    expect([cluster.leader, cluster.status("a").term, refusal(cluster)]).toEqual(["a", 2 + started, null]);
  });

  it("the leader hands over neither to a learner nor to an unreachable voter, whatever their priorities", () => {
    const cluster = prefer({ c: 5, d: 9 }, "d");
    isolate(cluster, "c");
    cluster.runFor(20 * MAX_TIMEOUT_MS);
    expect([cluster.leader, cluster.status("a").term]).toEqual(["a", 2]);
  });
});

describe("S40 removing or demoting the target of a transfer aborts the transfer", () => {
  it.each([{ remove: ["c"] }, { demote: ["c"] }])("the change %j aborts the transfer", (wanted) => {
    const cluster = ledByA("abc");
    isolate(cluster, "c");
    transfer(cluster, "c");
    cluster.settle();
    expect(refusal(cluster)).toBe("transferring");
    const number = forceChange(cluster, "a", wanted);
    expect(outcome(cluster)).toEqual([["aborted", "c", "c is no longer a voter"]]);
    expect(refusal(cluster)).toBeNull();
    cluster.settle();
    expect(answers(cluster, "a", number)).toMatchObject([{ refusal: null }]);
    expect(membership(cluster, "a").startsWith("ab")).toBe(true);
  });
});

describe("S56 a transfer to an up-to-date follower is immediate; the leader waits for a follower that lags; after a timeout, writes resume", () => {
  // thesis §3.10
  it("an immediate transfer takes no time, and is reported once the target leads", () => {
    const cluster = ledByA("abc");
    const { now } = cluster;
    transfer(cluster, "b");
    expect(cluster.sent("timeoutNow", { to: "b" })).toEqual([{ type: "timeoutNow", term: 2, ...NO_IDENTITY }]);
    expect(outcome(cluster)).toEqual([]);
    cluster.settle();
    expect([cluster.now, cluster.leader]).toEqual([now, "b"]);
    expect(outcome(cluster)).toEqual([["transferred", "b", ""]]);
    expect(cluster.node("a").eventsOf("LeadershipLost")).toMatchObject([{ reason: "transferred" }]);
    expect(cluster.node("b").eventsOf("ElectionStarted")).toMatchObject([{ trigger: "transfer" }]);
    expect(cluster.node("b").eventsOf("PreVoteStarted")).toEqual([]);
  });

  it("without a target, the leader chooses the reachable voter with the longest log", () => {
    const cluster = ledByA("abcd");
    cluster.isCut = (_from, to) => to === "b" || to === "d";
    cluster.propose("a", "x", "y");
    cluster.settle();
    transfer(cluster, null);
    expect(cluster.node("a").eventsOf("LeadershipTransferStarted")).toMatchObject([{ to: "c" }]);
  });

  it("a target that lags gets the missing entries first, and the leader accepts no proposals until the transfer ends", () => {
    const cluster = ledByA("abc");
    isolate(cluster, "b");
    const index = cluster.propose("a", "x", "y", "z");
    cluster.settle();
    transfer(cluster, "b");
    cluster.settle();
    expect([refusal(cluster), cluster.node("a").eventsOf("ProposalRejected").at(-1)?.reason]).toEqual([
      "transferring",
      "transferring",
    ]);
    expect(cluster.sent("timeoutNow")).toEqual([]);
    heal(cluster);
    cluster.runFor(2 * HEARTBEAT_MS);
    expect(cluster.leader).toBe("b");
    expect(cluster.status("b").applied.index).toBeGreaterThanOrEqual(index + 3);
  });

  it("after a timeout, the leader goes on leading and accepts writes again", () => {
    const cluster = ledByA("abc");
    isolate(cluster, "b");
    transfer(cluster, "b", 70);
    const due = cluster.now + 70;
    cluster.runFor(69);
    expect([outcome(cluster), refusal(cluster)]).toEqual([[], "transferring"]);
    cluster.runFor(1);
    expect(cluster.now).toBe(due);
    expect(outcome(cluster)).toEqual([["timedOut", "b", ""]]);
    expect([refusal(cluster), cluster.leader]).toEqual([null, "a"]);
  });

  it("if the old leader doesn't know who won the election, the outcome is decided when the new leader contacts it", () => {
    for (const [winner, told] of [
      ["b", ["transferred", "b", ""]],
      ["c", ["aborted", "b", "c was elected instead"]],
    ] as const) {
      const cluster = ledByA("abc");
      transfer(cluster, "b", 500);
      // c has voted, so its reply has the new term. The reply doesn't say who leads.
      cluster.inject("c", "a", { type: "appendRejected", term: 3, round: 0, rejected: 0, hint: { index: 0, term: 0 } });
      expect([cluster.status("a").role, outcome(cluster)]).toEqual(["follower", []]);
      cluster.take();
      cluster.inject(winner, "a", { type: "heartbeat", term: 3, round: 1, commit: 0 });
      expect(outcome(cluster)).toEqual([told]);
    }
  });

  it("if no new leader contacts the old leader, the transfer ends at its timeout or when the node stops", () => {
    const cluster = ledByA("abc");
    transfer(cluster, "b", 60);
    cluster.inject("b", "a", { type: "voteRequest", term: 3, lastLog: { index: 99, term: 2 }, transfer: true });
    cluster.isCut = () => true;
    cluster.runFor(60);
    expect(outcome(cluster)).toEqual([["timedOut", "b", ""]]);
    const stopping = ledByA("abc");
    transfer(stopping, "b", 60);
    stopping.inject("b", "a", { type: "voteRequest", term: 3, lastLog: { index: 99, term: 2 }, transfer: true });
    stopping.step("a", { type: "halt", reason: "stopped" });
    expect(outcome(stopping)).toEqual([["aborted", "b", "the node stops"]]);
  });

  it.each([
    ["to itself", "a", "this node leads already"],
    ["to a learner", "d", "d is not a voter"],
    ["to an unknown node", "z", "z is not a voter"],
  ])("a transfer %s is refused", (_what, to, reason) => {
    const cluster = ledByA("abc", "", { configuration: members("abc", "d") });
    transfer(cluster, to);
    expect(outcome(cluster)).toEqual([["refused", to, reason]]);
    expect(refusal(cluster)).toBeNull();
  });

  it("a transfer is refused during another transfer, on a follower, and if no other voter is reachable", () => {
    const cluster = ledByA("abc");
    isolate(cluster, "b");
    transfer(cluster, "b");
    transfer(cluster, "c");
    expect(outcome(cluster)).toEqual([["refused", "c", "another transfer is under way"]]);
    cluster.step("c", { type: "transfer", id: 7, to: null, timeoutMs: 10 });
    expect(cluster.node("c").transferOutcomes).toMatchObject([{ id: 7, outcome: "refused", reason: "notLeader" }]);
    expect(cluster.node("c").eventsOf("TransferRejected")).toMatchObject([{ to: null, reason: "notLeader" }]);
    expect(cluster.node("c").eventsOf("LeadershipTransferEnded")).toEqual([]);
    const alone = ledByA("a");
    transfer(alone, null);
    expect(outcome(alone)).toEqual([["refused", null, "no other reachable voter accepts leadership"]]);
  });

  it("a transfer to a voter with paused elections is refused at once, and the leader never chooses such a voter", () => {
    const cluster = ledByA("abc");
    cluster.step("b", { type: "pauseElections", paused: true });
    cluster.runFor(HEARTBEAT_MS);
    transfer(cluster, "b");
    expect(outcome(cluster)).toEqual([
      [
        "refused",
        "b",
        "b does not accept leadership now: it is unfit or applies slowly, its elections are paused, or it has just stepped down",
      ],
    ]);
    expect(refusal(cluster)).toBeNull();
    cluster.settle();
    transfer(cluster, null);
    cluster.settle();
    expect(cluster.leader).toBe("c");
  });

  it("if the target's disk fills up, the transfer ends with this reason", () => {
    const cluster = ledByA("abc");
    cluster.isCut = (_from, to, type) => to === "b" && type === "append";
    cluster.propose("a", "x");
    cluster.settle();
    transfer(cluster, "b", 1000);
    cluster.step("b", { type: "storageSpace", error: "ENOSPC" });
    cluster.runFor(HEARTBEAT_MS);
    expect(outcome(cluster)).toEqual([["aborted", "b", "the disk of b is full"]]);
  });

  it("if the target pauses its elections before TimeoutNow is sent, its next reply ends the transfer, and the leader keeps its lease", () => {
    const cluster = ledByA("abc");
    cluster.isCut = (_from, to, type) => to === "b" && type === "append";
    cluster.propose("a", "x");
    cluster.settle();
    transfer(cluster, "b", 1000);
    cluster.step("b", { type: "pauseElections", paused: true });
    cluster.runFor(HEARTBEAT_MS);
    expect(outcome(cluster)).toEqual([
      [
        "aborted",
        "b",
        "b does not accept leadership now: it is unfit or applies slowly, its elections are paused, or it has just stepped down",
      ],
    ]);
    expect([refusal(cluster), cluster.status("a").leadership?.leaseValid]).toEqual([null, true]);
  });

  it("if the target refuses after TimeoutNow was sent, writes and lease resume in a new term, in which TimeoutNow has no effect", () => {
    const cluster = ledByA("abc");
    transfer(cluster, "b", 1000);
    const [order] = cluster.take({ type: "timeoutNow" });
    cluster.step("b", { type: "pauseElections", paused: true });
    cluster.runFor(2 * HEARTBEAT_MS);
    expect(outcome(cluster)).toMatchObject([["aborted", "b", expect.any(String)]]);
    expect([refusal(cluster), cluster.status("a").leadership?.leaseValid]).toEqual([null, true]);
    cluster.step("b", { type: "pauseElections", paused: false });
    cluster.settle();
    if (order !== undefined) cluster.inject(order.from, order.to, order.message);
    cluster.settle();
    expect([cluster.leader, cluster.status("b").term]).toEqual(["a", 3]);
  });

  it("a broken connection to the target aborts the transfer", () => {
    const cluster = ledByA("abc");
    isolate(cluster, "b");
    transfer(cluster, "b");
    cluster.step("a", { type: "connection", peer: "c", up: false, error: "reset" });
    expect(outcome(cluster)).toEqual([]);
    cluster.step("a", { type: "connection", peer: "b", up: false, error: "reset" });
    cluster.settle();
    expect([outcome(cluster), refusal(cluster)]).toEqual([[["aborted", "b", "b is unreachable"]], null]);
  });

  it("the loss of leadership before TimeoutNow is sent aborts the transfer", () => {
    const cluster = ledByA("abc");
    isolate(cluster, "b");
    cluster.propose("a", "x");
    transfer(cluster, "b");
    cluster.step("a", { type: "stepDown" });
    expect(outcome(cluster)).toEqual([
      ["aborted", "b", "this node lost its leadership before the target could campaign"],
    ]);
  });
});

describe("S57 TimeoutNow while appends are in flight is deferred or ignored", () => {
  it("the leader sends TimeoutNow only once every entry is durable on the target", () => {
    const cluster = ledByA("abc");
    cluster.slowDisks.add("b");
    cluster.propose("a", "x");
    transfer(cluster, "b");
    cluster.settle();
    expect(cluster.leader).toBe("a");
    expect(cluster.status("b").lastLog).toEqual(cluster.status("a").lastLog); // received, but not durable
    cluster.slowDisks.clear();
    cluster.settle();
    expect(cluster.leader).toBe("b");
  });

  it.each([
    ["from an old term", "a", 1],
    ["from a later term", "a", 3],
    ["from a node that doesn't lead", "c", 2],
  ])("a follower ignores TimeoutNow %s", (_what, from, term) => {
    const cluster = ledByA("abc");
    cluster.inject(from, "b", { type: "timeoutNow", term });
    expect(cluster.status("b")).toMatchObject({ role: "follower", term: 2 });
  });

  it("TimeoutNow is ignored by a learner, a leader, a node with paused elections, and a node that restores a snapshot", () => {
    const cluster = ledByA("abc", "", { configuration: members("abc", "d") });
    cluster.settle();
    cluster.step("b", { type: "pauseElections", paused: true });
    cluster.step("c", { type: "snapshotStaged", last: { index: 50, term: 2 } });
    for (const to of "abcd") cluster.inject("a", to, { type: "timeoutNow", term: 2 });
    expect([..."abcd"].map((id) => cluster.status(id).role)).toEqual(["leader", "follower", "follower", "learner"]);
  });
});

describe("once the target was told to campaign, the leader appends no configuration, which the target would lack", () => {
  /** Transfers to `b`, whose order to campaign is slow. `meanwhile` runs while no append reaches `b`. */
  function transferSlowly(cluster: CoreCluster, meanwhile: () => void): void {
    transfer(cluster, "b");
    const order = cluster.take({ type: "timeoutNow" });
    expect(order).toHaveLength(1);
    cluster.isCut = (_from, to, type) => to === "b" && type === "append";
    meanwhile();
    cluster.settle();
    cluster.wire.push(...order);
    cluster.settle();
  }

  it("the target wins, and finishes a joint configuration that was committed meanwhile", () => {
    const cluster = ledByA("abc", "", { configuration: members("abc", "d") });
    forceChange(cluster, "a", { promote: ["d"] });
    const late = [...cluster.take({ to: "c" }), ...cluster.take({ to: "d" })];
    cluster.settle();
    transferSlowly(cluster, () => cluster.wire.push(...late));
    expect([cluster.leader, membership(cluster, "b")]).toEqual(["b", "abcd"]);
  });

  it("the target wins, and a change that was requested meanwhile is refused", () => {
    const cluster = ledByA("abc", "", { configuration: members("abc", "d") });
    let request = 0;
    transferSlowly(cluster, () => (request = forceChange(cluster, "a", { remove: ["d"] })));
    expect([cluster.leader, membership(cluster, "b")]).toEqual(["b", "abc+d"]);
    expect(answers(cluster, "a", request)).toMatchObject([{ hasBegun: false }]);
  });

  it("the leader finishes the change after the transfer has timed out", () => {
    const cluster = ledByA("abc", "", { configuration: members("abc", "d") });
    const request = forceChange(cluster, "a", { promote: ["d"] });
    const late = [...cluster.take({ to: "c" }), ...cluster.take({ to: "d" })];
    cluster.settle();
    cluster.isCut = (_from, _to, type) => type === "timeoutNow";
    transfer(cluster, "b");
    cluster.wire.push(...late);
    cluster.runFor(MAX_TIMEOUT_MS);
    expect(answers(cluster, "a", request)).toMatchObject([{ refusal: null }]);
    expect([cluster.leader, membership(cluster, "a")]).toEqual(["a", "abcd"]);
  });
});
