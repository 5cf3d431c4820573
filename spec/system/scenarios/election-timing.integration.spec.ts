import { configurationOf } from "../../../lib/core/configuration.js";
import type { InstallSnapshot, VoteRequest } from "../../../lib/core/messages.js";
import { CoreCluster, MAX_TIMEOUT_MS, MIN_TIMEOUT_MS, NO_IDENTITY } from "../../support/core-cluster.js";
import { defined } from "../../support/defined.js";

const THREE = configurationOf({ a: "a:1", b: "b:1", c: "c:1" });
const vote = (term: number): VoteRequest => ({
  type: "voteRequest",
  term,
  lastLog: { index: 99, term: term - 1 },
  transfer: false,
});

describe("S8 a quorum that lost its leader elects another leader, even if the old leader still reaches a minority", () => {
  it("three of five nodes elect a new leader", () => {
    const cluster = new CoreCluster({ ids: ["a", "b", "c", "d", "e"] });
    cluster.elect("a");
    const withLeader = (id: string): boolean => id === "a" || id === "b";
    cluster.isCut = (from, to) => withLeader(from) !== withLeader(to);
    cluster.runFor(5 * MAX_TIMEOUT_MS);
    const leader = defined(cluster.leader);
    expect(["c", "d", "e"]).toContain(leader);
    expect(cluster.status(leader).leadership).toMatchObject({ established: true });
  });
});

describe("S9 a removed voter that returns from a partition with a higher term doesn't disturb the cluster", () => {
  // thesis §4.2.3
  it("the pre-vote requests and vote requests of the removed voter raise no other node's term", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    for (const id of ["a", "b", "c"]) {
      cluster.inject("d", id, { type: "preVoteRequest", term: 51, lastLog: { index: 99, term: 50 } });
      cluster.inject("d", id, vote(51));
    }
    cluster.settle();
    for (const id of ["a", "b", "c"]) expect(cluster.status(id)).toMatchObject({ term: 2, leaderId: "a" });
  });
});

describe("S10 a server that returns as a learner with a higher term causes no series of elections", () => {
  it("the cluster moves to a term above the learner's, and then keeps its leader", () => {
    const cluster = new CoreCluster({
      ids: ["a", "b", "c", "d"],
      configuration: { ...THREE, learners: ["d"], nodes: { ...THREE.nodes, d: { address: "d:1" } } },
      terms: { d: 50 },
    });
    cluster.elect("a");
    cluster.runFor(10 * MAX_TIMEOUT_MS);
    const { term, leaderId } = cluster.status("a");
    expect(term).toBeGreaterThan(50);
    cluster.runFor(20 * MAX_TIMEOUT_MS);
    for (const id of ["a", "b", "c", "d"]) expect(cluster.status(id)).toMatchObject({ term, leaderId });
    expect(cluster.status("d")).toMatchObject({ role: "learner", lastLog: cluster.status("a").lastLog });
    const elections = ["a", "b", "c", "d"].flatMap((id) => cluster.node(id).eventsOf("ElectionStarted"));
    expect(elections.length).toBeLessThanOrEqual(4);
  });
});

describe("S11 a node votes even if its configuration is old", () => {
  // thesis §4.2.1
  it.each(["a", "z"])(
    "a voter whose configuration still lists it as a learner votes for %s, whether this configuration has the candidate or not",
    (candidate) => {
      const cluster = new CoreCluster({ configuration: { ...THREE, voters: ["a", "c"], learners: ["b"] } });
      expect(cluster.status("b").role).toBe("learner");
      cluster.inject(candidate, "b", vote(2));
      cluster.persist("b");
      expect(cluster.sent("voteReply", { to: candidate })).toEqual([
        { type: "voteReply", term: 2, granted: true, ...NO_IDENTITY },
      ]);
    },
  );

  it("a learner does not campaign", () => {
    const cluster = new CoreCluster({ configuration: { ...THREE, voters: ["a", "c"], learners: ["b"] } });
    for (let i = 0; i < 5; i += 1) cluster.timeout("b");
    expect(cluster.status("b")).toMatchObject({ role: "learner", term: 1 });
    // The learner only asks whether it is still a member.
    expect(new Set(cluster.wire.map(({ message }) => message.type))).toEqual(new Set(["introduction"]));
  });
});

