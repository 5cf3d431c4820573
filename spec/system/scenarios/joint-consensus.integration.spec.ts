import { encodeConfiguration } from "../../../lib/core/configuration.js";
import { HEARTBEAT_MS, MAX_TIMEOUT_MS, type CoreCluster } from "../../support/core-cluster.js";
import {
  answers,
  elect,
  forceChange,
  heal,
  isolate,
  ledByA,
  members,
  membership,
} from "../../support/core-membership.js";

/** Every configuration entry that the node has appended, oldest first. */
function history(cluster: CoreCluster, id: string): [index: number, joint: boolean][] {
  return cluster
    .node(id)
    .eventsOf("MembershipAppended")
    .map(({ index, joint }) => [index, joint]);
}

/** `a` leads a, b and c, and has begun to replace b and c with d and e. Only its log has the joint configuration. */
function replacing(): { cluster: CoreCluster; number: number } {
  const cluster = ledByA("abc", "", { configuration: members("abc", "de") });
  cluster.settle();
  const number = forceChange(cluster, "a", { promote: ["d", "e"], remove: ["b", "c"] });
  cluster.persist("a");
  return { cluster, number };
}

describe("S30 joint consensus: elections and commits need both majorities", () => {
  // §6, thesis §4.3
  it("neither the new majority nor the old one commits alone", () => {
    for (const reached of ["de", "bc", "d", "b"]) {
      const { cluster } = replacing();
      isolate(cluster, `a${reached}`);
      const before = cluster.status("a").committed.index;
      cluster.settle();
      expect([reached, membership(cluster, "a"), cluster.status("a").committed.index]).toEqual([
        reached,
        "ade|abc",
        before,
      ]);
    }
    const { cluster, number } = replacing();
    isolate(cluster, "abd");
    cluster.settle();
    expect(membership(cluster, "a")).toBe("ade");
    expect(answers(cluster, "a", number)).toMatchObject([
      { refusal: null, configuration: { voters: ["a", "d", "e"] } },
    ]);
  });

  it("neither majority elects a leader alone, in pre-votes or in votes", () => {
    for (const [reached, wins] of [
      ["de", false],
      ["bc", false],
      ["bd", false],
      ["bcde", true],
    ] as const) {
      const { cluster } = replacing();
      // Every log gets the joint entry, but all replies are lost.
      cluster.isCut = (_from, _to, type) => type !== "append";
      cluster.settle();
      for (const id of "bcde") cluster.persist(id);
      cluster.take();
      isolate(cluster, reached);
      for (let i = 0; i < 40; i += 1) cluster.runFor(MAX_TIMEOUT_MS / 4);
      const leading = [...reached].filter((id) => cluster.status(id).role === "leader");
      expect([reached, leading.length === 1]).toEqual([reached, wins]);
      if (!wins) expect([...reached].flatMap((id) => cluster.node(id).eventsOf("ElectionStarted"))).toEqual([]);
    }
  });

  it("reads, the lease and check-quorum need answers from both majorities", () => {
    const { cluster } = replacing();
    isolate(cluster, "ade");
    cluster.step("a", { type: "read", id: 1, lease: false });
    const since = cluster.status("a").leadership?.lastQuorumAckAt;
    cluster.runFor(2 * HEARTBEAT_MS);
    expect([cluster.node("a").reads, cluster.status("a").leadership?.lastQuorumAckAt]).toEqual([[], since]);
    cluster.runFor(MAX_TIMEOUT_MS);
    expect(cluster.status("a").role).not.toBe("leader");
    expect(cluster.node("a").reads).toMatchObject([{ id: 1, refusal: "leadershipLost" }]);
  });

  it("one call can replace all three voters, including the leader", () => {
    const cluster = ledByA("abc", "def");
    const number = forceChange(cluster, "a", {
      voters: ["d", "e", "f"],
      nodes: { d: "d:1", e: "e:1", f: { address: "f:1", metadata: { zone: "z" } } },
    });
    cluster.runFor(MAX_TIMEOUT_MS);
    expect(answers(cluster, "a", number)).toMatchObject([
      { refusal: null, configuration: { voters: ["d", "e", "f"], nodes: { f: { metadata: { zone: "z" } } } } },
    ]);
    expect(["d", "e", "f"]).toContain(cluster.leader);
    expect([..."def"].map((id) => membership(cluster, id))).toEqual(["def", "def", "def"]);
  });

  it("a change of learners and addresses needs no joint configuration", () => {
    const cluster = ledByA("abc", "d");
    forceChange(cluster, "a", { add: { d: { address: "d:1", autoPromote: false } }, setAddress: { b: "b:2" } });
    cluster.settle();
    expect(history(cluster, "a").map(([, joint]) => joint)).toEqual([false]);
    expect(cluster.status("d").effective.configuration.nodes["b"]).toEqual({ address: "b:2" });
  });
});

