import { configurationOf } from "../../../lib/core/configuration.js";
import type { MembershipChange } from "../../../lib/core/membership.js";
import { CoreCluster, HEARTBEAT_MS, MAX_TIMEOUT_MS, MIN_TIMEOUT_MS } from "../../support/core-cluster.js";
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
import { runWithSnapshots } from "../../support/core-snapshots.js";

describe("S9 a removed voter that returns from a partition with a higher term doesn't disturb the cluster", () => {
  // §6, thesis §4.2.3
  it("the pre-vote requests of the removed voter are rejected, and no other node adopts its term", () => {
    const cluster = ledByA("abc");
    isolate(cluster, "c");
    change(cluster, "a", { remove: ["c"] });
    cluster.runFor(5 * MAX_TIMEOUT_MS);
    expect([membership(cluster, "a"), membership(cluster, "b"), membership(cluster, "c")]).toEqual(["ab", "ab", "abc"]);
    // Raises the term of c, as if c had campaigned while it was isolated.
    for (const term of [7, 8, 9]) cluster.inject("z", "c", { type: "voteReply", term, granted: false });
    heal(cluster);
    cluster.runFor(20 * MAX_TIMEOUT_MS);
    expect(cluster.status("c").term).toBe(9);
    expect(
      cluster
        .node("c")
        .eventsOf("PreVoteConcluded")
        .every(({ granted, against }) => !granted && against.every((id) => "ab".includes(id))),
    ).toBe(true);
    expect(
      cluster
        .node("a")
        .eventsOf("VoteRejected")
        .map(({ to, reason }) => [to, reason]),
    ).toContainEqual(["c", "leaderAlive"]);
    expect([cluster.status("a").role, cluster.status("a").term, cluster.status("b").term]).toEqual(["leader", 2, 2]);
    expect(cluster.node("a").eventsOf("LeadershipLost")).toEqual([]);
  });

  it("the vote requests of the removed voter raise no other node's term, even if it skips the pre-vote", () => {
    const cluster = ledByA("abc");
    isolate(cluster, "c");
    change(cluster, "a", { remove: ["c"] });
    cluster.runFor(5 * MAX_TIMEOUT_MS);
    for (const to of ["a", "b"])
      cluster.inject("c", to, { type: "voteRequest", term: 9, lastLog: { index: 99, term: 8 }, transfer: false });
    expect([cluster.status("a").term, cluster.status("b").term, cluster.leader]).toEqual([2, 2, "a"]);
  });
});

describe("S10 a server that returns as a learner with a higher term causes no series of elections", () => {
  it("one election moves all nodes to a term above the learner's, and no more elections follow", () => {
    const cluster = ledByA("abc");
    isolate(cluster, "c");
    change(cluster, "a", { remove: ["c"] });
    cluster.runFor(2 * MAX_TIMEOUT_MS);
    for (const term of [5, 9]) cluster.inject("z", "c", { type: "voteReply", term, granted: false });
    change(cluster, "a", { add: { c: { address: "c:1", autoPromote: false } } });
    heal(cluster);
    cluster.runFor(10 * MAX_TIMEOUT_MS);
    const { leader } = cluster;
    const terms = ["a", "b", "c"].map((id) => cluster.status(id).term);
    expect(terms).toEqual([10, 10, 10]);
    expect(cluster.status("c")).toMatchObject({ role: "learner", leaderId: leader });
    cluster.runFor(20 * MAX_TIMEOUT_MS);
    expect(cluster.leader).toBe(leader);
    expect(["a", "b", "c"].map((id) => cluster.status(id).term)).toEqual(terms);
  });
});

describe("S29 a leader proposes no configuration before it has committed an entry of its own term (the single-server bug)", () => {
  // https://groups.google.com/g/raft-dev/c/t4xj6dJTP6E
  it("even a forced change waits for that commit, and begins right after it", () => {
    const cluster = new CoreCluster();
    cluster.isCut = (_from, _to, type) => type === "append";
    cluster.elect("a");
    const early = forceChange(cluster, "a", { remove: ["c"] });
    cluster.runFor(2 * HEARTBEAT_MS);
    expect(answers(cluster, "a", early)).toEqual([]);
    expect(cluster.status("a").effective.index).toBe(1);
    heal(cluster);
    cluster.runFor(2 * HEARTBEAT_MS);
    expect(answers(cluster, "a", early)).toMatchObject([{ refusal: null, configuration: { voters: ["a", "b"] } }]);
  });

  it("a new leader ends an inherited joint configuration only after that commit", () => {
    const cluster = ledByA("abc", "d");
    change(cluster, "a", { add: { d: "d:1" }, promote: ["d"] });
    cluster.settle();
    cluster.isCut = (_from, _to, type) => type === "append";
    change(cluster, "a", { remove: ["d"] });
    cluster.isCut = (from, to, type) => type === "append" && !(from === "a" && to === "b");
    cluster.settle();
    expect(membership(cluster, "b")).toBe("abc|abcd");
    cluster.take();
    cluster.isCut = (from, to, type) => [from, to].includes("a") || type === "append";
    elect(cluster, "b");
    cluster.runFor(3 * HEARTBEAT_MS);
    expect(membership(cluster, "b")).toBe("abc|abcd");
    isolate(cluster, "a");
    cluster.runFor(3 * HEARTBEAT_MS);
    expect(membership(cluster, "b")).toBe("abc");
  });
});

