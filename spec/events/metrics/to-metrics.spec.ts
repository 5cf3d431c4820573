import { TestScheduler } from "rxjs/testing";
import type { RaftEvent } from "../../../lib/core/events.js";
import { reduceMetrics, toMetrics } from "../../../lib/events/metrics-fold.js";
import { initialMetrics, type RaftMetrics } from "../../../lib/events/metrics.js";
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

  test("each subscriber has its own fold", () => {
    new TestScheduler((actual, expected) => expect(actual).toEqual(expected)).run(({ cold, expectObservable }) => {
      const folded = cold("s-n|", EVENTS).pipe(toMetrics());
      expectObservable(folded).toBe("S-N|", METRICS);
      expectObservable(folded, "--^").toBe("--S-N|", METRICS);
    });
  });
});