describe("S12 a node that restores a snapshot doesn't campaign", () => {
  const chunk = (fields: Partial<InstallSnapshot>): InstallSnapshot => ({
    type: "installSnapshot",
    term: 2,
    round: 1,
    snapshot: { last: { index: 50, term: 1 }, configuration: THREE, configurationIndex: 1, bytes: 8 },
    attempt: 1,
    offset: 0,
    data: new Uint8Array(4),
    checksum: 0,
    done: false,
    ...fields,
  });

  it("the node ignores its election timer until the snapshot is restored", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "c", chunk({}));
    cluster.inject("a", "c", chunk({ offset: 4, done: true }));
    cluster.step("c", ...cluster.node("c").stage(chunk({ done: true })));
    for (let i = 0; i < 5; i += 1) cluster.timeout("c");
    expect(cluster.node("c").eventsOf("PreVoteStarted")).toEqual([]);
    cluster.persist("c");
    cluster.step("c", ...cluster.node("c").install(chunk({ done: true })));
    cluster.timeout("c");
    expect(cluster.status("c")).toMatchObject({ role: "preCandidate", lastLog: { index: 50, term: 1 } });
  });

  it("each chunk restarts the election timer, and the node campaigns if no more chunks arrive", () => {
    const cluster = new CoreCluster();
    for (let round = 1; round < 10; round += 1) {
      cluster.inject("a", "c", chunk({ round }));
      cluster.now += MIN_TIMEOUT_MS - 1;
      cluster.tick("c");
    }
    expect(cluster.status("c").role).toBe("follower");
    cluster.timeout("c");
    expect(cluster.status("c").role).toBe("preCandidate");
  });

  it("a node that has received part of a snapshot still accepts the next append", () => {
    const cluster = new CoreCluster();
    cluster.inject("a", "c", chunk({}));
    cluster.inject("b", "c", {
      type: "append",
      term: 3,
      round: 1,
      previous: { index: 1, term: 1 },
      commit: 1,
      entries: [],
    });
    cluster.persist("c");
    expect(cluster.sent("appendReply", { to: "b" })).toMatchObject([{ matched: 1 }]);
    expect(cluster.node("c").applying).toMatchObject({ from: 1, to: 1 });
    cluster.timeout("c");
    expect(cluster.status("c").role).toBe("preCandidate");
  });

  it("entries that are committed during the restore are not applied to the old state machine", () => {
    const cluster = new CoreCluster({ logs: { c: [1, 1, 1] } });
    cluster.inject("a", "c", {
      type: "append",
      term: 2,
      round: 1,
      previous: { index: 3, term: 1 },
      commit: 1,
      entries: [],
    });
    cluster.inject("a", "c", { type: "heartbeat", term: 2, round: 2, commit: 3 });
    cluster.inject("a", "c", chunk({ offset: 4, done: true }));
    cluster.step("c", ...cluster.node("c").stage(chunk({})));
    cluster.apply("c");
    expect(cluster.status("c")).toMatchObject({ committed: { index: 3 }, applied: { index: 1 } });
    expect(cluster.node("c").applying).toBeNull();
  });

  // If the heartbeat committed entries, the snapshot would count as stale, and its entries would be applied twice.
  it("a heartbeat between the last chunk and the end of the restore commits nothing", () => {
    const cluster = new CoreCluster({ logs: { c: [1, 1, 1] } });
    const last = { index: 3, term: 2 };
    const staged = { ...chunk({}).snapshot, last };
    cluster.inject("a", "c", chunk({ snapshot: staged, offset: 4, done: true }));
    cluster.step("c", ...cluster.node("c").stage(chunk({ snapshot: staged })));
    cluster.inject("a", "c", { type: "heartbeat", term: 2, round: 2, commit: 3 });
    expect(cluster.status("c")).toMatchObject({ committed: { index: 0 } });
    cluster.persist("c");
    cluster.step("c", ...cluster.node("c").install(chunk({ snapshot: staged })));
    expect(cluster.status("c")).toMatchObject({ lastLog: last, committed: last, applied: last });
  });

  it("between the last chunk and the end of the restore, the node appends and applies no entries", () => {
    const cluster = new CoreCluster();
    const append = {
      type: "append",
      term: 3,
      round: 1,
      previous: { index: 1, term: 1 },
      commit: 1,
      entries: [],
    } as const;
    cluster.inject("a", "c", chunk({ offset: 4, done: true }));
    cluster.step("c", ...cluster.node("c").stage(chunk({})));
    cluster.inject("b", "c", append);
    // A second snapshot arrives before the first is restored. The node accepts entries only after both are restored.
    const later = { ...chunk({}).snapshot, last: { index: 60, term: 1 } };
    cluster.inject("b", "c", chunk({ term: 3, snapshot: later, offset: 4, done: true }));
    cluster.step("c", ...cluster.node("c").stage(chunk({ snapshot: later })));
    cluster.persist("c");
    cluster.step("c", ...cluster.node("c").install(chunk({})));
    cluster.inject("b", "c", {
      ...append,
      previous: { index: 50, term: 1 },
      commit: 51,
      entries: [{ index: 51, term: 3, kind: "noop", payload: new Uint8Array(0) }],
    });
    expect(cluster.status("c")).toMatchObject({ lastLog: { index: 50 }, committed: { index: 50 } });
    cluster.persist("c");
    cluster.step("c", ...cluster.node("c").install(chunk({ snapshot: later })));
    expect(cluster.status("c")).toMatchObject({ lastLog: { index: 60 }, committed: { index: 60 } });
  });
});

