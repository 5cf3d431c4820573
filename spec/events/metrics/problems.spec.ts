import { distinctUntilChanged, map } from "rxjs";
import { diagnoseMetrics } from "../../../lib/events/diagnosis.js";
import { joinProblems } from "../../../lib/events/problems/join.js";
import { problemOf } from "../../../lib/events/problems/rules.js";
import type { RaftEventBody } from "../../../lib/core/events.js";
import { initialMetrics, NotLeaderError, type Problem, reduceMetrics } from "../../../lib/index.js";
import { NOTES } from "../../ops/http/served-cluster.js";
import { defined } from "../../support/defined.js";
import { body, electedIn, stamped, stampedAll } from "../../support/events.js";
import { FakeNode } from "../../support/fake-node.js";
import { RolloutCluster } from "../../support/rollout-cluster.js";
import { waitingPipe } from "../../support/pipe-status.js";

afterEach(() => jest.restoreAllMocks());

const FOLLOWING = [body("NodeStarted"), body("NewLeader", { leaderId: "a" })];
const metricsOf = (nodeId: string, ...events: RaftEventBody[]) =>
  stampedAll([...FOLLOWING, ...events])
    .map((each) => ({ ...each, nodeId }))
    .reduce(reduceMetrics, initialMetrics());
const namesOf = (problems: readonly Problem[] | undefined) =>
  defined(problems).map(({ code, subject }) => `${code} ${subject}`);
const lost = (peer: string) => body("PeerUnreachable", { peer, error: "a secret reason" });

describe("the list of problems", () => {
  it("keeps its identity and its times until a problem begins or ends", () => {
    const node = new FakeNode();
    node.turn(...FOLLOWING);
    const lists: string[][] = [];
    node.metrics
      .pipe(
        map((m) => m.problems),
        distinctUntilChanged(),
      )
      .subscribe((problems) => lists.push(namesOf(problems)));
    node.turn(lost("b"));
    const [first] = defined(node.metrics.value.problems);
    node.turn(body("CommitAdvanced"), body("NodeFit"));
    node.turn(body("LeaderLost"), body("NewLeader"));
    node.turn(body("StorageFull"));
    expect(node.metrics.value.problems[1]).toBe(first);
    node.turn(body("StorageFreed"), body("PeerRecovered", { peer: "b" }));
    expect(lists).toEqual([[], ["memberUnreachable b"], ["diskFull a", "memberUnreachable b"], []]);
  });

  it("is frozen plain data with the time of its event, and without the error's text", () => {
    const { problems } = metricsOf("a", lost("b"), body("NodeFit"));
    expect(problems).toMatchObject([{ sinceTime: stamped(lost("b"), 3).wallTime }]);
    expect([problems, problems[0]].map(Object.isFrozen)).toEqual([true, true]);
    expect(JSON.stringify(problems)).not.toContain("secret");
  });

  it("has at most 16 problems of a code, and moves the next one up", () => {
    const peers = Array.from({ length: 20 }, (_, i) => lost(`n${10 + i}`));
    expect(metricsOf("a", ...peers).problems).toHaveLength(16);
    expect(metricsOf("a", ...peers, body("PeerRecovered", { peer: "n10" })).problems[15]?.subject).toBe("n26");
  });

  it("takes a name as text", () => {
    expect(metricsOf("a", lost("<node>$&")).problems[0]?.message).toBe("a can't reach <node>$&.");
  });

  it("is empty after a stop, and has only the failure after a failure", () => {
    expect(metricsOf("a", lost("b"), body("NodeStopped", { reason: "requested" })).problems).toEqual([]);
    expect(namesOf(metricsOf("a", lost("b"), body("FatalErrorRaised")).problems)).toEqual(["nodeFailed a"]);
  });

  it("keeps a code of a later release", () => {
    const later = { ...problemOf("diskFull", "a"), code: "constructor" };
    const metrics = metricsOf("a", body("ProblemsReported", { code: later.code, problems: [later] }), body("NodeFit"));
    expect(joinProblems([metrics], [])).toEqual([later]);
  });

  it("blames no waiting pipe while the member has no leader", () => {
    const waiting = body("PipesMeasured", { pipes: [waitingPipe("mail")] });
    expect(namesOf(metricsOf("b", waiting).problems)).toEqual(["pipeWaits mail"]);
    expect(namesOf(metricsOf("b", waiting, body("LeaderLost")).problems)).toEqual(["leaderUnknown b"]);
  });

  it("gives a timeout its reason", () => {
    const stalled = metricsOf("b", body("NodeUnfit", { reason: "storageStalled" }));
    expect(diagnoseMetrics(stalled)).toMatch(/^The disk of b is stalled\. Check the disk/);
    expect(diagnoseMetrics(stalled, new NotLeaderError(null, null))).toMatch(/^The disk of b is stalled/);
    expect(diagnoseMetrics(metricsOf("b", body("ClockDiffers")))).toContain("the cluster is slow");
  });
});

