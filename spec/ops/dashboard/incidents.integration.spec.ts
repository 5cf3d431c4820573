import { type Frame, framesOf } from "../../../lib/ops/dashboard/cluster.js";
import { History } from "../../../lib/ops/dashboard/history.js";
import { Findings, incidentsOf } from "../../../lib/ops/dashboard/incidents.js";
import { partsOf } from "../../../lib/ops/dashboard/words.js";
import { configurationOf } from "../../../lib/core/configuration.js";
import type { RaftEvent } from "../../../lib/index.js";
import { openTestStores } from "../../../lib/testing/index.js";
import { defined } from "../../support/defined.js";
import { FAILOVER, ScriptedCluster, START_MS } from "./scripted-cluster.js";
import { healthOf } from "../../../lib/ops/dashboard/health.js";
import { describeProblem, problemOf } from "../../../lib/events/problems/rules.js";

/**
 * The page's account of these events, without the first election. The page has no connection to the nodes in `lost`, and
 * has had one from the start to those in `connected`.
 */
function accountOf(
  events: readonly RaftEvent[],
  lost = "",
  connected = "",
): { headline: string; statuses: string[]; incidents: string[] } {
  const history = new History();
  for (const node of connected) history.add(node, { type: "Connected", clockOffsetMs: 0 }, START_MS);
  for (const event of events) history.add(event.nodeId, event, null);
  for (const node of lost) history.add(node, { type: "Disconnected", reason: "no answer" }, null);
  const frames = framesOf(history);
  const last = defined(frames.at(-1));
  return {
    headline: partsOf(healthOf(last, history.metricsAt(last)).headline).join(""),
    statuses: [...last.nodes.values()].map(({ status }) => status),
    incidents: incidentsOf(frames)
      .slice(1)
      .map(({ text }) => partsOf(text).join("")),
  };
}

