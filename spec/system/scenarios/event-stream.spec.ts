import { from, lastValueFrom } from "rxjs";
import type { RaftEvent } from "../../../lib/core/events.js";
import type { StreamItem } from "../../../lib/events/buffer.js";
import { MetricsFold, reduceMetrics, toMetrics } from "../../../lib/events/metrics-fold.js";
import { initialMetrics, type RaftMetrics } from "../../../lib/events/metrics.js";
import { waitFor } from "../../../lib/events/operators.js";
import { recent } from "../../../lib/events/recent.js";
import { expectFoldEqualsStatus } from "../../support/core-fold.js";
import { defined } from "../../support/defined.js";
import { type ListNode, MemoryCluster } from "../../support/memory-cluster.js";
import { recorded } from "../../support/recorded.js";
import { runWithFaults } from "../../support/run-with-faults.js";

/** Expects that all events are of one run of a node, with the sequence numbers 1, 2, 3 and so on. */
function expectGapless(events: readonly RaftEvent[]): void {
  const runId = events[0]?.runId;
  events.forEach((event, i) => {
    if (event.seq !== i + 1 || event.runId !== runId)
      throw new Error(`event ${i + 1} of ${String(runId)} is ${event.seq} of ${event.runId}`);
  });
}

describe("the event stream of a cluster with crashes and partitions", () => {
  const folds = new Map<string, MetricsFold>();
  const nodes = new Map<string, ListNode>();
  let turns = 0;
  let cluster: MemoryCluster;

  beforeAll(async () => {
    cluster = new MemoryCluster({
      settings: (id) => ({
        reporter: {
          report: (event) => {
            const fold = folds.get(event.runId) ?? new MetricsFold(initialMetrics(event.nodeId, event.runId));
            folds.set(event.runId, fold);
            fold.apply(event, event.at, event.seq, event.wallTime);
            if (event.type === "VoteGranted") throw new Error("the reporter fails for this event");
          },
        },
        onUnhandledError: () => undefined,
        turnObserver: ({ status, output }) => {
          turns += 1;
          const node = defined(nodes.get(id), `the node ${id}`);
          expectFoldEqualsStatus(node.metrics.value, status());
          // The reporter computes metrics from its events, too. They must be the same.
          const fold = folds.get(node.metrics.value.runId);
          if (fold !== undefined && output.events.length > 0) expect(fold.snapshot()).toEqual(node.metrics.value);
        },
      }),
      onCreated: (node, id) => nodes.set(id, node),
    });
    await Promise.all(cluster.ids.map((id) => cluster.start(id)));
    await runWithFaults(cluster, { rounds: 18 });
  });
  afterAll(() => cluster.stop());

  test("S69 the metrics that are computed from the events equal the node's state after every turn", () => {
    // `turnObserver` compared them after each turn. A difference would have stopped the node.
    expect(turns).toBeGreaterThan(1_500);
    expect(cluster.runs.filter(({ ended }) => ended instanceof Error)).toEqual([]);
    for (const { node, events, isAlive } of cluster.runs)
      if (isAlive) expect(events.reduce(reduceMetrics, initialMetrics())).toEqual(node.metrics.value);
  });

  test("S70 sequence numbers have no gaps, even in bursts, when the role changes back within a turn, and when subscribers throw", () => {
    for (const { events } of cluster.runs) expectGapless(events);
    const all = cluster.runs.flatMap(({ events }) => events);
    expect(all.some(({ type }) => type === "SubscriberFailed")).toBe(true);
    const flips = all.filter(
      (event, i) =>
        event.type === "RoleChanged" &&
        all
          .slice(i + 1, i + 8)
          .some((later) => later.type === "RoleChanged" && later.at === event.at && later.runId === event.runId),
    );
    expect(flips.length).toBeGreaterThan(0);
  });

  test("S71 LeadershipAcquired and LeadershipLost alternate in every run of a node", () => {
    for (const { events, isAlive } of cluster.runs) {
      const pairs = events
        .filter(({ type }) => type === "LeadershipAcquired" || type === "LeadershipLost")
        .map(({ type }) => type);
      pairs.forEach((type, i) => expect(type).toBe(i % 2 === 0 ? "LeadershipAcquired" : "LeadershipLost"));
      const wasStopped = events.at(-1)?.type === "NodeStopped";
      if (isAlive || wasStopped)
        expect(pairs.length % 2 === 1).toBe(isAlive && !wasStopped && events.at(-1) !== undefined && isLeading(events));
    }
  });

  test("S74 a late subscriber gets the current state first, then every later event once", async () => {
    const leader = await cluster.leader();
    const history = recent(leader.node, 5);
    const before = leader.node.metrics.value;
    await leader.node.propose("one");
    await leader.node.propose("two");
    await cluster.settle();
    const items: StreamItem[] = [];
    history.subscribe((item) => items.push(item));
    await leader.node.propose("three");
    await cluster.settle();
    const [first, ...rest] = items;
    const state = first?.type === "CurrentState" ? first : null;
    expect(state?.metrics.seq).toBeGreaterThan(before.seq); // `recent` has dropped the oldest events
    const events = rest as RaftEvent[];
    expect(events.map(({ seq }) => seq)).toEqual(events.map((_, i) => defined(state).seq + 1 + i));
    expect(events.reduce(reduceMetrics, defined(state).metrics)).toEqual(leader.node.metrics.value);
    history.close();
  });

  test("S75 a recorded event stream that is serialised and parsed again gives the same metrics", async () => {
    for (const { node, events, isAlive } of cluster.runs) {
      const lines = events.map((event) => JSON.stringify(event));
      const readBack = lines.map((line) => JSON.parse(line) as RaftEvent);
      expect(readBack).toEqual(events);
      const elsewhere: RaftMetrics = await lastValueFrom(from(readBack).pipe(toMetrics()));
      const folded: RaftMetrics = events.reduce(reduceMetrics, initialMetrics());
      expect(elsewhere).toEqual(folded);
      if (isAlive) expect(elsewhere).toEqual(node.metrics.value);
    }
  });

  test("waitFor resolves with the metrics of a real node", async () => {
    const leader = await cluster.leader();
    const { index } = leader.node.metrics.value.applied;
    const reached = recorded(
      from(waitFor(leader.node, ({ applied }) => applied.index > index)),
      ({ applied }) => applied.index,
    );
    await leader.node.propose("x");
    await cluster.settle();
    expect(reached.notes).toEqual([index + 1, "complete"]);
  });
});

function isLeading(events: readonly RaftEvent[]): boolean {
  return events.reduce(
    (leads, { type }) => (type === "LeadershipAcquired" ? true : type === "LeadershipLost" ? false : leads),
    false,
  );
}