describe("S37 a change that expects another configuration than the current one fails; a second change waits for the first", () => {
  it("a change that expects a wrong index fails, and the answer has the current configuration", () => {
    const cluster = ledByA("abc");
    const stale = change(cluster, "a", { demote: ["c"] }, 7);
    expect(answers(cluster, "a", stale)).toEqual([
      {
        id: stale,
        index: 1,
        configuration: members("abc"),
        refusal: "the configuration is at index 1, not 7",
        hasBegun: false,
      },
    ]);
    const right = change(cluster, "a", { demote: ["c"] }, 1);
    cluster.settle();
    expect(answers(cluster, "a", right)).toMatchObject([
      { refusal: null, configuration: { voters: ["a", "b"], learners: ["c"] } },
    ]);
  });

  it("while a change is under way, another change waits, and each change gets one answer", () => {
    const cluster = ledByA("abc", "de");
    const first = change(cluster, "a", { add: { d: { address: "d:1", autoPromote: false } } });
    const second = change(cluster, "a", { add: { e: { address: "e:1", autoPromote: false } } });
    expect([membership(cluster, "a"), answers(cluster, "a", second)]).toEqual(["abc+d", []]);
    cluster.settle();
    const joint = forceChange(cluster, "a", { promote: ["d"] });
    cluster.deliver();
    for (const id of "abcd") cluster.persist(id);
    const third = forceChange(cluster, "a", { remove: ["b"] });
    expect([membership(cluster, "a"), answers(cluster, "a", third)]).toEqual(["abcd|abc+e", []]);
    cluster.runFor(MAX_TIMEOUT_MS);
    for (const number of [first, second, joint, third])
      expect(answers(cluster, "a", number)).toMatchObject([{ refusal: null }]);
    expect(membership(cluster, "a")).toBe("acd+e");
  });

  it("if two changes arrive in one turn, the second begins after the first is done", () => {
    const cluster = ledByA("abc");
    cluster.step(
      "a",
      { type: "changeMembership", id: 901, change: { remove: ["b"] }, expected: null },
      { type: "changeMembership", id: 902, change: { remove: ["c"] }, expected: null },
    );
    cluster.settle();
    expect(cluster.node("a").membershipOutcomes).toMatchObject([
      { id: 901, refusal: null, index: 4, configuration: { voters: ["a", "c"] } },
      { id: 902, refusal: null, index: 6, configuration: { voters: ["a"] } },
    ]);
    expect(membership(cluster, "a")).toBe("a");
  });

  it("a follower and a halted node refuse a change", () => {
    const cluster = ledByA("abc");
    const asked = change(cluster, "b", { remove: ["c"] });
    cluster.step("c", { type: "halt", reason: "stopped" });
    const halted = change(cluster, "c", { remove: ["b"] });
    expect(answers(cluster, "b", asked)).toMatchObject([{ refusal: "notLeader" }]);
    expect(answers(cluster, "c", halted)).toMatchObject([{ refusal: "notLeader" }]);
  });
});