describe("S13 after a split vote, randomised timeouts elect a leader within a few rounds", () => {
  // §5.2
  test.each(Array.from({ length: 20 }, (_, seed) => seed))(
    "four voters elect a leader after two candidates got two votes each, seed %i",
    (seed) => {
      const cluster = new CoreCluster({ ids: ["a", "b", "c", "d"], options: { seed } });
      const wakeAt = (id: string): number => cluster.node(id).core.wakeAt;
      for (const id of ["a", "b"].sort((x, y) => wakeAt(x) - wakeAt(y))) cluster.timeout(id);
      for (const [from, to] of [
        ["a", "c"],
        ["a", "d"],
        ["b", "c"],
        ["b", "d"],
      ] as const)
        cluster.deliver({ from, to });
      cluster.deliver({ type: "preVoteReply" });
      for (const id of ["a", "b"]) cluster.persist(id);
      cluster.deliver({ from: "a", to: "c", type: "voteRequest" });
      cluster.deliver({ from: "b", to: "d", type: "voteRequest" });
      cluster.settle();
      expect([cluster.status("a").term, cluster.status("b").term, cluster.leader]).toEqual([2, 2, null]);
      cluster.runFor(10 * MAX_TIMEOUT_MS);
      expect(cluster.leader).not.toBeNull();
    },
  );
});