describe("S31 if the leader changes during a joint configuration, the new leader ends it", () => {
  it("the new leader ends the joint configuration, whether its entry was committed or not", () => {
    for (const isCommitted of [false, true]) {
      const { cluster, number } = replacing();
      cluster.deliver({ type: "append" });
      for (const id of "bcde") cluster.persist(id);
      if (isCommitted) cluster.deliver({ to: "a" });
      cluster.take();
      isolate(cluster, "a");
      elect(cluster, "d");
      cluster.runFor(MAX_TIMEOUT_MS);
      expect([..."bcde"].map((id) => membership(cluster, id)).slice(2)).toEqual(["ade", "ade"]);
      heal(cluster);
      cluster.runFor(3 * MAX_TIMEOUT_MS);
      expect(membership(cluster, "a")).toBe("ade");
      expect(
        cluster
          .node("d")
          .eventsOf("MembershipAppended")
          .filter(({ joint, index }) => !joint && index > 2),
      ).toHaveLength(1);
      expect(answers(cluster, "a", number)).toMatchObject([{ refusal: "leadershipLost" }]);
    }
  });

  it("if the new leader's log lacks the joint entry, the old configuration stays in force", () => {
    const { cluster, number } = replacing();
    cluster.take();
    isolate(cluster, "a");
    elect(cluster, "b");
    cluster.propose("b", "x");
    cluster.settle();
    heal(cluster);
    cluster.runFor(3 * MAX_TIMEOUT_MS);
    expect([..."abcde"].map((id) => membership(cluster, id))).toEqual(Array.from("abcde", () => "abc+de"));
    expect(cluster.node("a").eventsOf("MembershipReverted")).toMatchObject([{ index: 1 }]);
    expect(answers(cluster, "a", number)).toMatchObject([{ refusal: "leadershipLost" }]);
  });
});

describe("S32 at the end of a joint configuration, the log gets exactly one entry with the final configuration", () => {
  it("there is one final entry even if clients propose commands in every turn and the leader's disk is slow", () => {
    const cluster = ledByA("abc", "", { configuration: members("abc", "de") });
    cluster.settle();
    const number = forceChange(cluster, "a", { promote: ["d", "e"], remove: ["b", "c"] });
    cluster.slowDisks.add("a");
    for (let i = 0; i < 30; i += 1) {
      cluster.propose("a", `x${i}`);
      cluster.deliver();
      for (const id of "bcde") cluster.persist(id);
      if (i % 7 === 0) cluster.persist("a", 1);
    }
    cluster.slowDisks.clear();
    cluster.runFor(MAX_TIMEOUT_MS);
    for (const id of "ade") expect(history(cluster, id).map(([, joint]) => joint)).toEqual([true, false]);
    expect(answers(cluster, "a", number)).toMatchObject([{ refusal: null, index: history(cluster, "a")[1]?.[0] }]);
    expect(cluster.status("d").applied).toEqual(cluster.status("a").lastLog);
  });

  it("there is one final entry even if the leader restarts before the entry is durable", () => {
    const { cluster } = replacing();
    cluster.deliver({ type: "append" });
    for (const id of "bcde") cluster.persist(id);
    cluster.deliver({ to: "a" }); // the joint entry is committed; the final entry is appended, but not durable
    expect(membership(cluster, "a")).toBe("ade");
    cluster.take();
    cluster.restart("a");
    expect(membership(cluster, "a")).toBe("ade|abc");
    cluster.runFor(10 * MAX_TIMEOUT_MS);
    expect([..."ade"].map((id) => membership(cluster, id))).toEqual(["ade", "ade", "ade"]);
    for (const id of "de") expect(history(cluster, id).map(([, joint]) => joint)).toEqual([true, false]);
  });
});

describe("S33 a leader that removes itself replicates until the final configuration is committed, then steps down", () => {
  // §6, thesis §4.2.2
  it("the leader doesn't count itself in a majority of the final configuration", () => {
    const cluster = ledByA("abc");
    forceChange(cluster, "a", { remove: ["a"] });
    cluster.deliver();
    for (const id of "abc") cluster.persist(id);
    cluster.deliver({ to: "a" }); // the joint entry is committed
    cluster.isCut = (from, _to, type) => type === "appendReply" && from === "c";
    cluster.settle();
    expect(membership(cluster, "a")).toBe("bc");
    expect(cluster.status("a").role).toBe("leader"); // b alone is not a majority of b and c
    heal(cluster);
    cluster.runFor(2 * HEARTBEAT_MS);
    expect(cluster.status("a").role).toBe("learner");
  });

  it("the leader accepts commands during the change, and its successor campaigns without waiting for an election timeout", () => {
    const cluster = ledByA("abc");
    const number = forceChange(cluster, "a", { remove: ["a"] });
    const index = cluster.propose("a", "x");
    const { now } = cluster;
    cluster.settle();
    expect(cluster.now).toBe(now);
    expect(answers(cluster, "a", number)).toMatchObject([{ refusal: null, configuration: { voters: ["b", "c"] } }]);
    expect(cluster.node("a").eventsOf("LeadershipLost")).toMatchObject([{ reason: "removed" }]);
    expect(["b", "c"]).toContain(cluster.leader);
    expect(cluster.status(cluster.leader ?? "").applied.index).toBeGreaterThan(index);
    cluster.runFor(20 * MAX_TIMEOUT_MS);
    // a has campaigned only before its leadership.
    expect(cluster.node("a").eventsOf("PreVoteStarted").length).toBeLessThanOrEqual(2);
  });

  it("a leader that demotes itself stays as a learner", () => {
    const cluster = ledByA("abc");
    forceChange(cluster, "a", { demote: ["a"] });
    cluster.runFor(2 * MAX_TIMEOUT_MS);
    expect(cluster.status("a")).toMatchObject({ role: "learner", leaderId: cluster.leader });
    expect(membership(cluster, "a")).toBe("bc+a");
  });
});

