import { first, from, lastValueFrom, switchMap, toArray } from "rxjs";
import { TestScheduler } from "rxjs/testing";
import type { RaftEvent } from "../../../lib/core/events.js";
import { reduceMetrics, toMetrics } from "../../../lib/events/metrics-fold.js";
import { initialMetrics, type RaftMetrics } from "../../../lib/events/metrics.js";
import { FakeNode, openTestStores, testEvent } from "../../../lib/testing/index.js";
import { event } from "../../support/events.js";

const EVENTS: Record<string, RaftEvent> = {
  s: event(1, "NodeStarted"),
  n: event(2, "NewLeader", { leaderId: "b" }),
  l: event(3, "LeaderLost"),
};
const S = reduceMetrics(initialMetrics(), event(1, "NodeStarted"));
const N = reduceMetrics(S, event(2, "NewLeader", { leaderId: "b" }));
const L = reduceMetrics(N, event(3, "LeaderLost"));
const METRICS: Record<string, RaftMetrics> = { S, N, L };

function marbles(events: string, metrics: string, unsubscription?: string): void {
  new TestScheduler((actual, expected) => {
    expect(actual).toEqual(expected);
  }).run(({ hot, expectObservable }) => {
    expectObservable(hot(events, EVENTS).pipe(toMetrics()), unsubscription).toBe(metrics, METRICS);
  });
}

describe("toMetrics", () => {
  test("emits the metrics after each event", () => marbles("-s-(nl)|", "-S-(NL)|"));
  test("an empty stream stays empty", () => marbles("|", "|"));
  test("a silent stream stays silent", () => marbles("-", "-"));
  test("passes an error on", () => marbles("-s-#", "-S-#"));
  test("stops folding when unsubscribed", () => marbles("-s-n-l", "-S-N", "----!"));

  test("continues from recorded metrics", () => {
    const seen: RaftMetrics[] = [];
    const source = new TestScheduler(() => undefined);
    source
      .createColdObservable("n", EVENTS)
      .pipe(toMetrics(S))
      .subscribe((metrics) => seen.push(metrics));
    source.flush();
    expect(seen).toEqual([N]);
  });

  test("skips the events that its seed includes, but not those of another run", async () => {
    const restart = { ...event(1, "NodeStarted"), runId: "next" };
    const folded = (...events: RaftEvent[]) => lastValueFrom(from(events).pipe(toMetrics(N), toArray()));
    expect(await folded(...Object.values(EVENTS))).toEqual([L]);
    expect(await folded(restart)).toEqual([reduceMetrics(initialMetrics(), restart)]);
  });

  test("folds the events of testEvent into the metrics of a FakeNode, but not the node's own events again", async () => {
    const own: RaftEvent[] = [];
    const node = new FakeNode({ reporter: (each) => void own.push(each) });
    const leadersAfter = async (...events: RaftEvent[]) =>
      (await lastValueFrom(from(events).pipe(toMetrics(node.metrics.value), toArray()))).map(
        ({ leaderId }) => leaderId,
      );
    const madeUp = [testEvent("NewLeader", { leaderId: "b" }), testEvent("NewLeader", { leaderId: "c", seq: 2 })];
    expect(await leadersAfter(...madeUp)).toEqual(["b", "c"]);
    node.becomeLeader();
    expect(await leadersAfter(...madeUp)).toEqual(["b", "c"]);
    expect(own.length).toBeGreaterThan(2);
    expect(await leadersAfter(...own)).toEqual([]);
  });

  test("equals the node's metrics if its seed is a value that they have emitted", async () => {
    await using cluster = await openTestStores({ initial: 0, reducer: (sum: number, add: number) => sum + add });
    const leader = await cluster.leader();
    const { node } = cluster.member(leader.node.id === "a" ? "b" : "a");
    let folded: RaftMetrics | undefined;
    node.metrics
      .pipe(
        first(({ role }) => role === "leader"),
        switchMap((seed) => node.events.pipe(toMetrics(seed))),
      )
      .subscribe((metrics) => (folded = metrics));
    await Promise.all([leader.node.transferLeadership(node.id), cluster.advance(1_000)]);
    expect(folded).toEqual(node.metrics.value);
    expect(folded?.counters.electionsWon).toBe(1);
  });

  test("each subscriber has its own fold", () => {
    new TestScheduler((actual, expected) => expect(actual).toEqual(expected)).run(({ cold, expectObservable }) => {
      const folded = cold("s-n|", EVENTS).pipe(toMetrics());
      expectObservable(folded).toBe("S-N|", METRICS);
      expectObservable(folded, "--^").toBe("--S-N|", METRICS);
    });
  });
});