describe("S14 after a long pause of the process, a follower waits for a fresh election timeout, and a leader checks its lease", () => {
  it("after the pause, a follower waits for one more election timeout, then campaigns", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    cluster.now += 10_000;
    cluster.tick("b");
    expect(cluster.status("b")).toMatchObject({ role: "follower", leaderId: "a" });
    expect(cluster.node("b").eventsOf("ElectionTimeoutExtended")).toHaveLength(1);
    expect(cluster.node("b").core.wakeAt).toBeGreaterThanOrEqual(cluster.now + MIN_TIMEOUT_MS);
    cluster.timeout("b");
    expect(cluster.status("b").role).toBe("preCandidate");
  });

  it("a heartbeat that arrived during the pause is processed before the election timer", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    cluster.now = cluster.node("b").core.wakeAt;
    cluster.inject("a", "b", { type: "heartbeat", term: 2, round: 9, commit: 0 });
    expect(cluster.status("b")).toMatchObject({ role: "follower", leaderId: "a" });
  });

  it("after the pause, a leader serves no lease read before a quorum has answered again, not even in its first turn", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    cluster.now += 10_000;
    cluster.step("a", { type: "read", id: 1, lease: true });
    expect(cluster.node("a").reads).toEqual([]);
    expect(cluster.status("a")).toMatchObject({ role: "leader", leadership: { leaseValid: false } });
    expect(cluster.node("a").eventsOf("QuorumCheckExtended")).toMatchObject([{ sleptMs: 10_000 }]);
    cluster.settle();
    expect(cluster.node("a").reads).toMatchObject([{ id: 1, refusal: null }]);
    expect(cluster.status("a").leadership).toMatchObject({ leaseValid: true });
  });

  it("after the pause, a leader that hears from no quorum steps down one election timeout later, even if its process pauses again", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    cluster.isCut = () => true;
    cluster.now += 10_000;
    cluster.tick("a");
    cluster.now += MIN_TIMEOUT_MS - 1;
    cluster.tick("a");
    expect(cluster.status("a").role).toBe("leader");
    cluster.now += 10_000;
    cluster.tick("a");
    expect(cluster.status("a").role).toBe("follower");
    expect(cluster.node("a").eventsOf("QuorumCheckExtended")).toHaveLength(1);
  });

  it("without a pause, a leader that hears from no quorum steps down without extra time", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    cluster.isCut = () => true;
    while (cluster.status("a").role === "leader") cluster.timeout("a");
    expect(cluster.node("a").eventsOf("QuorumCheckExtended")).toEqual([]);
    expect(cluster.node("a").eventsOf("LeadershipLost")).toMatchObject([{ reason: "quorumLost" }]);
  });

  it.each([
    ["a new round keeps it in office", 2, "leader"],
    ["an old round does not", 0, "follower"],
  ])("a leader reads the answer that is waiting when its time is up: %s", (_, laterRounds, role) => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    cluster.isCut = () => true;
    const { round } = defined(cluster.node("a").eventsOf("QuorumAcknowledged").at(-1));
    const deadline = cluster.now + MIN_TIMEOUT_MS;
    while (cluster.node("a").core.wakeAt < deadline) cluster.timeout("a");
    cluster.now = deadline;
    cluster.inject("b", "a", { type: "heartbeatReply", term: 2, round: round + laterRounds, willing: true });
    expect(cluster.status("a").role).toBe(role);
  });

  it("a leader that wakes to an answer which is almost too old still gets its extra time", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    cluster.isCut = () => true;
    const { round } = defined(cluster.node("a").eventsOf("QuorumAcknowledged").at(-1));
    cluster.timeout("a");
    cluster.now += MIN_TIMEOUT_MS - 10;
    cluster.inject("b", "a", { type: "heartbeatReply", term: 2, round: round + 1, willing: true });
    cluster.now += 60;
    cluster.tick("a");
    expect(cluster.status("a").role).toBe("leader");
  });

  it("a follower whose timer is always late still campaigns after one extra election timeout", () => {
    const cluster = new CoreCluster();
    cluster.elect("a");
    for (let i = 0; i < 2; i += 1) {
      cluster.now = cluster.node("b").core.wakeAt + 10_000;
      cluster.tick("b");
    }
    expect(cluster.node("b").eventsOf("ElectionTimeoutExtended")).toHaveLength(1);
    expect(cluster.status("b").role).toBe("preCandidate");
  });
});