describe("S34 if the old leader loses leadership just before the final entry commits, the cluster still elects a leader", () => {
  it.each(["ade", "bde", "abd", "abe"])(
    "the nodes %s elect a leader when some logs have the final configuration",
    (left) => {
      const { cluster } = replacing();
      cluster.deliver({ type: "append" });
      for (const id of "bcde") cluster.persist(id);
      cluster.deliver({ to: "a" });
      cluster.persist("a");
      expect(membership(cluster, "a")).toBe("ade"); // appended, but not committed
      cluster.deliver({ to: "d", type: "append" });
      cluster.persist("d");
      cluster.take();
      cluster.step("a", { type: "stepDown" });
      isolate(cluster, left);
      cluster.runFor(40 * MAX_TIMEOUT_MS);
      const leading = [...left].filter((id) => cluster.status(id).role === "leader");
      expect(leading).toHaveLength(1);
      expect(membership(cluster, leading[0] ?? "")).toBe("ade");
      heal(cluster);
      cluster.runFor(20 * MAX_TIMEOUT_MS);
      expect(cluster.status("e").committedConfiguration.configuration).toEqual(members("ade"));
    },
  );

  // §6, thesis §4.2.2: "the server that is not part of its own latest configuration should still start new elections"
  it("if only demoted servers have the final configuration, one of them is elected and commits it", () => {
    const cluster = ledByA("abc", "", { configuration: members("abc", "de") });
    cluster.settle();
    forceChange(cluster, "a", { promote: ["d", "e"], demote: ["a", "b"] });
    cluster.persist("a");
    cluster.deliver({ type: "append" });
    for (const id of "bcde") cluster.persist(id);
    cluster.deliver({ to: "a" });
    cluster.persist("a");
    cluster.deliver({ to: "b", type: "append" });
    cluster.persist("b");
    cluster.take();
    expect([..."abcde"].map((id) => membership(cluster, id))).toEqual([
      "cde+ab",
      "cde+ab",
      "cde|abc+ab",
      "cde|abc+ab",
      "cde|abc+ab",
    ]);
    cluster.step("a", { type: "stepDown" });
    cluster.runFor(40 * MAX_TIMEOUT_MS);
    expect([..."cde"]).toContain(cluster.leader);
    expect([..."abcde"].map((id) => cluster.status(id).committedConfiguration.configuration.voters)).toEqual(
      Array(5).fill(["c", "d", "e"]),
    );
    const elections = [..."ab"].map((id) => cluster.node(id).eventsOf("PreVoteStarted").length);
    cluster.runFor(40 * MAX_TIMEOUT_MS);
    // a and b are learners now, so they don't campaign again.
    expect([..."ab"].map((id) => cluster.node(id).eventsOf("PreVoteStarted").length)).toEqual(elections);
  });
});

describe("S35 when a joint configuration is cut from the log, the configuration before it is in force again", () => {
  it("a learner that the joint configuration promoted is a learner again, and the next change starts from the old configuration", () => {
    const cluster = ledByA("abc", "", { configuration: members("abc", "d") });
    cluster.settle();
    const joint = { ...members("abd"), votersOutgoing: ["a", "b", "c"], nodes: members("abcd").nodes };
    const { term, lastLog } = cluster.status("d");
    const entry = {
      index: lastLog.index + 1,
      term,
      kind: "configuration",
      payload: encodeConfiguration(joint),
    } as const;
    cluster.inject("a", "d", {
      type: "append",
      term,
      round: 1,
      previous: lastLog,
      commit: lastLog.index,
      entries: [entry],
    });
    expect([cluster.status("d").role, membership(cluster, "d")]).toEqual(["follower", "abd|abc"]);
    isolate(cluster, "a");
    elect(cluster, "b");
    cluster.settle();
    expect([cluster.status("d").role, membership(cluster, "d")]).toEqual(["learner", "abc+d"]);
    const number = forceChange(cluster, "b", { promote: ["d"] });
    cluster.settle();
    expect(answers(cluster, "b", number)).toMatchObject([
      { refusal: null, configuration: { voters: ["a", "b", "c", "d"] } },
    ]);
  });
});
