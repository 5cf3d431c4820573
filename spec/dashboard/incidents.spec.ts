import { framesOf, healthOf } from "../../lib/dashboard/cluster.js";
import { History } from "../../lib/dashboard/history.js";
import { incidentsOf } from "../../lib/dashboard/incidents.js";
import type { RaftEvent } from "../../lib/index.js";
import { openTestStores } from "../../lib/testing/index.js";
import { defined } from "../support/defined.js";
import { FAILOVER, ScriptedCluster, START_MS } from "./scripted-cluster.js";

/** The page's account of these events, without the first election. The page has no connection to the nodes in `lost`. */
function accountOf(
  events: readonly RaftEvent[],
  lost = "",
): { headline: string; statuses: string[]; incidents: string[] } {
  const history = new History();
  for (const event of events) history.add(event.nodeId, event, null);
  for (const node of lost) history.add(node, { type: "Disconnected", reason: "no answer" }, null);
  const frames = framesOf(history);
  const last = defined(frames.at(-1));
  return {
    headline: healthOf(last, history.metricsAt(last)).headline,
    statuses: [...last.nodes.values()].map(({ status }) => status),
    incidents: incidentsOf(frames)
      .slice(1)
      .map(({ text }) => text),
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
    const loss = framesOf(history).find(({ fact }) => fact.item.type === "PeerUnreachable");
    expect(loss?.nodes.get("a")?.status).toBe("down");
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
    expect(accountOf(cluster.events).statuses).toEqual(["cutOff", "leader", "follower"]);
    cluster.timeMs += 3000;
    cluster.emit("a", "EventLoopStalled", { stalledMs: 4000, term: 1 });
    expect(accountOf(cluster.events).incidents).toEqual([
      expect.stringContaining("a, the leader, was blocked or paused for 4 s"),
    ]);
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
      "c has been waiting 700 ms for a write to its disk. This recurred for 3 s.",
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
    expect(accountOf(seen).incidents).toEqual([
      expect.stringContaining(`${first.id} handed the leadership to ${second}, as planned.`),
      expect.stringMatching(`^${second}, the leader, became unreachable .* ${third.id} won the election`),
      expect.stringContaining(`${second} is reachable again after`),
      `${second} was removed from the cluster.`,
    ]);
  });
});