describe("the problems of a cluster", () => {
  it("have each problem once, with its earliest time", () => {
    const [late, early] = [metricsOf("a", body("NodeFit"), lost("c")), metricsOf("b", lost("c"))];
    expect(joinProblems([late, early], ["c"])).toEqual([
      { ...early.problems[0], message: "b can't reach c: a secret reason." },
    ]);
  });

  it("tell nobody to start a member that answers, and have its own reason", () => {
    const leader = metricsOf("a", ...electedIn(1), lost("c"));
    const refused = metricsOf("c", body("PeerUnreachable", { peer: "a", error: "give all nodes the same secret" }));
    const stepOf = (...args: Parameters<typeof joinProblems>) => joinProblems(...args)[0]?.nextStep;
    const silences = new Map([["c", { reason: "it has refused the token", isMisconfigured: true }]]);
    expect(stepOf([leader, refused], [])).toMatch(/^c runs, but can't reach a: give all nodes the same secret\. Check/);
    expect(stepOf([leader, metricsOf("c")], [])).toMatch(/^Check that c is not paused\./);
    expect(stepOf([leader], ["c"], { silences })).toMatch(/^Check that c runs/);
    expect(joinProblems([leader], ["c"], { silences: new Map([["c", { reason: "ECONNREFUSED" }]]) })).toMatchObject([
      {
        message: "a can't reach c: a secret reason; c can't be asked over HTTP: ECONNREFUSED.",
        nextStep: expect.stringMatching(/^Restart c if it is down or hangs/),
      },
    ]);
    expect(stepOf([leader], ["c"])).toMatch(/^Start c/);
  });

  describe("advise on the link between b and c, which both miss d too", () => {
    const NETWORK = "Check the network between b and c, and the Raft address of c.";
    const down = body("PeerUnreachable", { peer: "d", error: "the certificate is not accepted" });
    const stepAfter = (ofB: string, ofC?: string) => {
      const b = metricsOf("b", down, body("PeerUnreachable", { peer: "c", error: ofB }));
      const c = metricsOf("c", down, ...(ofC ? [body("PeerUnreachable", { peer: "b", error: ofC })] : []));
      return joinProblems([b, c], []).find(({ subject }) => subject === "c")?.nextStep;
    };

    it.each([
      "link cut",
      "the peer has stopped answering",
      "no greeting within 5000 ms",
      "connect ECONNREFUSED 127.0.0.1:7101",
      "getaddrinfo ENOTFOUND secret-store",
    ])("without credentials after %j", (reason) => {
      expect(stepAfter(reason, reason)).toBe(`c runs, but can't reach b: ${reason}. ${NETWORK}`);
      expect(stepAfter(reason)).toBe(`Check that c is not paused. ${NETWORK}`);
    });

    it.each([
      "the other side has another secret; give all nodes the same secret",
      "the peer uses certificates instead of a secret",
      "certificate has expired",
      "unable to verify the first certificate",
      "refused by the peer: a connection without TLS; this node requires TLS",
      "error:0A000418:SSL routines:ssl3_read_bytes:tlsv1 alert unknown ca",
    ])("with credentials if either has met %j", (reason) => {
      for (const step of [stepAfter(reason), stepAfter("closed by the peer", reason)])
        expect(step).toMatch(/ Check the secrets or certificates of b and c\.$/);
    });
  });

  it("have a member that doesn't answer", () => {
    const full = metricsOf("b", body("StorageFull"));
    expect(namesOf(joinProblems([metricsOf("a"), full], ["c"]))).toEqual(["diskFull b", "memberUnreachable c"]);
  });

  it("blame the member that is cut off, and not the majority", () => {
    const answers = [metricsOf("a", ...electedIn(1), lost("c")), metricsOf("c", lost("a"), lost("b"))];
    expect(namesOf(joinProblems(answers, []))).toEqual(["memberUnreachable c"]);
  });
});

describe("a member without a leader", () => {
  async function restartedAlone(node = {}) {
    const cluster = await RolloutCluster.started(NOTES);
    await cluster.dispatch(["ann", "hi"]);
    await cluster.stopAndCollect();
    const store = await cluster.start("a", { ...NOTES, node });
    return { cluster, store, own: () => store.metrics.value.problems?.filter(({ subject }) => subject === "a") };
  }

  it("turns its warning critical after 10 s, and folding its events gives the same list", async () => {
    const { cluster, store, own } = await restartedAlone();
    const { sinceTime } = defined(own()?.[0]);
    await cluster.settle(sinceTime + 9_990 - cluster.clock.wallTime());
    expect(own()).toMatchObject([{ code: "leaderUnknown" }]);
    await cluster.settle(20);
    expect(own()).toMatchObject([{ code: "noLeader", severity: "critical", sinceTime }]);
    expect(cluster.events.reduce(reduceMetrics, initialMetrics())).toEqual(store.metrics.value);
  });

  it("waits for three long election timeouts", async () => {
    const { cluster, own } = await restartedAlone({ electionTimeoutMinMs: 10_000, electionTimeoutMaxMs: 20_000 });
    await cluster.settle(59_000);
    expect(namesOf(own())).toEqual(["leaderUnknown a"]);
    await cluster.settle(2_000);
    expect(namesOf(own())).toEqual(["noLeader a"]);
  });

  it("first listens after its process was blocked", async () => {
    const { cluster } = await restartedAlone();
    const resume = cluster.member("a").clock.pause();
    await cluster.settle(20_000);
    resume();
    for (const id of "bc") await cluster.start(id, NOTES);
    await cluster.settle();
    expect(cluster.eventsOf("ProblemsReported")).toEqual([]);
  });

  it("leaves no timer when it stops", async () => {
    const { cluster } = await restartedAlone();
    await cluster.stop("a");
    await cluster.settle(1_000);
    expect(cluster.clock.pendingTimers).toBe(0);
  });
});