describe("S38 a learner catches up before it is promoted, and the promotion never leaves a quorum that can't make progress", () => {
  // thesis §4.2.1
  it("a learner stays a learner while it lacks entries, then becomes a voter automatically", () => {
    const cluster = ledByA("abc", "d");
    isolate(cluster, "d");
    cluster.propose("a", ...Array.from({ length: 50 }, (_, i) => `x${i}`));
    change(cluster, "a", { add: { d: "d:1" } });
    cluster.runFor(20 * MAX_TIMEOUT_MS);
    expect([membership(cluster, "a"), cluster.node("a").eventsOf("LearnerPromoted")]).toEqual(["abc+d", []]);
    heal(cluster);
    cluster.runFor(5 * HEARTBEAT_MS);
    expect(membership(cluster, "a")).toBe("abcd");
    expect(cluster.node("a").eventsOf("LearnerPromoted")).toMatchObject([{ learner: "d" }]);
    expect(cluster.status("d")).toMatchObject({ role: "follower", lastLog: cluster.status("a").lastLog });
  });

  it("a learner that starts from a snapshot is promoted, too", () => {
    const cluster = ledByA("abc", "d");
    cluster.propose("a", "x", "y");
    cluster.settle();
    cluster.step("a", ...cluster.node("a").compact(4));
    change(cluster, "a", { add: { d: "d:1" } });
    runWithSnapshots(cluster, 20 * HEARTBEAT_MS);
    expect(membership(cluster, "a")).toBe("abcd");
    expect(cluster.status("d")).toMatchObject({ role: "follower", committed: cluster.status("a").committed });
  });

  it("a learner with `autoPromote: false` is never promoted", () => {
    const cluster = ledByA("abc", "d");
    change(cluster, "a", { add: { d: { address: "d:1", autoPromote: false } } });
    cluster.runFor(20 * MAX_TIMEOUT_MS);
    expect(membership(cluster, "a")).toBe("abc+d");
  });

  it("a learner is promoted only once the reachable nodes would be a quorum of the voters after the promotion", () => {
    const cluster = ledByA("abc", "", { configuration: members("abc", "d") });
    cluster.settle();
    isolate(cluster, "ab"); // two of three voters are a quorum, two of four are not
    cluster.runFor(MIN_TIMEOUT_MS);
    change(cluster, "a", {
      voters: ["a", "b", "c"],
      learners: ["d"],
      nodes: { d: { address: "d:1", autoPromote: true } },
    });
    cluster.runFor(20 * MAX_TIMEOUT_MS);
    expect([membership(cluster, "a"), cluster.leader]).toEqual(["abc+d", "a"]);
    isolate(cluster, "abd");
    cluster.runFor(MAX_TIMEOUT_MS);
    expect([membership(cluster, "a"), cluster.leader]).toEqual(["abcd", "a"]);
  });

  it("a learner that is still behind after ten rounds is reported, and promoted once it is faster", () => {
    const cluster = ledByA("a", "b");
    change(cluster, "a", { add: { b: "b:1" } });
    for (let round = 0; round < 25; round += 1) {
      cluster.isCut = (from, _to, type) => from === "b" && type === "appendReply";
      cluster.runFor(1.5 * MIN_TIMEOUT_MS);
      const { term, lastLog } = cluster.status("a");
      const reply = {
        type: "message",
        from: "b",
        message: { type: "appendReply", term, round: 1, matched: lastLog.index, willing: true, promiseMs: 100 },
      } as const;
      cluster.step("a", reply, { type: "propose", payloads: [new Uint8Array(1)] }); // an entry for the next round
    }
    expect(cluster.node("a").eventsOf("LearnerHeldBack")).toMatchObject([{ learner: "b", reason: "slow", rounds: 10 }]);
    expect([membership(cluster, "a"), cluster.node("a").eventsOf("LearnerPromoted")]).toEqual(["a+b", []]);
    heal(cluster);
    cluster.runFor(2 * MAX_TIMEOUT_MS);
    expect(cluster.status("b").lastLog).toEqual(cluster.status("a").lastLog);
    expect(membership(cluster, "a")).toBe("ab");
  });
});

describe("S39 an empty set of voters, duplicate ids and unknown nodes are refused", () => {
  it.each<[string, MembershipChange, string]>([
    ["an empty set of voters", { voters: [] }, "no voters would be left"],
    ["the removal of all voters", { remove: ["a", "b", "c"] }, "no voters would be left"],
    ["the demotion of all voters", { demote: ["a", "b", "c"] }, "no voters would be left"],
    ["the same voter twice", { voters: ["a", "b", "a"] }, "a is named twice"],
    ["a server as voter and learner", { voters: ["a", "b"], learners: ["b"] }, "b is named twice"],
    ["an unknown voter", { voters: ["a", "x"] }, 'no address given for "x"; add nodes: { "x": "host:port" }'],
    [
      "an unknown learner",
      { voters: ["a"], learners: ["x"] },
      'no address given for "x"; add nodes: { "x": "host:port" }',
    ],
    [
      "an invalid node id",
      { add: { "x/y": "x:1" } },
      '"x/y" is not a valid node id: use 1 to 64 of A–Z a–z 0–9 . _ - and begin with a letter or digit',
    ],
    ["the addition of a member", { add: { b: "b:2" } }, "b is a member already"],
    ["the promotion of an unknown node", { promote: ["x"] }, "x is not a member"],
    ["the removal of an unknown node", { remove: ["x"] }, "x is not a member"],
    ["a new address for an unknown node", { setAddress: { x: "x:1" } }, "x is not a member"],
  ])("%s is refused", (_what, wanted, reason) => {
    const cluster = ledByA("abc");
    const before = cluster.status("a");
    const number = change(cluster, "a", wanted);
    expect(answers(cluster, "a", number)).toEqual([
      {
        id: number,
        index: 1,
        configuration: configurationOf({ a: "a:1", b: "b:1", c: "c:1" }),
        refusal: reason,
        hasBegun: false,
      },
    ]);
    expect(cluster.node("a").eventsOf("MembershipRejected")).toEqual([{ type: "MembershipRejected", term: 2, reason }]);
    expect(cluster.status("a")).toEqual(before);
  });
});