describe("the account of a cluster", () => {
  const { events } = new ScriptedCluster().failOver();

  it.each([
    ["a visitor who watched", events, "a"],
    ["a visitor who came later", events.filter(({ nodeId }) => nodeId !== "a"), "a"],
    ["the reader of a file of events", events, ""],
  ])("tells %s that the leader was lost", (_, seen, lost) => {
    expect(accountOf(seen, lost)).toEqual({
      headline: "Working, but weakened: node b leads",
      statuses: ["down", "leader", "follower"],
      incidents: [FAILOVER],
    });
  });

  it("tells that a node is unfit, and that it is fit again", () => {
    const cluster = new ScriptedCluster();
    cluster.emit("c", "NodeUnfit", { reason: "lagging" });
    expect(accountOf(cluster.events, "").headline).toBe("Working, but weakened: node a leads");
    cluster.timeMs += 1000;
    cluster.emit("c", "NodeFit");
    expect(accountOf(cluster.events, "")).toMatchObject({
      headline: "Healthy: node a leads",
      incidents: [
        expect.stringContaining("c is unfit, because its state machine is far behind"),
        expect.stringContaining("c is fit again"),
      ],
    });
  });

  it("does not count nodes that have lost their files towards the majority", () => {
    const cluster = new ScriptedCluster();
    for (const id of "bc") cluster.emit(id, "NodeUnfit", { reason: "damaged", hasLostFiles: true });
    expect(accountOf(cluster.events, "").headline).toBe("Node b has lost its files: writes have stopped");
  });

  it("does not take the page's own lost connections for a failure of the leader", () => {
    const healthy = new ScriptedCluster().events;
    expect(accountOf(healthy, "a")).toMatchObject({
      statuses: ["unknown", "follower", "follower"],
      incidents: ["The page has no connection to a: no answer."],
    });
    expect(accountOf(healthy, "abc").headline).toBe("No node answers");
    expect(accountOf(healthy, "abc").incidents.join()).not.toContain("leader");
  });

  it("shows a killed leader as down from the moment when its peers lose it, before the page does", () => {
    const history = new History();
    history.add("a", { type: "Connected", clockOffsetMs: 0 }, START_MS);
    for (const event of events) history.add(event.nodeId, event, null);
    history.add("a", { type: "Disconnected", reason: "no answer" }, null);
    const loss = framesOf(history).findLast(({ fact }) => fact.item.type === "PeerUnreachable");
    expect(loss?.nodes.get("a")?.status).toBe("down");
  });

  it("believes the follower that hears a leader whom the page can't see", () => {
    const cluster = new ScriptedCluster();
    cluster.emit("c", "PeerUnreachable", { peer: "a" });
    cluster.emit("c", "LeaderLost", { previousLeaderId: "a" });
    const seen = cluster.events.filter(({ nodeId }) => nodeId !== "a");
    expect(accountOf(seen, "a").headline).toBe("Working, but weakened: node a leads");
  });

  it.each([
    ["the followers can't connect to the leader", ["ba", "ca"]],
    ["the leader can't connect to the followers", ["ab", "ac"]],
  ])("knows that writes go on if only %s", (_, complaints) => {
    const cluster = new ScriptedCluster();
    for (const [id = "", peer = ""] of complaints) cluster.emit(id, "PeerUnreachable", { peer });
    expect(accountOf(cluster.events, "", "abc").headline).toBe("Working, but weakened: node a leads");
  });

  it("tells of a follower that is cut off together with its leader", () => {
    const cluster = new ScriptedCluster();
    const configuration = configurationOf(Object.fromEntries([..."abcde"].map((id) => [id, `${id}:1`])));
    for (const id of "de") cluster.emit(id, "NewLeader", { leaderId: "a" });
    for (const id of "abcde") cluster.emit(id, "MembershipAppended", { index: 9, configuration });
    cluster.timeMs += 5000;
    for (const id of "cde") for (const peer of "ab") cluster.emit(id, "PeerUnreachable", { peer });
    for (const id of "ba") for (const peer of "cde") cluster.emit(id, "PeerUnreachable", { peer });
    expect(accountOf(cluster.events, "", "abcde").incidents).toEqual([
      expect.stringMatching(/^a, the leader, became unreachable/),
      expect.stringMatching(/^b became unreachable/),
    ]);
  });

  it("says when the majority is gone", () => {
    const cluster = new ScriptedCluster().failOver();
    cluster.emit("b", "PeerUnreachable", { peer: "c" });
    expect(accountOf(cluster.events, "ac").headline).toBe("No majority: writes have stopped");
  });

  it("names a pause as the cause once the old leader reports it", () => {
    const cluster = new ScriptedCluster();
    cluster.timeMs += 5000;
    cluster.emit("b", "RoleChanged", { reason: "electionTimeout" });
    cluster.elect("b", "c");
    expect(accountOf(cluster.events).incidents[0]).toContain("a, the leader, fell silent");
    expect(accountOf(cluster.events).statuses).toEqual(["outOfTouch", "leader", "follower"]);
    cluster.timeMs += 3000;
    cluster.emit("a", "EventLoopStalled", { stalledMs: 4000, term: 1 });
    expect(accountOf(cluster.events).incidents).toEqual([
      "a, the leader, was blocked or paused for 4 s. b won the election for term 2 after 1 s without a leader.",
    ]);
  });

  it("does not blame the peers for the connections that a node finds closed when it wakes", () => {
    const cluster = new ScriptedCluster();
    cluster.timeMs += 5000;
    cluster.emit("b", "PeerUnreachable", { peer: "c" });
    cluster.timeMs += 1000;
    cluster.emit("c", "EventLoopStalled", { stalledMs: 4000 });
    cluster.emit("b", "PeerRecovered", { peer: "c" });
    for (const peer of "ab") cluster.emit("c", "PeerUnreachable", { peer, error: "write EPIPE" });
    cluster.emit("b", "LogCompacted"); // b is still alive
    const withoutA = () => accountOf(cluster.events.filter(({ nodeId }) => nodeId !== "a"));
    expect(withoutA().statuses).toEqual(["leader", "follower", "follower"]);
    expect(withoutA().incidents.join()).not.toMatch(/\b[ab]\b/);
    cluster.emit("b", "PeerUnreachable", { peer: "a" });
    expect(withoutA().statuses).toEqual(["down", "follower", "follower"]);
  });

  it("tells why a paused follower was unreachable", () => {
    const cluster = new ScriptedCluster();
    cluster.timeMs += 5000;
    for (const node of "ab") cluster.emit(node, "PeerUnreachable", { peer: "c", error: "ETIMEDOUT" });
    cluster.timeMs += 1000;
    cluster.emit("c", "EventLoopStalled", { stalledMs: 4264 });
    cluster.timeMs += 100;
    for (const node of "ab") cluster.emit(node, "PeerRecovered", { peer: "c" });
    expect(accountOf(cluster.events).incidents).toEqual([
      "c became unreachable, because it was blocked or paused for 4.3 s.",
      "c is reachable again after 4.4 s.",
    ]);
  });

  it("counts an outage from the last heartbeat", () => {
    const cluster = new ScriptedCluster();
    cluster.timeMs += 5000;
    cluster.emit("b", "ElectionTimeoutElapsed", { timeoutMs: 300 });
    cluster.emit("b", "RoleChanged", { reason: "electionTimeout" });
    cluster.timeMs += 7;
    cluster.elect("b", "c");
    expect(accountOf(cluster.events).incidents[0]).toContain("after 307 ms without a leader");
  });

  it("tells once of a problem that all members report and warn of", () => {
    const cluster = new ScriptedCluster();
    for (const id of "abc") {
      const stuck = problemOf("pipeStuck", id, { pipe: "mail" });
      for (const problem of [stuck, problemOf("pipeAbandoned", id, { pipe: "old" })])
        cluster.emit(id, "ProblemsReported", { code: problem.code, problems: [problem] });
      cluster.emit(id, "WarningRaised", { code: "RXRAFT_PIPE_STUCK", message: describeProblem(stuck) });
    }
    expect(accountOf(cluster.events).incidents).toEqual([
      expect.stringContaining('"old"'),
      expect.stringContaining('"mail"'),
    ]);
  });

  it.each([
    ["has a full disk", "StorageFull", {}, "A disk is full"],
    ["was emptied", "NodeStarted", { role: "learner" }, "No majority"],
  ] as const)("does not count on a voter that %s", (_, type, fields, cause) => {
    const cluster = new ScriptedCluster().failOver();
    cluster.emit("c", type, fields);
    expect(accountOf(cluster.events).headline).toBe(`${cause}: writes have stopped`);
  });

  it("does not claim that writes have stopped if it sees only the minority of a partition", () => {
    const cluster = new ScriptedCluster();
    for (const peer of "bc") cluster.emit("a", "PeerUnreachable", { peer, error: "ETIMEDOUT" });
    expect(accountOf(cluster.events, "bc").headline).toBe("No majority in reach");
  });

  it("is the same step by step as at once, also if events come late", () => {
    const cluster = new ScriptedCluster().failOver();
    cluster.emit("a", "EventLoopStalled", { stalledMs: 4000, term: 1 });
    const history = new History();
    const findings = new Findings();
    let frames: Frame[] = [];
    for (const event of [...cluster.events.filter(({ nodeId }) => nodeId !== "c"), ...cluster.events]) {
      history.add(event.nodeId, event, null);
      frames = framesOf(history, frames);
      expect(frames).toEqual(framesOf(history));
      expect(incidentsOf(frames, findings)).toEqual(incidentsOf(frames));
    }
  });

  it("does not analyse old changes again", () => {
    const cluster = new ScriptedCluster().failOver();
    for (let i = 0; i < 400; i++) cluster.emit("b", "LogCompacted");
    const history = new History();
    for (const event of cluster.events) history.add(event.nodeId, event, null);
    const findings = new Findings();
    const before = framesOf(history);
    const failover = defined(incidentsOf(before, findings)[1]);
    history.add("b", cluster.emit("b", "LogCompacted"), null);
    const after = framesOf(history, before);
    expect(after.filter((frame, i) => frame !== before[i])).toHaveLength(1);
    expect(incidentsOf(after, findings)[1]).toBe(failover);
  });

  it("does not believe a removed node that the leader is gone", () => {
    const cluster = new ScriptedCluster();
    cluster.emit("a", "MembershipCommitted", { index: 9, configuration: configurationOf({ a: "a:1", b: "b:1" }) });
    cluster.emit("c", "LeaderLost", { previousLeaderId: "a" });
    cluster.emit("c", "PeerUnreachable", { peer: "a" });
    const { headline, incidents } = accountOf(cluster.events, "ab");
    expect(headline).toBe("Only removed nodes answer");
    expect(incidents.join()).not.toMatch(/leader|reach/);
  });

  it("shows a node as removed on its own word, until it has a leader again", () => {
    const cluster = new ScriptedCluster();
    cluster.emit("c", "LeaderLost", { previousLeaderId: "a" });
    cluster.emit("c", "RemovedFromCluster");
    expect(accountOf(cluster.events, "ab").headline).toBe("Only removed nodes answer");
    cluster.emit("c", "NewLeader", { leaderId: "a" });
    expect(accountOf(cluster.events).statuses).toEqual(["leader", "follower", "follower"]);
  });

  it("invents no cause if the events have none", () => {
    const cluster = new ScriptedCluster();
    cluster.elect("b", "c");
    const { incidents } = accountOf(cluster.events.filter(({ nodeId }) => nodeId === "c"));
    expect(incidents).toEqual([expect.stringContaining("the events that say why are missing")]);
  });

  it("tells a repeated warning once", () => {
    const cluster = new ScriptedCluster();
    for (let i = 0; i < 4; i++, cluster.timeMs += 1000) cluster.emit("c", "StorageStalled");
    expect(accountOf(cluster.events).incidents).toEqual([
      "c has been waiting 0.7 s for a write to its disk. This recurred for 3 s.",
    ]);
  });

  it("tells a handover, a partition and a removal of real nodes apart", async () => {
    const seen: RaftEvent[] = [];
    await using cluster = await openTestStores({
      reducer: (sum, by: number) => sum + by,
      initial: 0,
      node: { reporter: { report: (event) => void seen.push(event) } },
    });
    const { node: first } = await cluster.leader();
    const second = first.id === "a" ? "b" : "a";
    await first.transferLeadership(second);
    await cluster.advance(3000);
    cluster.partition(second);
    const { node: third } = await cluster.leader();
    await cluster.advance(3000);
    cluster.heal();
    await cluster.caughtUp();
    await third.changeMembership({ remove: [second] });
    await cluster.advance(100);
    expect(accountOf(seen.filter(({ seq }) => seq === 1))).toMatchObject({
      headline: "No cluster yet",
      statuses: ["waiting", "waiting", "waiting"],
    });
    const firstVictory = seen.findIndex(({ type }) => type === "NewLeader");
    expect(accountOf(seen.slice(0, firstVictory + 1)).headline).toBe(`Starting: node ${first.id} leads`);
    expect(accountOf(seen).statuses[second === "a" ? 0 : 1]).toBe("removed");
    expect(accountOf(seen).incidents).toEqual([
      expect.stringContaining(`${first.id} handed the leadership to ${second}, as planned.`),
      expect.stringMatching(`^${second}, the leader, became unreachable .* ${third.id} won the election`),
      expect.stringContaining(`${second} is reachable again after`),
      `${second} was removed from the cluster.`,
    ]);
  });
});
