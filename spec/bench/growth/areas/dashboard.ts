// The history of the dashboard, and its recordings. No entry point exports them, so these cases call the modules behind
// the page's buttons, from this clone and without a browser.
import type { RaftEvent } from "../../../../lib/index.js";
import { defined } from "../../../support/defined.js";
import { finish, openStores, THREE } from "../clusters.js";
import { oneByOne, scatter } from "../loops.js";
import { COUNTER } from "../programs.js";
import type { Case, Rig } from "../rig.js";

export const DASHBOARD: readonly Case[] = [
  { name: "history-writes", size: 310, unit: "writes", run: (rig, size) => history(rig, size, write) },
  { name: "history-locks", size: 170, unit: "held locks", run: (rig, size) => history(rig, size, takeLock) },
  {
    name: "history-elections",
    size: 43,
    unit: "changes of the leader",
    run: (rig, size) => history(rig, size, moveLeader),
  },
];

type Cluster = Awaited<ReturnType<typeof openStores<number, unknown>>>["cluster"];
type Activity = (cluster: Cluster, at: number) => Promise<unknown>;

function write(cluster: Cluster): Promise<unknown> {
  return cluster.member("a").dispatch(1);
}

function takeLock(cluster: Cluster, at: number): Promise<unknown> {
  return cluster.member("a").lock(`lock ${at}`, { ttlMs: 600_000 });
}

async function moveLeader(cluster: Cluster): Promise<void> {
  const { node } = await cluster.leader();
  await finish(cluster, node.transferLeadership(node.id === "a" ? "b" : "a"));
}

async function history(rig: Rig, size: number, activity: Activity): Promise<void> {
  const { History } = await import("../../../../lib/ops/dashboard/history.js");
  const { openRecording, saveRecording } = await import("../../../../lib/ops/dashboard/recording.js");
  const events = await eventsOf(rig, size, activity);
  const endMs = defined(events.at(-1)).wallTime;

  const kept = new History();
  const facts = await rig.linear("receive the events", () => {
    for (const event of events) kept.add(event.nodeId, event, event.wallTime);
    return kept.facts;
  });
  await rig.constant("go to 100 moments", () =>
    oneByOne(100, (at) => kept.metricsAt(defined(facts[scatter(at, facts.length)]))),
  );
  const file = await rig.linear("save a recording", () => saveRecording({ history: kept, endMs, cursor: null }));
  await rig.linear("open it", () => openRecording(file));
  const output = new Blob(events.map((event) => `${JSON.stringify(event)}\n`));
  await rig.linear("open the output of `rxraft events --json`", () => openRecording(output));
}

async function eventsOf(rig: Rig, size: number, activity: Activity): Promise<RaftEvent[]> {
  const events: RaftEvent[] = [];
  const node = { reporter: (event: RaftEvent) => void events.push(event) };
  const { cluster } = await openStores(rig, { ...COUNTER, ids: THREE, node });
  await oneByOne(size, (at) => activity(cluster, at));
  await cluster.close();
  return events;
}
